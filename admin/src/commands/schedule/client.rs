//! The gRPC client of the `schedule` commands.

use admin_client::grpc::Channel;
use proto::admin::v1::schedule_service_client::ScheduleServiceClient;

/// The gRPC client of the `schedule` commands.
pub(super) type Client = ScheduleServiceClient<Channel>;

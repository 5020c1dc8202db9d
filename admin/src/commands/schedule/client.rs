//! The gRPC client of the `schedule` commands.

use proto::admin::v1::schedule_service_client::ScheduleServiceClient;

use crate::grpc::Channel;

/// The gRPC client of the `schedule` commands.
pub(super) type Client = ScheduleServiceClient<Channel>;

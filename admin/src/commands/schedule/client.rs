//! The gRPC client of the `schedule` commands.

use std::time::Duration;

use proto::admin::v1::schedule_service_client::ScheduleServiceClient;

use crate::grpc::Channel;

/// The gRPC client of the `schedule` commands.
pub(super) type Client = ScheduleServiceClient<Channel>;

/// The time of a call that goes through all held records has no limit in practice. Pings notice if its node is lost.
pub(super) const BULK_TIMEOUT: Duration = Duration::from_hours(7 * 24);

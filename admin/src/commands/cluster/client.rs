//! The gRPC client of the commands for a cluster.

use std::time::Duration;

use proto::admin::v1::cluster_service_client::ClusterServiceClient;

use crate::grpc::Channel;

pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) type Client = ClusterServiceClient<Channel>;

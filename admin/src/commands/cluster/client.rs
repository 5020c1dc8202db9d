//! The gRPC client of the commands for a cluster.

use std::time::Duration;

use admin_client::grpc::Channel;
use proto::admin::v1::cluster_service_client::ClusterServiceClient;

pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) type Client = ClusterServiceClient<Channel>;

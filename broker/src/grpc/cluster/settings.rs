//! Changes the settings that apply to all nodes during maintenance.

use proto::admin::v1 as pb;
use settings::{COPY_RATE, DELIVERIES_PAUSED};
use tonic::Status;

use crate::{Broker, grpc::kafka};

pub(super) async fn update(
    broker: &Broker,
    request: pb::UpdateClusterRequest,
) -> Result<(), Status> {
    let rate = request.copy_bytes_per_second.map(|rate| rate.to_string());
    let rate = rate
        .as_deref()
        .map(|rate| (COPY_RATE, Some(rate).filter(|rate| *rate != "0")));
    let paused = request
        .deliveries_paused
        .map(|is_paused| (DELIVERIES_PAUSED, is_paused.then_some("true")));
    let changes = rate.into_iter().chain(paused).collect();
    kafka::alter_settings(broker, (kafka::BROKER, ""), changes, false).await
}

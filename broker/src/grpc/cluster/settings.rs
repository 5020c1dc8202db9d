//! Changes the settings that apply to all nodes during maintenance.

use std::collections::BTreeMap;

use metadata::Command;
use proto::admin::v1 as pb;
use settings::{COPY_RATE, DELIVERIES_PAUSED};
use tonic::Status;

use super::operations;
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
    let changes: Vec<_> = rate.into_iter().chain(paused).collect();
    if broker.member.is_some() {
        operations::member(broker).await?;
    }
    kafka::alter_settings(broker, (kafka::BROKER, ""), changes.clone(), false).await?;
    // A value for one node would win over that for all.
    for (node, own) in &broker.metadata.image().broker_configs {
        let hiding = changes
            .iter()
            .filter(|(name, _)| !node.is_empty() && own.contains_key(*name));
        let changes: BTreeMap<_, _> = hiding.map(|(name, _)| ((*name).to_owned(), None)).collect();
        if !changes.is_empty() {
            let removed = broker
                .change_metadata(Command::AlterBrokerConfig {
                    broker: node.clone(),
                    changes,
                })
                .await;
            removed.map_err(|error| operations::not_agreed(error.to_string()))?;
        }
    }
    Ok(())
}

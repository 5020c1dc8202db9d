//! Finishes an upgrade: checks all nodes, and raises the level of the cluster.

use std::sync::Arc;

use data_plane::Broker;
use diagnostics::{health, report};
use peers::level::Level;
use proto::admin::v1 as pb;
use tonic::{Code, Status};

use super::operations::{member, not_agreed};
use crate::errors::status;

pub(super) fn to_proto(level: Level) -> i32 {
    i32::try_from(level.0).unwrap_or(i32::MAX)
}

/// Raises the level to that of this release. The call is routed to the controller, unless that runs an earlier release: then the check fails on any node.
pub(super) async fn finish(broker: &Arc<Broker>) -> Result<pb::FinishUpgradeResponse, Status> {
    if broker.member.is_none() {
        let why = "this node runs alone, so it has no upgrade to finish";
        return Err(status(Code::FailedPrecondition, "RUNS_ALONE", why));
    }
    let member = member(broker).await?;
    let image = broker.metadata.image();
    if image.level < Level::LATEST {
        let reports = report::of_nodes(broker, &image, None).await;
        let settings = health::check_upgrade(&image, &reports).map_err(|reasons| {
            let why = format!("the upgrade cannot be finished yet: {}", reasons.join(". "));
            status(Code::FailedPrecondition, "UPGRADE_REFUSED", why)
        })?;
        let raised = member.finish_upgrade(&image, settings).await;
        raised.map_err(not_agreed)?;
    }
    Ok(pb::FinishUpgradeResponse {
        level: to_proto(Level::LATEST),
        previous_level: to_proto(image.level),
    })
}

//! Changes the settings that apply to all nodes during maintenance.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use data_plane::Broker;
use diagnostics::report;
use metadata::Command;
use proto::admin::v1 as pb;
use replication::takeover::FIRE_AHEAD_MS_MAX;
use settings::{COPY_RATE, DELIVERIES_PAUSED, RESTORE_PENDING};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use super::operations;
use crate::{errors::status, kafka};

/// How long the nodes may take to pause or resume. A node first opens its new partitions.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which the nodes are asked.
const ASK_EVERY: Duration = Duration::from_millis(100);

pub(super) async fn update(
    broker: &Arc<Broker>,
    request: pb::UpdateClusterRequest,
) -> Result<(), Status> {
    let rate = request.copy_bytes_per_second.map(|rate| rate.to_string());
    let rate = rate
        .as_deref()
        .map(|rate| (COPY_RATE, Some(rate).filter(|rate| *rate != "0")));
    let paused = request
        .deliveries_paused
        .map(|is_paused| (DELIVERIES_PAUSED, is_paused.then_some("true")));
    let restore = (request.deliveries_paused == Some(false)).then_some((RESTORE_PENDING, None));
    if restore.is_some()
        && !request.force
        && broker.config.get().backup.restore_pending
        && let Some(job) = broker.bridge_jobs.pull_job_behind()
    {
        let why = format!(
            "the pull job {job} has not caught up, so cancelled records could be delivered; chronosctl pull status shows why, and --force does not wait"
        );
        return Err(status(Code::FailedPrecondition, "PULL_JOB_BEHIND", why));
    }
    let changes: Vec<_> = rate.into_iter().chain(paused).chain(restore).collect();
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
    match request.deliveries_paused {
        Some(is_paused) => wait_until_applied(broker, is_paused).await,
        None => Ok(()),
    }
}

/// Waits until all live nodes have paused their deliveries, or have resumed them.
async fn wait_until_applied(broker: &Arc<Broker>, is_paused: bool) -> Result<(), Status> {
    let until = Instant::now() + APPLY_TIMEOUT;
    loop {
        let mut reports = report::of_live_nodes(broker, &broker.metadata.image()).await;
        reports.retain(|_, report| {
            !report
                .as_ref()
                .is_ok_and(|report| report.deliveries_paused == is_paused)
        });
        let Some((node, report)) = reports.first_key_value() else {
            if is_paused {
                // Nodes of release 0.4.0 append deliveries ahead of their time.
                sleep(Duration::from_millis(FIRE_AHEAD_MS_MAX.unsigned_abs())).await;
            }
            return Ok(());
        };
        if Instant::now() >= until {
            if report.is_err() {
                let why =
                    format!("the change is stored, but node {node} does not respond; try again");
                return Err(operations::not_agreed(why));
            }
            let why = format!(
                "the change is stored, but node {node} has not applied it; if its settings have {DELIVERIES_PAUSED}, remove that, else try again"
            );
            return Err(status(Code::FailedPrecondition, "SETTINGS_DIFFER", why));
        }
        sleep(ASK_EVERY).await;
    }
}

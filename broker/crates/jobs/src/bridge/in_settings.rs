//! Keeps the job that the settings define in the metadata. In a cluster, the job exists while any node defines it.
//!
//! The node that has defined the job last owns it. If the owner's settings lose the job, it passes the job to another node that defines it, or
//! removes it. So a node without the settings changes nothing, and the progress stays while new settings are rolled out.

use std::time::Duration;

use common::{topic_patterns::matches_any, units::NodeId};
use futures::future::join_all;
use metadata::{BridgeCommand, BridgeJob, Image};
use serde::Deserialize;
use settings::ForwardOptions;
use tokio::time::timeout;
use tracing::{error, info, warn};

use super::BridgeJobs;

/// The interval at which the settings are compared. Clients can change settings, too, and nothing reports that.
const INTERVAL: Duration = Duration::from_secs(2);

/// The part of a node's report that names the jobs in its settings.
#[derive(Default, Deserialize)]
struct DefinedJob {
    forward_job: Option<String>,
    pull_job: Option<String>,
}

impl BridgeJobs {
    /// Makes the jobs of a direction in the metadata match the settings. Never returns.
    pub(super) async fn follow_settings(&self, direction: &str) {
        let mut reloads = self.config.reloads();
        let mut followed = None;
        loop {
            let defined = if direction == "pull" {
                self.config.get().pull_job.clone()
            } else {
                self.config.get().forward.job.clone()
            };
            let changes = self
                .changes(direction, defined.as_ref(), followed != defined)
                .await;
            followed = defined;
            for change in changes {
                if let Err(error) = self.propose("", change).await {
                    warn!(%error, "cannot apply the settings {direction}.*; trying again");
                    followed = None;
                }
            }
            let _ = timeout(INTERVAL, reloads.changed()).await;
        }
    }

    /// Returns the changes of the metadata. `is_new` says whether this node has started, or its settings have changed.
    async fn changes(
        &self,
        direction: &str,
        defined: Option<&(String, ForwardOptions)>,
        is_new: bool,
    ) -> Vec<BridgeCommand> {
        let (image, own_id) = (self.metadata.image(), self.registry.node_id());
        let is_own = |job: &BridgeJob| {
            job.node == own_id
                || (!image.brokers.contains_key(&job.node) && self.runs_workers())
                || !image.has_members()
        };
        let mut changes = Vec::new();
        for job in image.bridge_jobs.values() {
            if job.options.direction() == direction
                && job.in_settings
                && is_own(job)
                && defined.is_none_or(|(id, _)| *id != job.id)
            {
                changes.extend(self.give_up(job, &image).await);
            }
        }
        if let Some((id, options)) = defined.cloned() {
            let options = self.with_defaults(&id, options);
            if let Err(error) = self.check_fit(&id, &options) {
                if is_new {
                    error!(job = id, %error, "the settings {direction}.* are not applied yet");
                }
                return changes;
            }
            let known = image.bridge_jobs.get(&id);
            let is_dropped = |topic: &String| !matches_any(&options.topics, topic);
            if known
                .is_some_and(|job| !job.in_settings && job.options.topics.iter().any(is_dropped))
            {
                if is_new {
                    error!(
                        job = id,
                        "the settings forward.* are not applied: a job with this name forwards other topics; set forward.job to another name, or stop that job"
                    );
                }
                return changes;
            }
            // Nodes with different options must not overwrite each other again and again.
            if known.is_none_or(|job| {
                !job.in_settings || (job.options != options && (is_new || is_own(job)))
            }) {
                let job = Box::new(self.new_job(&id, options, true));
                changes.push(BridgeCommand::Define { job });
            }
        }
        changes
    }

    /// Passes a job to another node that defines it, or removes it. Returns `None` while a node does not answer.
    async fn give_up(&self, job: &BridgeJob, image: &Image) -> Option<BridgeCommand> {
        let others = image.brokers.keys().copied();
        let others: Vec<NodeId> = others
            .filter(|id| image.has_members() && *id != self.registry.node_id())
            .collect();
        let reports = join_all(
            others
                .iter()
                .map(|id| self.metadata.report_of::<DefinedJob>(*id)),
        )
        .await;
        let mut nodes = others.iter().zip(&reports);
        let heir = nodes.find(|(_, report)| {
            report.as_ref().is_ok_and(|report| {
                [&report.forward_job, &report.pull_job]
                    .into_iter()
                    .flatten()
                    .any(|id| *id == job.id)
            })
        });
        if let Some((node, _)) = heir {
            let job = Box::new(BridgeJob {
                node: *node,
                ..job.clone()
            });
            return Some(BridgeCommand::Define { job });
        }
        reports.iter().all(Result::is_ok).then(|| {
            info!(
                job = job.id,
                "no node has this {} job in its settings any more; removing it",
                job.options.direction()
            );
            BridgeCommand::Remove { id: job.id.clone() }
        })
    }
}

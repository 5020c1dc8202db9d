//! Stops and resumes serving clients, as [`crate::liveness`] decides.
//!
//! A node that does not serve refuses requests for its partitions and groups, and closes connections that ask for leaders. So clients turn to other nodes.

use std::time::Duration;

use common::units::NodeId;
use metadata::{Image, Metadata};
use partition::Registry;
use scheduler::{Clock, SystemClock};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};
use tracing::{info, warn};

use super::{ControllerState, Excluded, HeartbeatAnswer, NotServing, impairment::Impairment};
use crate::member::{ClusterMember, RETRY_AFTER};

/// Newer metadata usually arrives a moment after another node has mentioned it. Clients are not disconnected for that.
const DISCONNECT_AFTER: Duration = Duration::from_millis(100);

impl ClusterMember {
    /// Returns why this node does not serve clients; `None` if it does.
    pub fn not_serving(&self) -> Option<NotServing> {
        let metadata = self.metadata().ok()?;
        self.serves_until(metadata, metadata.image().version).err()
    }

    /// Returns why this node is stuck. Other nodes then lead its partitions, and it may not learn that.
    pub(super) fn stuck(&self) -> Option<NotServing> {
        if self.hanging_write().is_some() {
            return Some(NotServing::HangingDisk);
        }
        let own = self.metadata().ok()?.image().version;
        let behind = (self.liveness.lock().newest_version() > own).then_some(own);
        let time = self.metadata_stall.lock().observe(behind, Instant::now());
        (time >= self.config.timeouts.session).then_some(NotServing::StaleMetadata)
    }

    /// Returns for how long the disk has not finished a write, if that is longer than a request may take.
    pub(super) fn hanging_write(&self) -> Option<Duration> {
        let ended = storage::disk::syncs::ended_while_waiting();
        let of_logs = self.disk_stall.lock().observe(ended, Instant::now());
        let time = self.metadata().ok()?.time_in_write().max(of_logs);
        (time > self.config.timeouts.request()).then_some(time)
    }

    /// Returns whether the controller is reachable and can change the metadata, as far as this node can tell.
    pub fn has_controller(&self) -> bool {
        let Ok(metadata) = self.metadata() else {
            return false;
        };
        let (controller, voters) = (metadata.quorum().leader, metadata.voting_nodes());
        let is_stalled = self.controller_state(metadata) == Some(ControllerState::Stalled);
        let (liveness, now) = (self.liveness.lock(), Instant::now());
        controller != NodeId::NONE
            && !is_stalled
            && !liveness.is_stalled(controller)
            && !liveness.unanswered(now).contains(&controller)
            && liveness.majority_until(self.node_id, &voters, now).is_ok()
    }

    /// Returns the state of this node as the controller; `None` if it is not.
    fn controller_state(&self, metadata: &Metadata) -> Option<ControllerState> {
        let (time, timeouts) = (metadata.time_since_majority()?, self.config.timeouts);
        Some(if time < timeouts.lease() {
            ControllerState::Confirmed
        } else if time < timeouts.session {
            ControllerState::Waiting
        } else {
            ControllerState::Stalled
        })
    }

    /// Returns a receiver that changes each time this node stops serving clients.
    pub fn interruptions(&self) -> watch::Receiver<()> {
        self.interruptions.subscribe()
    }

    /// Returns until when this node may act on a version of the metadata; `None` if there is no limit.
    fn serves_until(
        &self,
        metadata: &Metadata,
        version: u64,
    ) -> Result<Option<Instant>, NotServing> {
        // A removed node gets neither metadata nor calls, but that is not the cause.
        if self.liveness.lock().outdates(version) == Some(Excluded::Removed) {
            return Err(NotServing::Excluded(Excluded::Removed));
        }
        if let Some(why) = self.stuck() {
            return Err(why);
        }
        let voters = metadata.voting_nodes();
        let liveness = self.liveness.lock();
        let until = liveness.majority_until(self.node_id, &voters, Instant::now())?;
        let outdated = liveness.outdates(version);
        outdated.map_or(Ok(until), |why| Err(NotServing::Excluded(why)))
    }

    /// Returns the answer to a heartbeat of a start of another node.
    pub(crate) fn answer_heartbeat(&self, node: NodeId, broker_epoch: i64) -> HeartbeatAnswer {
        let Ok(metadata) = self.metadata() else {
            return HeartbeatAnswer::default();
        };
        let image = metadata.image();
        let (unanswered, loses_large_packets, gets_no_large_packets) = {
            let liveness = self.liveness.lock();
            let live = image.live_brokers().map(|(id, _)| id).collect();
            let unanswered = liveness.unanswered(Instant::now());
            (
                unanswered,
                liveness.loses_large_packets(node),
                Some(liveness.gets_no_large_packets(&live)),
            )
        };
        let impaired = *self.impaired.lock();
        HeartbeatAnswer {
            version: image.version,
            excluded: excluded(&image, node, broker_epoch),
            cannot_call: unanswered.contains(&node),
            controller: self.controller_state(metadata),
            sync_time: Some(storage::disk::syncs::last_time()),
            impairment: impaired.current(),
            has_slow_disk: matches!(impaired.lasting(), Some(Impairment::SlowDisk(_))),
            has_bad_disk: self.has_bad_disk(),
            loses_large_packets,
            gets_no_large_packets,
            wall_ms: Some(SystemClock.wall().0),
        }
    }

    /// Renews the lease of the partitions, and disconnects the clients when the node stops serving them. Never returns.
    pub(crate) async fn renew_lease(&self, metadata: &Metadata, registry: &Registry) {
        let (mut images, mut reconciled) = (metadata.watch(), registry.watch());
        let mut is_interrupted = false;
        loop {
            let image = images.borrow_and_update().clone();
            if !image.is_live(self.node_id) {
                self.liveness
                    .lock()
                    .exclude(image.version, Excluded::Fenced);
            }
            // The partitions follow the metadata a little later, and must not lead meanwhile.
            let version = *reconciled.borrow_and_update();
            let until = self.serves_until(metadata, version);
            let end = until.clone().unwrap_or_else(|_| Some(Instant::now()));
            registry.lease().set_end(end);
            match (self.not_serving(), is_interrupted) {
                (Some(_), false) => {
                    sleep(DISCONNECT_AFTER).await;
                    if let Some(why) = self.not_serving() {
                        warn!(%why, "this node stops serving clients");
                        self.interruptions.send_replace(());
                        is_interrupted = true;
                    }
                    continue;
                }
                (None, true) => {
                    info!("this node serves clients again");
                    is_interrupted = false;
                }
                _ => {}
            }
            let runs_out = async {
                match until {
                    Ok(Some(end)) => sleep_until(end).await,
                    Ok(None) => std::future::pending().await,
                    // A node without others gets no answers that would wake it.
                    Err(_) => sleep(RETRY_AFTER).await,
                }
            };
            tokio::select! {
                () = self.answered.notified() => {}
                Ok(()) = images.changed() => {}
                Ok(()) = reconciled.changed() => {}
                () = runs_out => {}
            }
        }
    }
}

/// Returns why the metadata does not let a start of a node serve clients.
fn excluded(image: &Image, node: NodeId, broker_epoch: i64) -> Option<Excluded> {
    let member = image.brokers.get(&node).and_then(|b| b.member.as_ref());
    match member {
        Some(member) if member.broker_epoch <= broker_epoch => {
            member.fenced.then_some(Excluded::Fenced)
        }
        _ => Some(Excluded::Removed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fenced_removed_and_replaced_nodes_are_excluded() {
        let image = Image::of_three_nodes(&[NodeId(2)]);
        assert_eq!(excluded(&image, NodeId(1), 1), None);
        assert_eq!(excluded(&image, NodeId(2), 2), Some(Excluded::Fenced));
        assert_eq!(excluded(&image, NodeId(4), 4), Some(Excluded::Removed));
        assert_eq!(excluded(&image, NodeId(3), 2), Some(Excluded::Removed));
    }
}

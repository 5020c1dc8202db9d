//! Registers a start of this node at the controller, and finds out that the data folder is an old copy.

use std::collections::BTreeSet;

use anyhow::{Context, anyhow, bail, ensure};
use futures::future::join_all;
use metadata::{Metadata, NO_MAJORITY};
use peers::{CallError, Kind, Purpose, json, level::Level};
use replication::registration::{Registration, RegistrationRefusal};
use tokio::time::timeout;

use super::{
    bootstrap::registered,
    known_starts,
    member_file::{Membership, RegisteredStart},
    names::addresses_of,
    other_members,
    seeds::ask_seeds,
    waiting::StartupWait,
};
use crate::{
    client_address::ClientAddress,
    control::{ControlRequest, ControlResponse, RegisterNode},
    member::{ClusterMember, RETRY_AFTER},
    upgrade::{
        ComparedSettings,
        migration::{MigratingNode, Obstacle, mixed_releases},
    },
};

/// Returns whether a data folder is a copy of an earlier state: the cluster knows a later start than the folder. `known` is what other nodes know.
/// Some of them may not know the last start.
pub(super) fn is_old_copy(folder: &Membership, known: &[RegisteredStart]) -> bool {
    let is_later = |known: &RegisteredStart| {
        let own = folder.broker_epoch;
        own.is_some_and(|own| known.broker_epoch > own) && !folder.starts.contains(&known.start)
    };
    known.iter().any(is_later)
}

impl ClusterMember {
    /// Returns the error for a data folder that is an old copy, and sends it to the other nodes.
    pub(super) async fn refuse_old_copy(&self) -> anyhow::Error {
        let why = format!(
            "the data folder is a copy of an earlier state of node {}, so that records would be lost; start the node with an empty data folder",
            self.node_id
        );
        ask_seeds(self, &why).await;
        anyhow!(why)
    }

    /// Registers this start of the node. In a new cluster, waits for its first nodes. The metadata is current when this returns, and the node leads nothing.
    ///
    /// An old cluster is migrated first. Beside nodes of an earlier release, that cannot happen, and the start fails.
    pub async fn register(
        &self,
        client: &ClientAddress,
        settings: ComparedSettings,
    ) -> anyhow::Result<()> {
        let metadata = self.metadata().map_err(anyhow::Error::msg)?;
        let migration = MigratingNode {
            settings,
            without: self.config.upgrade_without.clone(),
        };
        self.register_start(metadata, client, &migration).await?;
        self.wait_for_first_nodes(metadata).await
    }

    async fn register_start(
        &self,
        metadata: &Metadata,
        client: &ClientAddress,
        migration: &MigratingNode,
    ) -> anyhow::Result<()> {
        let (start, earlier, raft_id, was_registered) = {
            let mut file = self.file.lock();
            let file = file.as_mut().context("the node has not joined")?;
            let earlier = file.content.starts.clone();
            let was_registered = file.content.last_registered.is_some();
            let start = file.begin_start()?;
            (start, earlier, file.content.raft_id, was_registered)
        };
        let mut waiting = StartupWait::new(&self.waits_for, "the node cannot register yet");
        let mut images = metadata.watch();
        let mut known_to_seeds = Vec::new();
        loop {
            let image = images.borrow_and_update().clone();
            let known = registered(&image).remove(&self.node_id);
            if let Some(known) = known.filter(|known| known.start == start) {
                // Only a controller of an earlier release registers a node in an old cluster.
                ensure!(
                    image.level >= Level::FLOOR,
                    mixed_releases("the controller")
                );
                if let Some(file) = self.file.lock().as_mut() {
                    file.registered(known)?;
                }
                return Ok(());
            }
            // A seed can be wrong, too, so each other attempt goes without them.
            let of_seeds = std::mem::take(&mut known_to_seeds);
            let known = known.iter().chain(&of_seeds);
            let known = known
                .max_by_key(|known| known.broker_epoch)
                .map(|known| known.start);
            if known == Some(start) {
                // The start is registered, and the metadata of this node does not have it yet.
                let _ = timeout(self.config.timeouts.session, images.changed()).await;
                continue;
            }
            // No start from this disk is known: what the cluster knows is a start from an earlier disk.
            let is_first = !was_registered && known.is_none_or(|known| !earlier.contains(&known));
            let registration = Registration {
                node: self.node_id,
                start,
                earlier: if is_first {
                    Vec::new()
                } else {
                    earlier.clone()
                },
                replaces: known,
            };
            let request = ControlRequest::Register(Box::new(RegisterNode {
                registration,
                host: client.host.clone(),
                port: client.port,
                rack: client.rack.clone(),
                listeners: client.listeners.clone(),
                address: self.address.clone(),
                raft_id,
                migration: (image.level < Level::FLOOR).then(|| migration.clone()),
            }));
            let why = match self.ask_to_register(metadata, request).await {
                ControlResponse::Done { version } => {
                    let applied = metadata.applied(version);
                    if timeout(self.config.timeouts.request(), applied)
                        .await
                        .is_ok()
                    {
                        continue;
                    }
                    format!(
                        "the metadata has not arrived; the other nodes must reach this one at {}; check the firewall and cluster.advertised",
                        self.address
                    )
                }
                ControlResponse::RegistrationRefused(RegistrationRefusal::RestoredCopy) => {
                    return Err(self.refuse_old_copy().await);
                }
                ControlResponse::RegistrationRefused(RegistrationRefusal::NodeIsAlive) => {
                    format!("another process with node.id {} is alive", self.node_id)
                }
                ControlResponse::RegistrationRefused(RegistrationRefusal::Stale) => {
                    // A node with a new address gets no metadata until it has registered.
                    if waiting.is_long() && of_seeds.is_empty() {
                        known_to_seeds = known_starts(&ask_seeds(self, "").await, self.node_id);
                    }
                    String::new()
                }
                ControlResponse::NotMigrated(Obstacle::MixedReleases(why)) => bail!(why),
                ControlResponse::NotMigrated(Obstacle::Wait(why))
                | ControlResponse::NotAgreed(why) => why,
                _ => NO_MAJORITY.to_owned(),
            };
            if !why.is_empty() {
                waiting.report(why);
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// Sends a registration to the controller. A node that was removed or has a new address does not learn which node that is, so it asks each one.
    pub(super) async fn ask_to_register(
        &self,
        metadata: &Metadata,
        request: ControlRequest,
    ) -> ControlResponse {
        let response = self.control(request.clone()).await;
        let has_controller = !matches!(
            response,
            ControlResponse::NotController | ControlResponse::NotAgreed(_)
        );
        if has_controller {
            return response;
        }
        let members = other_members(&metadata.image(), self.node_id).into_values();
        let members = members.map(|(address, _)| address);
        let seeds = join_all(self.config.seeds.iter().map(|seed| addresses_of(seed))).await;
        let mut addresses: BTreeSet<_> = members.chain(seeds.into_iter().flatten()).collect();
        addresses.remove(&self.address);
        let mut refusal = None;
        for address in addresses {
            let Ok(payload) = json(&request) else { break };
            let peer = self.peers().any_at(&address, Purpose::Control);
            let answer = peer
                .call(Kind::Control, payload, self.config.timeouts.session)
                .await;
            let answer = answer.map(|answer| serde_json::from_slice(&answer));
            match answer {
                Err(error @ CallError::Refused { .. }) => refusal = Some(error),
                Ok(Ok(ControlResponse::NotController) | Err(_)) | Err(_) => {}
                Ok(Ok(response)) => return response,
            }
        }
        match response {
            ControlResponse::NotAgreed(why) if !metadata.is_leader() => {
                let why = refusal.map_or(why, |refusal| refusal.to_string());
                ControlResponse::NotAgreed(format!("{why}; {NO_MAJORITY}"))
            }
            response => response,
        }
    }
}

#[cfg(test)]
mod tests {
    use peers::ClusterName;

    use super::*;
    use crate::join::member_file::MemberFile;

    #[test]
    fn a_copy_is_found_before_the_node_votes() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = ClusterName::new("c", 0);
        let mut file = MemberFile::create(dir.path(), cluster, 7, false).unwrap();
        let mut register = |broker_epoch| {
            let start = file.begin_start().unwrap();
            let before = file.content.clone();
            let registered = RegisteredStart {
                start,
                broker_epoch,
            };
            file.registered(registered).unwrap();
            (registered, before, file.content.clone())
        };
        let (first, _, copy) = register(10);
        let (second, crashed, last) = register(20);
        assert!(is_old_copy(&copy, &[first, second]));
        // Another node may have missed the last start, or this one that it was registered.
        assert!(!is_old_copy(&last, &[first, second]));
        assert!(!is_old_copy(&crashed, &[second]));
    }
}

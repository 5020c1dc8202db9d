//! Changes the metadata from any node of a cluster. The leader of the metadata log takes the commands of all.

use std::time::Duration;

use bytes::Bytes;
use common::{Retry, units::NodeId};
use futures::future::BoxFuture;
use openraft::{
    async_runtime::watch::WatchReceiver,
    errors::{ClientWriteError, ForwardToLeader, RaftError},
};
use peers::{CallError, Kind, Payload, Peers, Purpose, json, level::Level};
use serde::{Deserialize, Serialize};
use settings::SettingValues;
use tokio::time::{sleep, timeout};

use crate::{
    command::Command,
    error::{MetadataError, NO_MAJORITY},
    handle::{Metadata, not_agreed},
    outcome::Outcome,
    raft::types::{RaftId, Types},
};

/// A command may take this many times the timeout of a request: it can wait for an election, and for earlier commands.
const REQUESTS_PER_COMMAND: u32 = 3;
/// The pause before another attempt.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// The result of a command, with the version of the metadata that has it.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Proposed {
    outcome: Outcome,
    version: u64,
}

/// Why a node did not take a command.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Refused {
    /// The node does not lead. The command has no effect.
    NotLeader,
    /// The command may or may not take effect.
    NotAgreed(String),
}

impl Metadata {
    /// Proposes a command to the leader, wherever it is. Returns when the metadata of this node has the change.
    pub(super) async fn propose_anywhere(
        &self,
        peers: &Peers,
        command: Command,
    ) -> Result<Outcome, MetadataError> {
        let limit = peers.timeouts().request() * REQUESTS_PER_COMMAND;
        let mut retry = Retry::every(RETRY_AFTER).within(limit);
        loop {
            let refused = match timeout(limit, self.propose_here(command.clone())).await {
                Ok(Err(Refused::NotLeader)) => self.propose_to_leader(&command, limit).await,
                Ok(taken) => taken,
                Err(_late) => return Err(not_agreed("most of the voters do not respond")),
            };
            match refused {
                Ok(Proposed { outcome, version }) => {
                    // A node that stops gets no metadata any more, and its tasks must end.
                    let applied = timeout(limit, self.applied(version)).await;
                    applied.map_err(|_| {
                        not_agreed("the change is agreed, but this node has not received it")
                    })?;
                    return Ok(outcome);
                }
                Err(Refused::NotLeader) if retry.pause().await => {}
                Err(Refused::NotLeader) => return Err(not_agreed(NO_MAJORITY)),
                Err(Refused::NotAgreed(why)) => return Err(not_agreed(why)),
            }
        }
    }

    /// Waits until this node has this version of the metadata.
    pub async fn applied(&self, version: u64) {
        // An error means that the node stops. Then no client gets the caller's response.
        let _ = self
            .watch()
            .wait_for(|image| image.version >= version)
            .await;
    }

    /// Proposes a command, if this node leads the metadata log.
    pub fn propose_as_leader(
        &self,
        command: Command,
    ) -> BoxFuture<'_, Result<Outcome, MetadataError>> {
        Box::pin(async move {
            match self.propose_here(command).await {
                Ok(proposed) => Ok(proposed.outcome),
                Err(Refused::NotLeader) => Err(not_agreed("this node does not lead any more")),
                Err(Refused::NotAgreed(why)) => Err(not_agreed(why)),
            }
        })
    }

    /// Raises the level of the cluster, if this node leads. The caller has checked that all nodes have that level.
    pub async fn raise_level(
        &self,
        level: Level,
        settings: SettingValues,
    ) -> Result<(), MetadataError> {
        let written = self
            .raft
            .client_write(Command::RaiseLevel { level, settings });
        written.await.map_err(not_agreed)?;
        tracing::info!(
            cluster_level = level.0,
            "the level of the cluster is raised"
        );
        Ok(())
    }

    async fn propose_here(&self, command: Command) -> Result<Proposed, Refused> {
        // After a start, the image may lack the entry that has raised the level.
        if self.image().check_level(&command).is_err() && self.catch_up().await.is_err() {
            return Err(Refused::NotLeader);
        }
        if let Err(refusal) = self.image().check_level(&command) {
            return Err(Refused::NotAgreed(refusal.to_string()));
        }
        match self.raft.client_write(command).await {
            Ok(written) => Ok(Proposed {
                outcome: written.data,
                version: self.image().version,
            }),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
                Err(Refused::NotLeader)
            }
            Err(error) => Err(Refused::NotAgreed(error.to_string())),
        }
    }

    async fn propose_to_leader(
        &self,
        command: &Command,
        limit: Duration,
    ) -> Result<Proposed, Refused> {
        let payload = json(command).map_err(Refused::NotAgreed)?;
        let answer = self.call_leader(Kind::Propose, payload, limit).await;
        let answer = match answer {
            Ok(answer) => answer,
            // The command did not reach the node.
            Err(CallError::ConnectionRefused { .. } | CallError::Refused { .. }) => {
                return Err(Refused::NotLeader);
            }
            Err(error) => return Err(Refused::NotAgreed(error.to_string())),
        };
        let result: Result<Proposed, Refused> = serde_json::from_slice(&answer)
            .map_err(|error| Refused::NotAgreed(error.to_string()))?;
        result
    }

    /// Calls another broker of the cluster.
    pub fn call_broker(
        &self,
        id: NodeId,
        kind: Kind,
        payload: Payload,
        patience: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            let unknown = || CallError::Failed(format!("node {id} does not belong to the cluster"));
            let peers = self.network.peers.as_ref().ok_or_else(unknown)?;
            let image = self.image();
            let member = image.brokers.get(&id).and_then(|b| b.member.as_ref());
            let address = &member.ok_or_else(unknown)?.address;
            let purpose = match kind {
                Kind::ReplayJob
                | Kind::DeadLetters
                | Kind::Subscription
                | Kind::ShareQuery
                | Kind::Backup => Purpose::ReplayJobs,
                Kind::ShareState | Kind::ParkingGroups => Purpose::ShareGroups,
                _ => Purpose::Control,
            };
            let peer = peers.get((id, address), purpose);
            peer.call(kind, payload, patience).await
        })
    }

    /// Calls a broker, and waits until it is fenced at most: a node that stands still does not close its connection, and another one has its
    /// work then. An error is a message for the log.
    pub async fn call_unless_fenced(
        &self,
        id: NodeId,
        kind: Kind,
        payload: Payload,
        timeout: Duration,
    ) -> Result<Bytes, String> {
        let mut images = self.watch();
        let is_fenced = images.wait_for(|image| !image.is_live(id));
        tokio::select! {
            biased;
            response = self.call_broker(id, kind, payload, timeout) => response.map_err(|error| error.to_string()),
            _ = is_fenced => Err(format!("node {id} is lost")),
        }
    }

    /// Calls the leader of the metadata log. Returns [`CallError::Refused`] if this node knows none, or leads itself. The call ends
    /// soon after another node is elected, because a leader that stands still does not close its connection.
    pub fn call_leader(
        &self,
        kind: Kind,
        payload: Payload,
        patience: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            let none = || CallError::Refused {
                address: "the leader of the metadata log".into(),
                why: "not known yet".into(),
            };
            let peers = self.network.peers.as_ref().ok_or_else(none)?;
            let ForwardToLeader {
                leader_id: Some(id),
                leader_node: Some(node),
                ..
            } = self.leader()
            else {
                return Err(none());
            };
            let address = self.network.address(id, &node);
            let leader = peers.get((node.broker_id(id), &address), Purpose::Control);
            let replaced = async {
                self.leader_is_replaced(id).await;
                // A leader that has handed over still answers the calls that it has.
                sleep(peers.timeouts().lease()).await;
            };
            tokio::select! {
                biased;
                answer = leader.call(kind, payload, patience) => answer,
                () = replaced => Err(CallError::TimedOut { address }),
            }
        })
    }

    /// Waits until another node than `leader` leads, or this node stops.
    pub(super) async fn leader_is_replaced(&self, leader: RaftId) {
        let mut metrics = self.raft.server_metrics();
        loop {
            let current = metrics.borrow_watched().current_leader;
            if current.is_some_and(|id| id != leader) || metrics.changed().await.is_err() {
                return;
            }
        }
    }

    fn leader(&self) -> ForwardToLeader<Types> {
        let forward = self.raft.as_leader().err();
        forward.unwrap_or_else(ForwardToLeader::empty)
    }

    /// Takes a command of another node, if this node leads.
    pub fn handle_proposal(&self, payload: Bytes) -> BoxFuture<'_, Result<Payload, String>> {
        Box::pin(async move {
            let command: Command =
                serde_json::from_slice(&payload).map_err(|error| error.to_string())?;
            json(&self.propose_here(command).await)
        })
    }
}

//! Answers the calls of other nodes.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use metadata::NO_MAJORITY;
use peers::{CallError, Caller, Handler, Kind, Payload, Responder, json};
use security::tls::Stream;
use tokio::sync::mpsc;

use crate::{
    control::Heartbeat,
    join::{JoinRequest, Joined},
    member::{CallHandler, ClusterMember},
    replicas::Encoding,
};

/// New connections that wait for the gRPC server.
const GRPC_CONNECTIONS_MAX: usize = 64;

impl ClusterMember {
    /// Sets the handler for calls of other nodes that need open partitions.
    pub fn set_call_handler(&self, handler: CallHandler) {
        let _only_once = self.calls.set(handler);
    }

    /// Returns the connections on which other nodes call the gRPC API. They are refused until this is called.
    pub fn grpc_connections(&self) -> mpsc::Receiver<Stream> {
        let (sender, connections) = mpsc::channel(GRPC_CONNECTIONS_MAX);
        let _only_once = self.grpc.set(sender);
        connections
    }

    async fn join(&self, payload: Bytes) -> Result<Payload, String> {
        // This node may have led the metadata before it lost its disk.
        let state = self
            .state()
            .map_err(|why| format!("{why}; {NO_MAJORITY}"))?;
        if !state.metadata.is_leader() {
            let answer = state.metadata.call_leader(
                Kind::Join,
                payload.into(),
                self.config.timeouts.request(),
            );
            return answer.await.map(Into::into).map_err(|error| match error {
                CallError::Failed(why) => why,
                unanswered => format!("{unanswered}; {NO_MAJORITY}"),
            });
        }
        let JoinRequest { node_id, address } =
            serde_json::from_slice(&payload).map_err(|error| error.to_string())?;
        let raft_id = state.controller.admit(node_id, &address).await?;
        let cluster = self.cluster.read().clone();
        let cluster = cluster.ok_or("this node does not belong to a cluster yet")?;
        json(&Joined { cluster, raft_id })
    }

    async fn handle_control(&self, payload: &[u8]) -> Result<Payload, String> {
        let request = serde_json::from_slice(payload).map_err(|error| error.to_string())?;
        json(&self.state()?.controller.handle(request).await)
    }
}

impl Handler for ClusterMember {
    fn serve_grpc(&self, connection: Stream) {
        if let Some(server) = self.grpc.get() {
            // If the server is stopping, the connection is closed.
            let _ = server.try_send(connection);
        }
    }

    fn try_handle(&self, caller: Caller, kind: Kind, payload: &[u8]) -> bool {
        let is_ack = caller.is_member && kind == Kind::Ack;
        is_ack && (self.replicas()).is_ok_and(|replicas| replicas.try_handle_ack(payload))
    }

    /// The future is allocated and copied for each fetch, so the large ones of rare calls are boxed.
    async fn handle(
        &self,
        caller: Caller,
        kind: Kind,
        payload: Bytes,
        responder: &Responder,
    ) -> Result<Payload, String> {
        match kind {
            Kind::Status if !self.knows_data.load(Ordering::Acquire) => {
                Err(format!("node {} is starting", self.node_id))
            }
            Kind::Status => {
                if let (true, false, Ok(metadata)) =
                    (caller.is_member, payload.is_empty(), self.metadata())
                {
                    let why = String::from_utf8_lossy(&payload).into_owned();
                    self.refused_starts
                        .note(&metadata.image(), caller.node_id, why);
                }
                json(&self.status())
            }
            Kind::Join => Box::pin(self.join(payload)).await,
            _ if !caller.is_member => {
                let node = caller.node_id;
                if kind == Kind::Heartbeat {
                    *self.foreign_heartbeat.lock() = Some(node);
                }
                // If this node has lost its disk, the caller is not at fault.
                self.state()?;
                Err(format!("node {node} does not belong to this cluster"))
            }
            Kind::AppendEntries
            | Kind::Vote
            | Kind::PreVote
            | Kind::Snapshot
            | Kind::TransferLeader => self.state()?.metadata.handle_raft(kind, payload).await,
            Kind::Propose => self.state()?.metadata.handle_proposal(payload).await,
            Kind::Control => self.handle_control(&payload).await,
            Kind::Heartbeat => {
                let heartbeat: Heartbeat =
                    serde_json::from_slice(&payload).map_err(|error| error.to_string())?;
                self.on_heartbeat(&heartbeat);
                json(&self.answer_heartbeat(heartbeat.node, heartbeat.broker_epoch))
            }
            Kind::Fetch | Kind::PushedFetch => {
                let encoding = match kind {
                    Kind::PushedFetch => Encoding::Pushed,
                    _ => Encoding::Single,
                };
                (self.replicas()?.handle_fetch(encoding, &payload, responder)).await
            }
            Kind::Ack => self.replicas()?.handle_ack(&payload).await,
            Kind::MessageIds => Box::pin(self.replicas()?.handle_id_call(&payload)).await,
            Kind::Transaction
            | Kind::ReplayJob
            | Kind::Report
            | Kind::ShareState
            | Kind::VisibleEnds
            | Kind::ParkingGroups
            | Kind::DeadLetters
            | Kind::Schedules
            | Kind::GroupPartitions
            | Kind::Subscription
            | Kind::ShareQuery
            | Kind::Backup => {
                let handler = self.calls.get();
                handler.ok_or("this node is starting")?(kind, payload).await
            }
            Kind::Drain => {
                let epochs = serde_json::from_slice(&payload).map_err(|error| error.to_string())?;
                json(&Box::pin(self.replicas()?.drain(epochs)).await?)
            }
        }
    }
}

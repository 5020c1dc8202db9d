//! Implements openraft's network over the connections between nodes.

use std::{fmt::Display, future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::watch;

use super::{
    handle::Metadata,
    image::Image,
    raft_types::{NodeId, RaftNode, Snapshot, SnapshotMeta, Types, Vote},
};
use crate::peers::{Kind, Payload, Peers, Purpose, json, split_head, with_head};

/// The pause before a node that could not be reached is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// The network to the other nodes with a metadata log.
#[derive(Clone, Debug)]
pub(super) struct Network {
    /// The id of this node's log.
    pub(super) own: NodeId,
    /// The connections. A single node has none.
    pub(super) peers: Option<Arc<Peers>>,
    /// The metadata, which has the current addresses.
    pub(super) images: watch::Receiver<Arc<Image>>,
    /// The version of the snapshot with which the node has started.
    pub(super) first_version: u64,
}

impl Network {
    /// Returns the address of a node: the one with which it has registered, or else the one in the membership.
    pub(super) fn address(&self, id: NodeId, node: &RaftNode) -> String {
        let image = self.images.borrow();
        // Until there is a leader, the image is the last snapshot, and the membership can be newer.
        if image.version == self.first_version && !node.address.is_empty() {
            return node.address.clone();
        }
        let mut members = image.brokers.values().filter_map(|b| b.member.as_ref());
        let registered = members.find(|member| member.raft_id == id);
        registered.map_or_else(|| node.address.clone(), |member| member.address.clone())
    }
}

/// The connection to one node.
#[derive(Clone, Debug)]
pub(super) struct RaftPeer {
    network: Network,
    id: NodeId,
    node: RaftNode,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = RaftPeer;

    async fn new_client(&mut self, target: NodeId, node: &RaftNode) -> RaftPeer {
        RaftPeer {
            network: self.clone(),
            id: target,
            node: node.clone(),
        }
    }
}

impl RaftPeer {
    async fn call<A: DeserializeOwned>(
        &self,
        kind: Kind,
        payload: Payload,
        patience: Duration,
    ) -> Result<A, Unreachable<Types>> {
        let unreachable = |why: &dyn Display| Unreachable::from_string(why);
        let peers = self.network.peers.as_ref();
        let peers = peers.ok_or_else(|| unreachable(&"this node has no cluster"))?;
        let address = self.network.address(self.id, &self.node);
        let peer = peers.get(&address, Purpose::Raft);
        let answer = peer.call(kind, payload, patience).await;
        let answer = answer.map_err(|error| unreachable(&error))?;
        serde_json::from_slice(&answer).map_err(|error| unreachable(&error))
    }

    async fn call_json<A: DeserializeOwned>(
        &self,
        kind: Kind,
        request: &impl Serialize,
        option: &RPCOption,
    ) -> Result<A, RPCError<Types>> {
        let payload =
            json(&(self.id, request)).map_err(|error| Unreachable::from_string(&error))?;
        Ok(self.call(kind, payload, option.soft_ttl()).await?)
    }
}

impl RaftNetworkV2<Types> for RaftPeer {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        self.call_json(Kind::AppendEntries, &rpc, &option).await
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call_json(Kind::Vote, &rpc, &option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call_json(Kind::PreVote, &rpc, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let payload = with_head(&(self.id, (vote, snapshot.meta)), snapshot.snapshot.into());
        let payload = payload.map_err(|error| Unreachable::from_string(&error))?;
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.call(Kind::Snapshot, payload, option.hard_ttl()) => Ok(sent?),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        self.call_json(Kind::TransferLeader, &request, &option)
            .await
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_AFTER)))
    }
}

impl Metadata {
    /// Handles a call of another node's Raft.
    pub async fn handle_raft(&self, kind: Kind, payload: Bytes) -> Result<Payload, String> {
        let raft = &self.raft;
        match kind {
            Kind::AppendEntries => reply(raft.append_entries(self.parse(&payload)?).await),
            Kind::Vote => reply(raft.vote(self.parse(&payload)?).await),
            Kind::PreVote => reply(raft.pre_vote(self.parse(&payload)?).await),
            Kind::TransferLeader => reply(raft.handle_transfer_leader(self.parse(&payload)?).await),
            Kind::Snapshot => {
                let (head, data): ((NodeId, (Vote, SnapshotMeta)), Bytes) = split_head(payload)?;
                let (vote, meta) = self.check_target(head)?;
                let snapshot = Snapshot {
                    meta,
                    snapshot: data.into(),
                };
                reply(raft.install_full_snapshot(vote, snapshot).await)
            }
            _ => Err("this is no call of Raft".into()),
        }
    }

    fn parse<T: DeserializeOwned>(&self, payload: &[u8]) -> Result<T, String> {
        let request = serde_json::from_slice(payload).map_err(|error| error.to_string())?;
        self.check_target(request)
    }

    /// Refuses a call for another log. A node that has lost its disk has a new log at the same address, which lacks what the old one has acked.
    fn check_target<T>(&self, (id, request): (NodeId, T)) -> Result<T, String> {
        if id == self.network.own {
            Ok(request)
        } else {
            Err("the log of this node has another id".into())
        }
    }
}

fn reply(result: Result<impl Serialize, impl Display>) -> Result<Payload, String> {
    json(&result.map_err(|error| error.to_string())?)
}

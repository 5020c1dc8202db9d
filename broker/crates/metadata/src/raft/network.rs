//! Implements openraft's network over the connections between nodes.

use std::{fmt::Display, future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use peers::{Kind, Payload, Peers, Purpose, json, split_head, with_head};
use serde::{
    Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use tokio::sync::watch;

use super::{
    messages::AppendResponse,
    types::{RaftId, RaftNode, Snapshot, SnapshotMeta, Types, Vote},
};
use crate::{handle::Metadata, image::Image};

/// The pause before a node that could not be reached is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// The network to the other nodes with a metadata log.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    /// The id of this node's log.
    pub(crate) own: RaftId,
    /// The connections. A single node has none.
    pub(crate) peers: Option<Arc<Peers>>,
    /// The metadata, which has the current addresses.
    pub(crate) images: watch::Receiver<Arc<Image>>,
    /// The version of the snapshot with which the node has started.
    pub(crate) first_version: u64,
}

impl Network {
    /// Returns the address of a node: the stored one, unless the node was found at another.
    pub(crate) fn address(&self, id: RaftId, node: &RaftNode) -> String {
        let moved = self
            .peers
            .as_ref()
            .and_then(|peers| peers.moved.address(id));
        moved.unwrap_or_else(|| self.stored_address(id, node))
    }

    /// Returns the address with which a node has registered, or else the one in the membership.
    pub(crate) fn stored_address(&self, id: RaftId, node: &RaftNode) -> String {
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
pub(crate) struct RaftPeer {
    network: Network,
    id: RaftId,
    node: RaftNode,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = RaftPeer;

    async fn new_client(&mut self, target: RaftId, node: &RaftNode) -> RaftPeer {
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
        (purpose, kind): (Purpose, Kind),
        payload: Payload,
        timeout: Duration,
    ) -> Result<A, Unreachable<Types>> {
        let unreachable = |why: &dyn Display| Unreachable::from_string(why);
        let peers = self.network.peers.as_ref();
        let peers = peers.ok_or_else(|| unreachable(&"this node has no cluster"))?;
        let address = self.network.address(self.id, &self.node);
        let peer = peers.get((self.node.broker_id(self.id), &address), purpose);
        let answer = peer.call(kind, payload, timeout).await;
        let answer = answer.map_err(|error| unreachable(&error))?;
        serde_json::from_slice(&answer).map_err(|error| unreachable(&error))
    }

    async fn call_json<A: DeserializeOwned>(
        &self,
        route: (Purpose, Kind),
        request: &impl Serialize,
        timeout: Duration,
    ) -> Result<A, RPCError<Types>> {
        let payload =
            json(&(self.id, request)).map_err(|error| Unreachable::from_string(&error))?;
        Ok(self.call(route, payload, timeout).await?)
    }
}

impl RaftNetworkV2<Types> for RaftPeer {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        // openraft suggests the interval of heartbeats as the timeout, which a slow link exceeds.
        let timeouts = self.network.peers.as_ref().map(|peers| peers.timeouts());
        let (purpose, timeout) = if rpc.entries.is_empty() {
            // openraft sends no further heartbeat meanwhile. The shorter limit must still suffice to open a connection.
            (
                Purpose::Raft,
                timeouts.map(|timeouts| timeouts.lease().max(timeouts.session / 2)),
            )
        } else {
            (
                Purpose::RaftEntries,
                timeouts.map(|timeouts| timeouts.request()),
            )
        };
        let timeout = timeout.unwrap_or(option.hard_ttl());
        let response: AppendResponse = self
            .call_json((purpose, Kind::AppendEntries), &rpc, timeout)
            .await?;
        let result = response.into_result(rpc.prev_log_id, rpc.last_log_id());
        Ok(result.ok_or_else(|| {
            Unreachable::from_string("the node reports a conflict before the first entry")
        })?)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call_json((Purpose::Raft, Kind::Vote), &rpc, option.hard_ttl())
            .await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call_json((Purpose::Raft, Kind::PreVote), &rpc, option.hard_ttl())
            .await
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
        let route = (Purpose::RaftEntries, Kind::Snapshot);
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.call(route, payload, option.hard_ttl()) => Ok(sent?),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        self.call_json(
            (Purpose::Raft, Kind::TransferLeader),
            &request,
            option.hard_ttl(),
        )
        .await
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_AFTER)))
    }
}

impl Metadata {
    /// Handles a call of another node's Raft.
    pub fn handle_raft(
        &self,
        kind: Kind,
        payload: Bytes,
    ) -> BoxFuture<'_, Result<Payload, String>> {
        Box::pin(async move {
            let raft = &self.raft;
            match kind {
                Kind::AppendEntries => {
                    let request = self.parse_entries(&payload).await?;
                    reply(raft.append_entries(request).await.map(AppendResponse::from))
                }
                Kind::Vote => reply(raft.vote(self.parse(&payload)?).await),
                Kind::PreVote => reply(raft.pre_vote(self.parse(&payload)?).await),
                Kind::TransferLeader => {
                    let request = self.parse(&payload)?;
                    self.note_hand_over();
                    reply(raft.handle_transfer_leader(request).await)
                }
                Kind::Snapshot => {
                    let (head, data): ((RaftId, (Vote, SnapshotMeta)), Bytes) =
                        split_head(payload)?;
                    let (vote, meta) = self.check_target(head)?;
                    let snapshot = Snapshot {
                        meta,
                        snapshot: data.into(),
                    };
                    reply(raft.install_full_snapshot(vote, snapshot).await)
                }
                _ => Err("this is no call of Raft".into()),
            }
        })
    }

    fn parse<T: DeserializeOwned>(&self, payload: &[u8]) -> Result<T, String> {
        let request = serde_json::from_slice(payload).map_err(|error| error.to_string())?;
        self.check_target(request)
    }

    /// Parses a call that has entries. If they cannot be read, the metadata log ends, and with it the process: its metadata would stand still for good.
    async fn parse_entries<T: DeserializeOwned>(&self, payload: &[u8]) -> Result<T, String> {
        let why = match self.parse(payload) {
            Ok(request) => return Ok(request),
            Err(why) => why,
        };
        self.parse::<IgnoredAny>(payload)?;
        tracing::error!(
            why,
            "cannot read an entry of the metadata log; start the node with the release of the other nodes"
        );
        self.stop().await;
        Err(why)
    }

    /// Refuses a call for another log. A node that has lost its disk has a new log at the same address, which lacks what the old one has acked.
    fn check_target<T>(&self, (id, request): (RaftId, T)) -> Result<T, String> {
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

#[cfg(test)]
mod tests {
    use serde_json::json;
    use storage::stored_form::assert_stored_form;

    use super::*;

    /// Nodes of two releases exchange these messages.
    #[test]
    fn the_json_of_messages_does_not_change() {
        let vote = json!({"leader_id": {"term": 2, "node_id": 1}, "committed": true});
        let log_id = json!({"leader_id": {"term": 2, "node_id": 1}, "index": 5});
        let entry = json!({"log_id": log_id, "payload": "Blank"});
        assert_stored_form::<AppendEntriesRequest<Types>>(
            &json!({"vote": vote, "prev_log_id": log_id, "entries": [entry], "leader_commit": log_id}),
        );
        for answer in [
            json!("Success"),
            json!("Conflict"),
            json!({"HigherVote": vote}),
        ] {
            assert_stored_form::<AppendResponse>(&answer);
        }
        assert_stored_form::<VoteRequest<Types>>(
            &json!({"vote": vote, "last_log_id": log_id, "leadership_transfer_from": vote}),
        );
        assert_stored_form::<VoteResponse<Types>>(
            &json!({"vote": vote, "vote_granted": true, "last_log_id": log_id}),
        );
        assert_stored_form::<SnapshotResponse<Types>>(&json!({"vote": vote}));
        assert_stored_form::<TransferLeaderRequest<Types>>(
            &json!({"from_leader": vote, "to_node_id": 3, "last_log_id": log_id}),
        );
        assert_stored_form::<TransferLeaderResponse<Types>>(&json!({"Ok": null}));
    }
}

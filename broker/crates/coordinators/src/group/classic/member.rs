//! A member of a classic group.

use bytes::Bytes;
use kafka_compat::protocol::messages::{JoinGroupResponse, SyncGroupResponse};
use tokio::sync::oneshot;

use crate::group::record::MemberValue;

/// The identity of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The member id; empty if the member has none yet.
    pub member: String,
    /// The instance id of a static member (KIP-345).
    pub instance: Option<String>,
}

/// A member, with the channels of its waiting requests.
#[derive(Debug)]
pub(in crate::group) struct Member {
    pub(in crate::group) id: String,
    pub(in crate::group) instance: Option<String>,
    pub(in crate::group) client_id: String,
    pub(in crate::group) client_host: String,
    pub(super) rebalance_timeout_ms: i32,
    pub(super) session_timeout_ms: i32,
    pub(super) protocol_type: String,
    /// The protocols that the member supports, the preferred one first, each with its metadata.
    pub(super) protocols: Vec<(String, Bytes)>,
    pub(in crate::group) assignment: Bytes,
    /// Whether the member has not got its first response yet: until then it cannot send heartbeats.
    pub(super) is_new: bool,
    pub(super) awaits_join: Option<oneshot::Sender<JoinGroupResponse>>,
    pub(super) awaits_sync: Option<oneshot::Sender<SyncGroupResponse>>,
}

impl Member {
    pub(super) fn from_value(value: MemberValue, protocol: String) -> Self {
        Self {
            id: value.id,
            instance: value.instance,
            client_id: value.client_id,
            client_host: value.client_host,
            rebalance_timeout_ms: value.rebalance_timeout_ms,
            session_timeout_ms: value.session_timeout_ms,
            protocol_type: String::new(),
            protocols: vec![(protocol, value.subscription)],
            assignment: value.assignment,
            is_new: false,
            awaits_join: None,
            awaits_sync: None,
        }
    }

    /// Returns the member's metadata for a protocol.
    pub(in crate::group) fn metadata(&self, protocol: Option<&str>) -> Bytes {
        let found = self
            .protocols
            .iter()
            .find(|(name, _)| Some(name.as_str()) == protocol);
        found.map_or_default(|(_, metadata)| metadata.clone())
    }

    /// Responds to the member's JoinGroup request, if one is waiting.
    pub(super) fn answer_join(&mut self, answer: JoinGroupResponse) -> bool {
        let Some(sender) = self.awaits_join.take() else {
            return false;
        };
        // The client may be gone.
        drop(sender.send(answer));
        true
    }

    /// Responds to the member's SyncGroup request, if one is waiting.
    pub(super) fn answer_sync(&mut self, answer: SyncGroupResponse) -> bool {
        let Some(sender) = self.awaits_sync.take() else {
            return false;
        };
        drop(sender.send(answer));
        true
    }
}

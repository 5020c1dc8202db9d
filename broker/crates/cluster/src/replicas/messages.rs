//! The messages between a replica and its leader, and the view that the rules of replication have of a log.

use std::time::Duration;

use common::units::{NodeId, TopicId};
use replication::{
    epochs::EpochHistory,
    fetch::{Ack, FetchRefusal, FetchRequest, FetchResponse},
    log::Offsets,
};
use serde::{Deserialize, Serialize};
use storage::log::Log;

/// The version of [`storage::log::LogDescription`] that this release follows.
pub(super) const DESCRIPTION_VERSION: u32 = 1;

/// A fetch waits at the leader for new records up to this time.
pub(super) const FETCH_WAIT: Duration = Duration::from_secs(10);

/// Asks the leader for units. [`KnownOffsets`] follow it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct FetchCall {
    pub(super) topic: TopicId,
    pub(super) partition: i32,
    pub(super) request: FetchRequest,
    /// The most bytes of units, if the replica is throttled; 0 during its pause.
    pub(super) bytes_max: Option<usize>,
    /// The bytes that the throttles have counted for the replica, and that it has not got yet.
    pub(super) prepaid: Option<usize>,
    /// Whether the replica has no units of this leader yet. A throttled one then gets only their size.
    pub(super) is_first: bool,
}

/// The offsets of a replica that the leader responds to at once when its own are higher.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct KnownOffsets {
    /// The leader's high watermark that the replica knows.
    pub(super) high_watermark: i64,
    /// The replica's log start offset.
    pub(super) log_start: Option<i64>,
    /// Always [`DESCRIPTION_VERSION`]. Only leaders of release 0.4.0 read it, but the encoding cannot leave out a field.
    pub(super) version: u32,
}

/// The head of the leader's response. A [`storage::log::LogDescription`] and the units follow it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct FetchResult {
    pub(super) result: Result<FetchResponse, FetchRefusal>,
    /// How long the replica should pause, if the leader throttles it.
    pub(super) pause: Option<Duration>,
    /// The size of the units that the replica gets after its pause.
    pub(super) announced: Option<usize>,
    /// Whether producers wait for the replica to get in sync, so that no throttle applies.
    pub(super) is_urgent: bool,
}

impl FetchResult {
    /// Returns a head that asks for no pause.
    pub(super) fn unthrottled(
        result: Result<FetchResponse, FetchRefusal>,
        is_urgent: bool,
    ) -> Self {
        Self {
            result,
            pause: None,
            announced: None,
            is_urgent,
        }
    }
}

/// A leader epoch of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderEpochOf {
    /// The id of the topic.
    pub topic: TopicId,
    /// The partition's index.
    pub partition: i32,
    /// The leader epoch.
    pub epoch: i32,
}

/// A replica that lacks records of its leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaBehind {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: i32,
    /// The node of the replica.
    pub node: NodeId,
    /// How many records the replica lacks.
    pub records: i64,
    /// About how many bytes these records have.
    pub bytes: i64,
    /// The bytes per second to which the leader limits the copy.
    #[serde(default)]
    pub throttle: Option<u64>,
}

/// Tells the leader what was synced while a fetch is open.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct AckCall {
    pub(super) topic: TopicId,
    pub(super) partition: i32,
    pub(super) ack: Ack,
}

/// Returns how far a log has come.
pub(super) fn offsets_of(log: &Log) -> Offsets {
    let offsets = log.offsets();
    Offsets {
        epoch: offsets.epoch.0,
        first_kept: log.first_kept().0,
        high_watermark: offsets.high_watermark.0,
        synced_end: offsets.synced_end.0,
        acked_end: offsets.synced_end.0,
        log_end: offsets.log_end.0,
    }
}

/// Returns the leader epochs of a log.
pub(super) fn epochs_of(log: &Log) -> EpochHistory {
    let mut history = EpochHistory::default();
    for (epoch, first) in log.leader_epochs() {
        history.begin(epoch.0, first.0);
    }
    history
}

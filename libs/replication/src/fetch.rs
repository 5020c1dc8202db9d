//! A fetch between replicas, and how the leader validates it.

use common::units::NodeId;
use serde::{Deserialize, Serialize};

use crate::{
    BrokerEpoch, LeaderEpoch, Offset,
    epochs::{EpochEnd, EpochHistory},
    log::Offsets,
    partition::{ConfiguredPartition, Nodes},
};

/// A follower asks for units from its log end on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchRequest {
    /// The follower.
    pub node: NodeId,
    /// This start of the follower.
    pub broker_epoch: BrokerEpoch,
    /// The epoch that the follower follows.
    pub leader_epoch: LeaderEpoch,
    /// Counts the follower's requests, so that a late response is recognized.
    pub number: u64,
    /// The follower's log end.
    pub offset: Offset,
    /// The epoch of the follower's last record.
    pub last_epoch: Option<LeaderEpoch>,
    /// The end that the follower acks, see [`Offsets::acked_end`]. It counts for the high watermark.
    pub acked_end: Offset,
    /// The highest [`FetchResponse::confirm`] that the follower has received in this epoch.
    pub confirmed: u64,
}

/// A follower has synced more while its next fetch already waits at the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    /// The follower.
    pub node: NodeId,
    /// This start of the follower.
    pub broker_epoch: BrokerEpoch,
    /// The epoch that the follower follows.
    pub leader_epoch: LeaderEpoch,
    /// As in the fetch.
    pub acked_end: Offset,
}

/// A leader's response, without the units.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchResponse {
    /// The start of the follower that sent the request. A restarted one counts its requests from the beginning.
    pub broker_epoch: BrokerEpoch,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The number of the request.
    pub number: u64,
    /// The next request returns this number. It proves that the follower still followed after the leader had sent it.
    pub confirm: u64,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The first offset that the leader keeps.
    pub first_kept: Offset,
    /// The next step of the follower.
    pub outcome: FetchOutcome,
}

/// The result of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FetchOutcome {
    /// The logs agree: append the units.
    Append,
    /// The logs diverge: truncate, and fetch again.
    Diverging(EpochEnd),
    /// The leader has removed what comes next, or what it must compare: start anew from its first kept offset.
    BelowFirstKept,
}

/// Why a fetch is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FetchRefusal {
    /// The follower must apply newer metadata.
    FencedLeaderEpoch,
    /// The leader must apply newer metadata.
    UnknownLeaderEpoch,
    /// The sender has no replica, or has restarted since.
    NotAReplica,
}

/// Validates a fetch. Only one that leads to [`FetchOutcome::Append`] counts as progress of the replica.
pub fn validate(
    request: &FetchRequest,
    partition: &ConfiguredPartition,
    nodes: &Nodes,
    epochs: &EpochHistory,
    log: &Offsets,
) -> Result<FetchOutcome, FetchRefusal> {
    if request.leader_epoch < log.epoch {
        return Err(FetchRefusal::FencedLeaderEpoch);
    }
    if request.leader_epoch > log.epoch {
        return Err(FetchRefusal::UnknownLeaderEpoch);
    }
    let broker_epoch = nodes.get(&request.node).map(|n| n.broker_epoch);
    if !partition.replicas.contains(&request.node) || broker_epoch != Some(request.broker_epoch) {
        return Err(FetchRefusal::NotAReplica);
    }
    let can_compare = request
        .last_epoch
        .is_none_or(|epoch| epochs.can_compare(epoch));
    if request.offset < log.first_kept || !can_compare {
        return Ok(FetchOutcome::BelowFirstKept);
    }
    let Some(last_epoch) = request.last_epoch else {
        // A log without records cannot be compared: an unclean election may have replaced the records below its beginning. That election left the replica
        // out of the ISR. A member of the ISR lacks only what an earlier leader has removed, and must not begin below what is committed.
        let agrees = request.offset == log.first_kept || partition.isr.contains(&request.node);
        return Ok(if agrees {
            FetchOutcome::Append
        } else {
            FetchOutcome::BelowFirstKept
        });
    };
    // A record from before the start of its epoch has a damaged one. The replica would refuse the records that follow, since their epoch falls.
    // Only the start of the current epoch is exact: earlier ones were read from a disk, and removed records can hide any.
    let is_exact = |start| last_epoch == log.epoch && start > log.first_kept;
    let is_too_high = |start| start > request.offset - i64::from(is_exact(start));
    let is_damaged = epochs.start_of(last_epoch).is_some_and(is_too_high);
    let leader = epochs.end_of(last_epoch - i32::from(is_damaged), log.log_end);
    if leader.epoch != last_epoch || leader.end < request.offset {
        return Ok(FetchOutcome::Diverging(leader));
    }
    Ok(FetchOutcome::Append)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::partition::tests::nodes;

    const LOG: Offsets = Offsets {
        epoch: 5,
        first_kept: 20,
        high_watermark: 100,
        synced_end: 110,
        acked_end: 110,
        log_end: 110,
    };

    /// Returns a fetch of node 2 from `offset` on, where its log is synced.
    pub(crate) fn fetch(offset: Offset) -> FetchRequest {
        FetchRequest {
            node: NodeId(2),
            broker_epoch: 102,
            leader_epoch: 5,
            number: 1,
            offset,
            last_epoch: Some(5),
            acked_end: offset,
            confirmed: 0,
        }
    }

    fn validate_with(
        request: &FetchRequest,
        partition: &ConfiguredPartition,
    ) -> Result<FetchOutcome, FetchRefusal> {
        let mut epochs = EpochHistory::default();
        epochs.begin(3, 0);
        epochs.begin(5, 90);
        validate(request, partition, &nodes(3, &[]), &epochs, &LOG)
    }

    fn validate_in_epoch_5(request: &FetchRequest) -> Result<FetchOutcome, FetchRefusal> {
        validate_with(
            request,
            &ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2),
        )
    }

    #[test]
    fn a_fetch_of_an_earlier_epoch_is_no_progress() {
        let late = FetchRequest {
            leader_epoch: 4,
            ..fetch(100)
        };
        let refused = validate_in_epoch_5(&late);
        assert_eq!(refused, Err(FetchRefusal::FencedLeaderEpoch));
    }

    #[test]
    fn a_fetch_of_an_earlier_start_is_refused() {
        let late = FetchRequest {
            broker_epoch: 2,
            ..fetch(100)
        };
        assert_eq!(validate_in_epoch_5(&late), Err(FetchRefusal::NotAReplica));
    }

    #[test]
    fn equal_offsets_of_other_epochs_diverge() {
        let last_epoch = |epoch| FetchRequest {
            last_epoch: Some(epoch),
            ..fetch(100)
        };
        let diverging = |epoch, end| Ok(FetchOutcome::Diverging(EpochEnd { epoch, end }));
        assert_eq!(
            validate_in_epoch_5(&last_epoch(5)),
            Ok(FetchOutcome::Append)
        );
        assert_eq!(validate_in_epoch_5(&last_epoch(4)), diverging(3, 90));
        assert_eq!(validate_in_epoch_5(&last_epoch(3)), diverging(3, 90));
        assert_eq!(validate_in_epoch_5(&fetch(120)), diverging(5, 110));
        assert_eq!(validate_in_epoch_5(&fetch(89)), diverging(3, 90));
        assert_eq!(validate_in_epoch_5(&fetch(90)), diverging(3, 90));
        assert_eq!(validate_in_epoch_5(&fetch(91)), Ok(FetchOutcome::Append));
    }

    /// Found by the simulator: the leader had removed its records up to the end of a deposed leader's log, which then kept other records there.
    #[test]
    fn a_log_that_ends_where_the_leader_begins_is_compared() {
        let mut epochs = EpochHistory::default();
        epochs.begin(1, 0);
        epochs.begin(5, 15);
        epochs.start_at(20);
        let log = Offsets {
            first_kept: 20,
            ..LOG
        };
        let partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2);
        let validated = |last_epoch| {
            let request = FetchRequest {
                last_epoch: Some(last_epoch),
                ..fetch(20)
            };
            validate(&request, &partition, &nodes(2, &[]), &epochs, &log)
        };
        assert_eq!(validated(5), Ok(FetchOutcome::Append));
        assert_eq!(validated(1), Ok(FetchOutcome::BelowFirstKept));
    }

    #[test]
    fn a_new_replica_starts_at_the_first_kept_segment() {
        assert_eq!(
            validate_in_epoch_5(&fetch(0)),
            Ok(FetchOutcome::BelowFirstKept)
        );
        let empty = FetchRequest {
            last_epoch: None,
            ..fetch(20)
        };
        assert_eq!(validate_in_epoch_5(&empty), Ok(FetchOutcome::Append));
    }

    /// C started anew at 100 and copied nothing yet. An unclean election made a leader of B, whose log ended at 50. If C's fetch counted as progress, C would be
    /// in sync without the records from 50 to 100.
    #[test]
    fn an_empty_log_begins_at_the_first_kept_offset() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 1);
        partition.isr = vec![NodeId(1)];
        for (offset, expected) in [
            (20, FetchOutcome::Append),
            (21, FetchOutcome::BelowFirstKept),
            (120, FetchOutcome::BelowFirstKept),
        ] {
            let empty = FetchRequest {
                last_epoch: None,
                ..fetch(offset)
            };
            assert_eq!(validate_with(&empty, &partition), Ok(expected), "{offset}");
        }
    }

    /// The last leader had removed all records. If this member of the ISR began below, and then led, it would use committed offsets again.
    #[test]
    fn an_empty_log_of_a_member_of_the_isr_goes_on() {
        let empty = FetchRequest {
            last_epoch: None,
            ..fetch(100)
        };
        assert_eq!(validate_in_epoch_5(&empty), Ok(FetchOutcome::Append));
    }
}

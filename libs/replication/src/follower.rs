//! A replica copies the log of its leader.

use common::units::NodeId;

use crate::{
    BrokerEpoch, LeaderEpoch, Offset,
    epochs::EpochHistory,
    fetch::{Ack, FetchOutcome, FetchRequest, FetchResponse},
    log::Offsets,
    mutant::Mutant,
    push::Position,
};

/// A replica that follows one leader epoch.
#[derive(Clone, Debug)]
pub struct Follower {
    node: NodeId,
    broker_epoch: BrokerEpoch,
    number: u64,
    /// Whether the last fetch still gets a response.
    is_fetching: bool,
    confirmed: u64,
    /// The last end that was acked to the leader.
    acked_end: Offset,
    /// Whether the log agrees with that of this leader.
    agrees: bool,
}

/// The change of the log after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The response is late or repeated, or one before it is lost.
    Ignore,
    /// Append the units of the response.
    Append,
    /// Truncate the log to this offset. Derived state stays: it is of committed records only.
    Truncate(Offset),
    /// Remove the log and all state derived from it. The next unit begins at this offset.
    StartAnew(Offset),
    /// The logs diverge below the high watermark, though no unclean election explains it. Stop, and report it.
    Diverged,
}

/// A step, and the leader's high watermark if it may be believed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The change of the log.
    pub step: Step,
    /// After the step, the log may commit up to here.
    pub commit_limit: Option<Offset>,
}

impl Follower {
    /// Follows the leader of a new epoch.
    pub fn new(node: NodeId, broker_epoch: BrokerEpoch) -> Self {
        Self {
            node,
            broker_epoch,
            number: 0,
            is_fetching: false,
            confirmed: 0,
            acked_end: 0,
            agrees: false,
        }
    }

    /// Returns the next fetch. A response to an earlier one is ignored from here on.
    pub fn fetch(&mut self, log: &Offsets, epochs: &EpochHistory) -> FetchRequest {
        self.number += 1;
        self.is_fetching = true;
        self.acked_end = acked_end(log);
        FetchRequest {
            node: self.node,
            broker_epoch: self.broker_epoch,
            leader_epoch: log.epoch,
            number: self.number,
            offset: log.log_end,
            last_epoch: epochs.last_epoch(log.log_end),
            acked_end: self.acked_end,
            confirmed: self.confirmed,
        }
    }

    /// Returns whether the last fetch still gets a response. If not, the follower must fetch again.
    pub const fn is_fetching(&self) -> bool {
        self.is_fetching
    }

    /// Returns what was synced since the last fetch or ack. Without it a commit would wait until the leader responds to the fetch.
    pub fn ack(&mut self, log: &Offsets) -> Option<Ack> {
        let acked_end = acked_end(log);
        if !self.agrees || acked_end <= self.acked_end {
            return None;
        }
        self.acked_end = acked_end;
        Some(Ack {
            node: self.node,
            broker_epoch: self.broker_epoch,
            leader_epoch: log.epoch,
            acked_end,
        })
    }

    /// Notes that the log was replaced by an empty one. Nothing is acked or appended until the leader has compared it.
    pub fn start_anew(&mut self) {
        self.agrees = false;
        self.is_fetching = false;
    }

    /// Decides what a response leads to. `epochs` is called only if the logs diverge. `unclean_epoch` is the epoch of the last unclean election.
    pub fn respond(
        &mut self,
        response: &FetchResponse,
        position: Position,
        log: &Offsets,
        epochs: impl FnOnce() -> EpochHistory,
        unclean_epoch: Option<LeaderEpoch>,
    ) -> Decision {
        if !self.accept(response, position, log) {
            let step = Step::Ignore;
            return Decision {
                step,
                commit_limit: None,
            };
        }
        self.confirmed = response.confirm;
        let step = match response.outcome {
            FetchOutcome::Append => Step::Append,
            FetchOutcome::BelowFirstKept => Step::StartAnew(response.first_kept),
            FetchOutcome::Diverging(leader) => {
                let epochs = epochs();
                let to = epochs.truncation_point(log.log_end, leader);
                // After a kill, the high watermark is lower than what derived state describes. So it does not show whether committed records go.
                if may_have_lost(log, &epochs, unclean_epoch) {
                    Step::StartAnew(response.first_kept)
                } else if to >= log.high_watermark {
                    Step::Truncate(to)
                } else {
                    Step::Diverged
                }
            }
        };
        self.agrees |= step == Step::Append;
        let is_believed = step == Step::Append || Mutant::HighWatermarkOfDivergingResponse.is_on();
        Decision {
            step,
            commit_limit: is_believed.then_some(response.high_watermark),
        }
    }

    /// Returns whether a response is the next one to the last fetch. Ends that fetch with its last response, or after a gap.
    fn accept(&mut self, response: &FetchResponse, position: Position, log: &Offsets) -> bool {
        let request = (
            response.broker_epoch,
            response.leader_epoch,
            response.number,
        );
        let is_current = self.is_fetching && request == (self.broker_epoch, log.epoch, self.number);
        let is_repeated = position.offset < log.log_end && !Mutant::RepeatedPush.is_on();
        if !is_current || is_repeated {
            return false;
        }
        let follows_gap = position.offset > log.log_end && !Mutant::PushAfterGap.is_on();
        self.is_fetching = !follows_gap && !position.is_last;
        !follows_gap
    }
}

/// Returns whether the leader may lack committed records of this log: there was an unclean election after its last record.
pub fn may_have_lost(
    log: &Offsets,
    epochs: &EpochHistory,
    unclean_epoch: Option<LeaderEpoch>,
) -> bool {
    unclean_epoch > epochs.last_epoch(log.log_end)
}

/// Returns whether a replica that is not in sync can continue to copy a log in which compaction has removed tombstones, markers and FIREs below
/// `compacted_to`. `copied_at` is that offset in the last response of this leader. Units from before another compaction, or from another leader,
/// may have records that the removed ones settled.
pub fn can_continue(log: &Offsets, compacted_to: Offset, copied_at: Option<Offset>) -> bool {
    let is_empty = log.log_end == log.first_kept;
    is_empty || log.log_end >= compacted_to || copied_at == Some(compacted_to)
}

/// Returns whether a replica that starts anew at `first_kept` lacks message ids of records below. It keeps those of its committed records, unless it
/// `drops_ids`.
pub fn misses_records(log: &Offsets, first_kept: Offset, drops_ids: bool) -> bool {
    first_kept > if drops_ids { 0 } else { log.high_watermark }
}

fn acked_end(log: &Offsets) -> Offset {
    let acks_appended = Mutant::AckBeforeSync.is_on();
    if acks_appended {
        log.log_end
    } else {
        log.acked_end
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::epochs::EpochEnd;

    const LOG: Offsets = Offsets {
        epoch: 5,
        first_kept: 0,
        high_watermark: 90,
        synced_end: 100,
        acked_end: 100,
        log_end: 110,
    };

    const ONLY: Position = Position {
        offset: LOG.log_end,
        is_last: true,
    };

    fn epochs() -> EpochHistory {
        let mut epochs = EpochHistory::default();
        epochs.begin(3, 0);
        epochs
    }

    fn response(outcome: FetchOutcome) -> FetchResponse {
        FetchResponse {
            broker_epoch: 102,
            leader_epoch: 5,
            number: 1,
            confirm: 7,
            high_watermark: 105,
            first_kept: 20,
            outcome,
        }
    }

    fn respond(response: &FetchResponse, unclean_epoch: Option<LeaderEpoch>) -> Decision {
        let mut follower = Follower::new(NodeId(2), 102);
        follower.fetch(&LOG, &epochs());
        follower.respond(response, ONLY, &LOG, epochs, unclean_epoch)
    }

    #[test]
    fn only_synced_records_are_acked() {
        let fetch = Follower::new(NodeId(2), 102).fetch(&LOG, &epochs());
        assert_eq!((fetch.offset, fetch.acked_end), (110, 100));
    }

    #[test]
    fn late_responses_are_ignored() {
        let mut follower = Follower::new(NodeId(2), 102);
        follower.fetch(&LOG, &epochs());
        follower.fetch(&LOG, &epochs());
        let late = follower.respond(&response(FetchOutcome::Append), ONLY, &LOG, epochs, None);
        assert_eq!(late.step, Step::Ignore);
    }

    /// Returns the step after a push that begins at `offset`.
    fn push(follower: &mut Follower, offset: Offset) -> Step {
        let position = Position {
            offset,
            is_last: false,
        };
        let response = response(FetchOutcome::Append);
        (follower.respond(&response, position, &LOG, epochs, None)).step
    }

    #[test]
    fn only_a_push_at_the_log_end_is_appended() {
        let mut follower = Follower::new(NodeId(2), 102);
        follower.fetch(&LOG, &epochs());
        assert_eq!(push(&mut follower, 110), Step::Append);
        assert_eq!(push(&mut follower, 109), Step::Ignore);
        assert!(follower.is_fetching(), "a repeated push changes nothing");
        assert_eq!(push(&mut follower, 111), Step::Ignore);
        assert!(!follower.is_fetching(), "a push is lost");
        assert_eq!(push(&mut follower, 110), Step::Ignore);
    }

    #[test]
    fn a_new_log_takes_no_push_that_was_meant_for_the_old_one() {
        let mut follower = Follower::new(NodeId(2), 102);
        follower.fetch(&LOG, &epochs());
        follower.start_anew();
        assert_eq!(push(&mut follower, 110), Step::Ignore);
    }

    #[test]
    fn a_sync_is_acked_at_once_if_the_logs_agree() {
        let mut follower = Follower::new(NodeId(2), 102);
        follower.fetch(&LOG, &epochs());
        let synced = Offsets {
            acked_end: 110,
            ..LOG
        };
        assert_eq!(
            follower.ack(&synced),
            None,
            "the leader may have other records there"
        );
        follower.respond(&response(FetchOutcome::Append), ONLY, &LOG, epochs, None);
        assert_eq!(follower.ack(&LOG), None);
        assert_eq!(follower.ack(&synced).map(|ack| ack.acked_end), Some(110));
        assert_eq!(follower.ack(&synced), None);
    }

    /// KAFKA-14704: a former leader showed its uncommitted records to consumers.
    #[test]
    fn the_high_watermark_of_a_diverging_response_is_not_believed() {
        let end = EpochEnd { epoch: 3, end: 95 };
        let decision = respond(&response(FetchOutcome::Diverging(end)), None);
        assert_eq!(decision.step, Step::Truncate(95));
        assert_eq!(decision.commit_limit, None);
    }

    #[test]
    fn only_an_unclean_election_removes_committed_records() {
        let end = EpochEnd { epoch: 3, end: 50 };
        let diverging = response(FetchOutcome::Diverging(end));
        assert_eq!(respond(&diverging, None).step, Step::Diverged);
        assert_eq!(respond(&diverging, Some(3)).step, Step::Diverged);
        assert_eq!(respond(&diverging, Some(4)).step, Step::StartAnew(20));
    }

    #[test]
    fn after_an_unclean_election_nothing_derived_from_truncated_records_stays() {
        let end = EpochEnd { epoch: 3, end: 95 };
        let diverging = response(FetchOutcome::Diverging(end));
        assert_eq!(respond(&diverging, Some(4)).step, Step::StartAnew(20));
    }

    #[test]
    fn a_compacted_part_is_copied_from_one_state_of_one_log() {
        assert!(can_continue(&LOG, 110, None));
        assert!(can_continue(&LOG, 200, Some(200)));
        assert!(!can_continue(&LOG, 200, None), "from another leader");
        assert!(!can_continue(&LOG, 200, Some(150)), "compacted meanwhile");
        let first_kept = LOG.log_end;
        assert!(can_continue(&Offsets { first_kept, ..LOG }, 200, None));
    }

    #[test]
    fn a_replica_that_starts_anew_has_the_ids_below_its_high_watermark() {
        assert!(!misses_records(&LOG, 90, false));
        assert!(misses_records(&LOG, 91, false));
        assert!(misses_records(&LOG, 20, true));
        assert!(
            !misses_records(&LOG, 0, true),
            "it copies all records again"
        );
    }
}

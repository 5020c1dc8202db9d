//! Interleavings that a demonstration does not show. Each one violates an invariant as soon as the rule against it is broken.

use common::units::NodeId;

use super::*;
use crate::Millis;

const RECORD: Action = Action::Produce {
    due_in: None,
    and_data: false,
    acks_all: true,
};

const fn held(due_in: Millis) -> Action {
    Action::Produce {
        due_in: Some(due_in),
        and_data: false,
        acks_all: true,
    }
}

/// Returns a history without other faults than those of `steps`. Node 1 leads at first, and two replicas must be in sync.
fn plan(replicas: &[NodeId], sync_ms_max: Millis, steps: &[(Millis, Action)]) -> Plan {
    let step = |(number, (at, action)): (u32, &(Millis, Action))| Step {
        number,
        at: *at,
        action: action.clone(),
    };
    Plan {
        seed: 1,
        nodes: 3,
        replicas: replicas.to_vec(),
        min_isr: 2,
        acks_after_sync: true,
        unclean: false,
        lag_ms_max: 3_000,
        wrong_clock: None,
        sync_ms_max,
        push_window: 64,
        noise: Noise::default(),
        steps: (0..).zip(steps).map(step).collect(),
        end: steps.iter().map(|(at, _)| *at).max().unwrap_or_default() + 1_000,
    }
}

/// Checks that a history keeps the invariants, and violates one with the bug.
#[track_caller]
fn needs_rule(plan: &Plan, mutant: Mutant) {
    let violation = |mutant| run::<MemoryLog>(plan, mutant, false).violation;
    assert_eq!(violation(None), None);
    assert_ne!(
        violation(Some(mutant)),
        None,
        "the history does not provoke the bug"
    );
}

/// A held record was acked when only the leader had it.
#[test]
fn a_held_record_is_acked_when_the_isr_has_synced_it() {
    let plan = plan(
        &[NodeId(1), NodeId(2), NodeId(3)],
        300,
        &[(600, held(2_000)), (900, Action::Kill(NodeId(1), 500))],
    );
    needs_rule(&plan, Mutant::AckBeforeSync);
}

/// Records of the next leader completed a wait for records that were truncated.
#[test]
fn a_deposed_leader_acks_nothing() {
    let cut = |to| Action::Cut(NodeId(1), to, 4_000);
    let steps = [
        (600, cut(NodeId(2))),
        (600, cut(NodeId(3))),
        (600, cut(NodeId(0))),
        (610, RECORD),
        (3_000, RECORD),
        (3_100, RECORD),
    ];
    let plan = plan(&[NodeId(1), NodeId(2), NodeId(3)], 8, &steps);
    needs_rule(&plan, Mutant::WaitOutlivesEpoch);
}

/// A leader lost its unsynced records, and appended others at the same offsets and in the same epoch. No fetch could find the difference.
#[test]
fn a_restarted_leader_gets_a_new_epoch() {
    let steps = [
        (600, RECORD),
        (605, Action::LosePower(NodeId(1), 100)),
        (720, held(1_000)),
    ];
    let plan = plan(&[NodeId(1), NodeId(2), NodeId(3)], 300, &steps);
    needs_rule(&plan, Mutant::OldEpochAfterRestart);
}

/// KAFKA-7128: a replica joined at the high watermark that the new leader knew, which was not yet that of the last leader.
#[test]
fn a_replica_joins_with_all_that_the_last_leader_had_committed() {
    let steps = [
        (605, RECORD),
        (850, Action::LoseDisk(NodeId(2), 200)),
        (880, Action::Kill(NodeId(1), 3_000)),
    ];
    let plan = plan(&[NodeId(1), NodeId(2)], 150, &steps);
    needs_rule(&plan, Mutant::JoinBeforeEpochStart);
}

/// KAFKA-7415: without an entry for its epoch, a leader without records cannot tell who is in sync.
#[test]
fn a_leader_without_records_lets_replicas_join() {
    let plan = plan(
        &[NodeId(1), NodeId(2), NodeId(3)],
        8,
        &[(600, Action::Kill(NodeId(1), 500))],
    );
    needs_rule(&plan, Mutant::NoEpochEntryAtTakeover);
}

/// All nodes went down, and one lost a synced record. It led next, and the others dropped the record, too.
#[test]
fn a_log_that_has_lost_its_end_does_not_lead() {
    let history = |victim| {
        plan(
            &[NodeId(1), NodeId(2), NodeId(3)],
            8,
            &[(1_250, RECORD), (1_400, Action::LoseTail(victim, 100))],
        )
    };
    let violates = |victim, mutant| {
        run::<MemoryLog>(&history(victim), mutant, false)
            .violation
            .is_some()
    };
    assert!((1..=3).all(|victim| !violates(NodeId(victim), None)));
    assert!((1..=3).any(|victim| violates(NodeId(victim), Some(Mutant::LeadWithoutComparison))));
}

/// Last replica standing: the others fail, then the last one loses its unsynced records.
#[test]
fn the_last_replica_standing_loses_nothing() {
    let steps = [
        (600, RECORD),
        (900, Action::Kill(NodeId(3), 3_000)),
        (1_500, Action::Kill(NodeId(2), 2_000)),
        (1_600, RECORD),
        (2_000, Action::LosePower(NodeId(1), 500)),
    ];
    for acks_after_sync in [true, false] {
        let plan = Plan {
            acks_after_sync,
            ..plan(&[NodeId(1), NodeId(2), NodeId(3)], 8, &steps)
        };
        let outcome = run::<MemoryLog>(&plan, None, false);
        assert_eq!(outcome.violation, None);
        assert_eq!(outcome.stats.0.get("unclean elections"), None);
    }
}

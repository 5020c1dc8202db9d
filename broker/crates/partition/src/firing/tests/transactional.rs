//! Tests of held records in transactions, which a commit keeps and an abort drops, with crashes at any time.

use proptest::prelude::*;
use storage::control::MarkerKind::{Abort, Commit};

use super::{
    model::{Step, check},
    *,
};
use crate::testing::*;

pub(super) fn at(due: i64) -> Vec<(&'static str, String)> {
    vec![("chronos-deliver-at", due.to_string())]
}

fn hold_in(world: &World, producer_id: i64, sequence: i32, due: i64) -> i64 {
    let held = world.produce_in_transaction(producer_id, sequence, &[(at(due), "v")]);
    held.unwrap().base_offset.0
}

#[test]
fn a_commit_keeps_held_records_and_an_abort_drops_them() {
    let mut world = World::new();
    let kept = hold_in(&world, 1, 0, T0 + 100);
    let late = hold_in(&world, 1, 1, T0 + 5_000);
    let dropped = hold_in(&world, 2, 0, T0 + 100);
    world.tick(T0 + 1_000);
    assert!(
        world.consume().is_empty(),
        "what is open is not seen, though it is due"
    );
    for id in [kept, late, dropped] {
        let held = world.partition.held().get(ScheduleId(id)).unwrap();
        assert!(matches!(held, Held::Pending(_)), "{held:?}");
    }
    world.end(2, Abort);
    world.end(1, Commit);
    // The record became due while the transaction was open. Its due time is that of the commit.
    world.tick(T0 + 1_000);
    let fired = world.consume();
    assert_eq!(fired.iter().filter(|f| f.id >= 0).count(), 1);
    assert!(fired.iter().any(|f| (f.id, f.due) == (kept, T0 + 1_000)));
    world = world.restarted(T0 + 1_001);
    assert_eq!(world.pending(), 1);
    world.tick(T0 + 5_000);
    let fired = world.delivered_ids();
    assert_eq!(fired, [kept, late]);
    world = world.restarted(T0 + 5_001);
    assert_eq!(world.pending(), 0);
}

/// A commit is acked before its marker is written.
#[test]
fn a_cancel_before_the_marker_wins_also_on_a_replica() {
    for (marker, restarts) in [(Commit, false), (Commit, true), (Abort, true)] {
        let mut world = World::new();
        let ids = [0, 1].map(|sequence| hold_in(&world, 1, sequence, T0 + 100));
        let cancel = vec![("chronos-cancel", ids[0].to_string())];
        world.produce(&[(cancel, "")]).unwrap();
        if restarts {
            world = world.restarted(T0);
        }
        world.end(1, marker);
        if restarts {
            world = world.restarted(T0);
        }
        world.tick(T0 + 1_000);
        let expected = match marker {
            Abort => &[],
            Commit => &ids[1..],
        };
        assert_eq!(
            (world.delivered_ids().as_slice(), world.pending()),
            (expected, 0)
        );
    }
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (1..6usize).prop_map(Step::Read),
        3 => (1..40i64).prop_map(|hours| Step::Hold(hours * HOUR)),
        8 => (0..3i64, 1..40i64).prop_map(|(producer, hours)| Step::HoldIn(producer, hours * HOUR)),
        5 => (0..3i64, any::<bool>()).prop_map(|(producer, commit)| Step::End(producer, commit)),
        2 => any::<usize>().prop_map(Step::Cancel),
        2 => (any::<usize>(), 1..60i64).prop_map(|(n, hours)| Step::Move(n, hours * HOUR)),
        4 => (1..20i64).prop_map(|hours| Step::Tick(hours * HOUR)),
        3 => Just(Step::Retain),
        3 => Just(Step::CheckpointLog),
        2 => Just(Step::Kill),
        1 => Just(Step::LoseTimers),
        1 => Just(Step::LoseCheckpoint),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]
    #[test]
    fn held_records_match_a_model_with_transactions(steps in proptest::collection::vec(step(), 1..80)) {
        check(steps)?;
    }
}

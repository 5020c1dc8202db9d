//! Compares held records with a model: those that were produced outside of transactions or in committed ones, and were neither fired nor
//! cancelled.

use proptest::{prop_assert, prop_assert_eq, test_runner::TestCaseError};
use storage::{
    control::MarkerKind::{Abort, Commit},
    disk::Disk,
};

use super::{
    copied_forward::{cancel, open, retain, world},
    transactional::at,
    *,
};

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// Produces so many records that consumers get at once.
    Read(usize),
    Hold(i64),
    /// Holds a record in the transaction of a producer.
    HoldIn(i64, i64),
    /// Ends the transaction of a producer: true commits it.
    End(i64, bool),
    Cancel(usize),
    Move(usize, i64),
    Tick(i64),
    Retain,
    CheckpointTimers,
    CheckpointLog,
    Kill,
    LoseTimers,
    LoseCheckpoint,
}

/// Takes the steps, and compares the held records with the model after each.
pub(super) fn check(steps: Vec<Step>) -> Result<(), TestCaseError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(check_all(steps))
}

async fn check_all(steps: Vec<Step>) -> Result<(), TestCaseError> {
    let mut world = world();
    let mut now = T0;
    let mut waits: BTreeMap<i64, i64> = BTreeMap::new();
    let mut open_transactions: BTreeMap<i64, Vec<(i64, i64)>> = BTreeMap::new();
    // Each transaction has a new producer, since a log that lost its checkpoint may not know the last sequence of an old one.
    let mut senders = [(0, 0), (1, 0), (2, 0)];
    for step in steps {
        let nth = |n: usize| {
            let n = n.checked_rem(waits.len())?;
            waits.keys().nth(n).copied()
        };
        match step {
            Step::Read(n) => {
                let large = "x".repeat(1_200);
                for _ in 0..n {
                    world.produce(&[(Vec::new(), large.as_str())]).unwrap();
                }
            }
            Step::Hold(ahead) => {
                waits.insert(world.hold(now + ahead), now + ahead);
            }
            Step::HoldIn(producer, ahead) => {
                let (producer, sequence) = &mut senders[usize::try_from(producer).unwrap()];
                let records = [(Vec::new(), "seen"), (at(now + ahead), "held")];
                let unit = world.produce_in_transaction(*producer, *sequence, &records);
                *sequence += 2;
                let held = open_transactions.entry(*producer).or_default();
                held.push((unit.unwrap().base_offset.0 + 1, now + ahead));
            }
            Step::End(producer, commit) => {
                let sender = &mut senders[usize::try_from(producer).unwrap()];
                let producer = sender.0;
                *sender = (producer + 3, 0);
                world.end(producer, if commit { Commit } else { Abort });
                let held = open_transactions.remove(&producer).unwrap_or_default();
                let committed = held.into_iter().filter(|_| commit);
                waits.extend(committed.map(|(id, due)| (id, due.max(now))));
            }
            Step::Cancel(n) => {
                if let Some(id) = nth(n) {
                    prop_assert_eq!(cancel(&world, &[id], now).await, [Outcome::Done]);
                    waits.remove(&id);
                }
            }
            Step::Move(n, ahead) => {
                if let Some(id) = nth(n) {
                    let request = ChangeRequest {
                        change: Change::MoveTo(DueTime(now + ahead)),
                        expected: None,
                        request_id: b"",
                    };
                    let partition = &world.partition;
                    let done = partition.reschedule(ScheduleId(id), request, TimestampMs(now));
                    prop_assert_eq!(done.await.unwrap(), Outcome::Done);
                    waits.insert(id, now + ahead);
                }
            }
            Step::Tick(ahead) => now += ahead,
            Step::Retain => drop(retain(&world, now)),
            Step::CheckpointTimers | Step::CheckpointLog => {
                let held = world.partition.held();
                held.checkpoint_timers(1, TimestampMs(now)).unwrap();
                if matches!(step, Step::CheckpointLog) {
                    world.partition.log().checkpoint(now).unwrap();
                }
            }
            Step::Kill => world = open(world.disk.kill(), now),
            Step::LoseTimers => world = without(&world, "timers/", now),
            Step::LoseCheckpoint => world = without(&world, "meta/checkpoint.json", now),
        }
        let due = waits.values().filter(|due| **due <= now).count();
        let fired_before = world.delivered_ids().len();
        // New held records get into the timers with the next turn.
        world.tick(now);
        if !matches!(step, Step::Retain) {
            prop_assert_eq!(world.delivered_ids().len() - fired_before, due);
        }
        waits.retain(|_, due| *due > now);
        let held = world.partition.held();
        held.assert_invariants();
        let listed = held.list(TimerKey::FIRST, DueTime(i64::MAX), usize::MAX);
        let listed = listed.unwrap();
        let listed: BTreeMap<_, _> = listed.iter().map(|e| (e.key.id.0, e.key.due.0)).collect();
        prop_assert_eq!(&listed, &waits);
        let open: usize = open_transactions.values().map(Vec::len).sum();
        prop_assert_eq!(world.pending(), waits.len() + open);
        for (id, due) in &waits {
            match held.get(ScheduleId(*id)).unwrap() {
                Held::Pending(held) => prop_assert_eq!((held.id.0, held.due.0), (*id, *due)),
                other => prop_assert!(false, "{} is {:?}", id, other),
            }
        }
    }
    Ok(())
}

/// Kills the process, removes files, and starts again.
fn without(world: &World, lost: &str, now: i64) -> World {
    let disk = world.disk.kill();
    for path in disk.files().into_keys() {
        if path.to_string_lossy().contains(lost) {
            disk.remove_file(&path).unwrap();
        }
    }
    open(disk, now)
}

//! Compares transactions with the promise of their commands: a committed record is delivered when it is due, unless a later command in the log
//! names it. That command drops it if it is committed, and delays it while it is undecided.

use std::{collections::BTreeSet, io};

use kafka_compat::records;
use proptest::prelude::*;
use storage::{
    batch::BatchView,
    control::MarkerKind::{Abort, Commit},
    log::{CompactionHooks, CompactionRules},
};

use super::{
    commands::{cancel_of_id, cancel_of_key, id_of_key, keyed, send_in, settle_one},
    copied_forward::{retain, world},
    recurring::{Headers, send},
    *,
};
use crate::Partition;

const KEYS: u8 = 4;
const SENDERS: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Action {
    /// Holds a record with a key for so many hours.
    Hold(u8, i64),
    CancelKey(u8),
    /// Cancels one of the last held records.
    CancelId(usize),
}

#[derive(Clone, Debug)]
enum Step {
    /// Sends in the transaction of a sender, or outside transactions.
    Send(Option<usize>, Action),
    /// Decides a commit, and settles one of its commands.
    Settle(usize),
    End(usize, bool),
    /// Produces records that fill segments.
    Fill,
    Tick(i64),
    Retain,
    Compact,
    Checkpoint,
    Kill,
    /// Kills the process, and loses the timers and the index of keys.
    LoseDerived,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    /// The transaction of this sender has no marker.
    Undecided(usize),
    Committed,
    Aborted,
}

/// A record that was sent.
#[derive(Debug)]
struct Sent {
    offset: i64,
    key: Option<u8>,
    cancelled_id: Option<i64>,
    /// `None` for a cancel.
    due: Option<i64>,
    fate: Fate,
}

#[derive(Default)]
struct Model {
    log: Vec<Sent>,
    delivered: BTreeMap<i64, i64>,
    /// The senders whose commits are partly settled.
    settling: BTreeSet<usize>,
    /// The number of transactions that each sender has ended.
    ended: [i64; SENDERS],
}

impl Model {
    /// Each transaction has a new producer, since a log that has lost its first segments may not know the last sequence of an old one.
    fn producer(&self, sender: usize) -> i64 {
        self.ended[sender] * 10 + i64::try_from(sender).unwrap()
    }

    /// Returns the fates of the later commands that name a record.
    fn later_commands(&self, record: &Sent) -> impl Iterator<Item = Fate> {
        let names = |it: &&Sent| it.key == record.key || it.cancelled_id == Some(record.offset);
        let later = self.log.iter().filter(|it| it.offset > record.offset);
        later.filter(names).map(|it| it.fate)
    }

    /// Returns the committed records that are neither delivered nor dropped.
    fn held(&self) -> impl Iterator<Item = &Sent> {
        self.log.iter().filter(|it| {
            it.due.is_some()
                && it.fate == Fate::Committed
                && !self.delivered.contains_key(&it.offset)
                && self.later_commands(it).all(|fate| fate != Fate::Committed)
        })
    }

    fn send(&mut self, world: &World, sender: Option<usize>, action: Action) {
        let mut sent = Sent {
            offset: 0,
            key: None,
            cancelled_id: None,
            due: None,
            fate: sender.map_or(Fate::Committed, Fate::Undecided),
        };
        let headers: Headers = match action {
            Action::Hold(key, hours) => {
                sent.key = Some(key);
                keyed(&key, *sent.due.insert(world.now().0 + hours * HOUR))
            }
            Action::CancelKey(key) => cancel_of_key(sent.key.insert(key)),
            Action::CancelId(nth) => {
                let records = self.log.iter().rev().filter(|it| it.due.is_some());
                let id = records.map(|it| it.offset).nth(nth);
                cancel_of_id(*sent.cancelled_id.insert(id.unwrap_or(1 << 40)))
            }
        };
        sent.offset = match sender {
            Some(sender) if self.settling.contains(&sender) => return,
            Some(sender) => send_in(world, self.producer(sender), headers, "v"),
            None => send(world, headers, "v"),
        };
        self.log.push(sent);
    }

    fn end(&mut self, world: &World, sender: usize, commits: bool) {
        let commits = self.settling.remove(&sender) || commits;
        world.end(self.producer(sender), if commits { Commit } else { Abort });
        self.ended[sender] += 1;
        for sent in &mut self.log {
            if sent.fate == Fate::Undecided(sender) {
                sent.fate = if commits {
                    Fate::Committed
                } else {
                    Fate::Aborted
                };
            }
        }
    }

    fn compare(&mut self, world: &World) {
        world.partition.held().assert_invariants();
        let is_due = |it: &&Sent| {
            it.due <= Some(world.now().0)
                && self.later_commands(it).all(|fate| fate == Fate::Aborted)
        };
        let due: BTreeSet<_> = self.held().filter(is_due).map(|it| it.offset).collect();
        let mut arrived = BTreeSet::new();
        for fired in world.consume().into_iter().filter(|fired| fired.id >= 0) {
            match self.delivered.insert(fired.id, fired.offset) {
                Some(first) => assert_eq!(first, fired.offset, "{} is doubled", fired.id),
                None => assert!(arrived.insert(fired.id)),
            }
        }
        assert_eq!(arrived, due, "{:#?}", self.log);
        if !self.settling.is_empty() {
            return;
        }
        let held = world.partition.held();
        let listed = held.list(TimerKey::FIRST, DueTime(i64::MAX), usize::MAX);
        let listed: BTreeSet<_> = listed.unwrap().iter().map(|it| it.key.id.0).collect();
        let expected: BTreeSet<_> = self.held().map(|it| it.offset).collect();
        assert_eq!(listed, expected, "{:#?}", self.log);
        for key in 0..KEYS {
            let expected = self.held().find(|it| it.key == Some(key));
            let found = id_of_key(world, &key.to_string());
            assert_eq!(found, expected.map(|it| it.offset), "{:#?}", self.log);
        }
    }
}

struct Hooks<'a>(&'a Partition, TimestampMs);

impl CompactionHooks for Hooks<'_> {
    fn decompress(&self, batch: &BatchView) -> io::Result<Bytes> {
        records::plain(batch).map_err(io::Error::other)
    }

    fn compress(&self, _: u8, plain: Vec<u8>) -> io::Result<Vec<u8>> {
        Ok(plain)
    }

    fn is_any_held(&self, held: &[(ScheduleId, DueTime)]) -> io::Result<bool> {
        let locate = |(id, due): &(_, _)| self.0.held().locate_any(*id, Some(*due)).unwrap();
        Ok(held.iter().find_map(locate).is_some())
    }

    fn before_swap(&self) -> io::Result<()> {
        self.0.held().checkpoint_for_removal(self.1).map(drop)
    }

    fn pace(&self, _: usize) -> bool {
        true
    }
}

/// Returns whether a pass has run.
pub(super) fn compact(world: &World) -> bool {
    let rules = CompactionRules {
        min_dirty_ratio: 0.0,
        min_lag_ms: 0,
        min_closed_ms: 0,
        max_lag_ms: i64::MAX,
        delete_retention_ms: 0,
        segment_bytes: 16_384,
        index_interval_bytes: 4_096,
        file_delete_delay_ms: 0,
        keys_max: 1_000,
    };
    let hooks = Hooks(&world.partition, world.now());
    let log = world.partition.log();
    log.compact(&rules, world.now().0, &hooks)
        .unwrap()
        .is_some()
}

fn killed(world: World, loses_derived: bool) -> World {
    let disk = world.disk.kill();
    let now = world.now().0;
    let keys = Arc::clone(&world.keys);
    drop(world);
    if !loses_derived {
        return World::open_with(disk, now, &SMALL_SEGMENTS, keys).unwrap();
    }
    let files = disk.files().into_keys();
    for path in files.filter(|path| path.starts_with("/data/t-0/timers")) {
        disk.remove_file(&path).unwrap();
    }
    World::open(disk, now, &SMALL_SEGMENTS).unwrap()
}

fn check(steps: Vec<Step>) {
    let mut world = world();
    let mut model = Model::default();
    let ends = (0..SENDERS).map(|sender| Step::End(sender, sender % 2 == 0));
    for step in steps.into_iter().chain(ends).chain([Step::Tick(100)]) {
        let mut now = world.now();
        match step {
            Step::Send(sender, action) => model.send(&world, sender, action),
            Step::Settle(sender) => {
                model.settling.insert(sender);
                settle_one(&world, model.producer(sender));
            }
            Step::End(sender, commits) => model.end(&world, sender, commits),
            Step::Fill => drop(world.produce(&[(Vec::new(), &"x".repeat(9_000))]).unwrap()),
            Step::Tick(hours) => now.0 += hours * HOUR,
            Step::Retain => drop(retain(&world, now.0)),
            Step::Compact => _ = compact(&world),
            Step::Checkpoint => assert!(world.partition.held().checkpoint_timers(1, now).unwrap()),
            Step::Kill => world = killed(world, false),
            Step::LoseDerived => world = killed(world, true),
        }
        world.tick(now.0);
        model.compare(&world);
    }
    assert_eq!(world.pending(), 0);
}

fn step() -> impl Strategy<Value = Step> {
    let action = prop_oneof![
        4 => (0..KEYS, 1..30i64).prop_map(|(key, hours)| Action::Hold(key, hours)),
        1 => (0..KEYS).prop_map(Action::CancelKey),
        1 => (0..5usize).prop_map(Action::CancelId),
    ];
    prop_oneof![
        20 => (prop::option::weighted(0.7, 0..SENDERS), action).prop_map(|(sender, action)| Step::Send(sender, action)),
        2 => (0..SENDERS).prop_map(Step::Settle),
        8 => (0..SENDERS, prop::bool::weighted(0.7)).prop_map(|(sender, commits)| Step::End(sender, commits)),
        6 => Just(Step::Fill),
        4 => (1..12i64).prop_map(Step::Tick),
        2 => Just(Step::Retain),
        2 => Just(Step::Compact),
        3 => Just(Step::Checkpoint),
        2 => Just(Step::Kill),
        1 => Just(Step::LoseDerived),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn the_last_committed_command_in_the_log_wins(steps in prop::collection::vec(step(), 1..100)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { check(steps) });
    }
}

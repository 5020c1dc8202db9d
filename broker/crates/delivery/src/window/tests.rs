//! Compares the window with a model that has one entry for each record.
#![expect(
    clippy::single_range_in_vec_init,
    reason = "a batch has a list of ranges"
)]

use std::collections::BTreeMap;

use proptest::prelude::*;
use settings::share_groups::OffsetReset;

use super::*;

const A: Holder = Holder(0);
const LOCK_MS: i32 = 10;
const LIMIT: i16 = 5;
const LOCKS: i32 = 12;
const BATCH_LEN: i64 = 8;
const LOG_END: i64 = 6 * BATCH_LEN;

fn rules(now: i64) -> Rules {
    let config = ShareGroupConfig {
        delivery_limit: LIMIT.into(),
        heartbeat_interval_ms: 1,
        max_locks: LOCKS,
        lock_ms: LOCK_MS,
        session_timeout_ms: 2,
        offset_reset: OffsetReset::Earliest,
        reads_committed: false,
        may_renew: true,
    };
    Rules { config, now }
}

fn budget(records: i64) -> Budget {
    Budget {
        records,
        is_strict: true,
        bytes: 1,
        range_len: 1,
        is_used: false,
    }
}

/// Lets a member acquire what it can of a batch without gaps.
fn fetch(window: &mut Window, batch: Range<i64>) -> Vec<(Range<i64>, i16)> {
    let from = window.next_wanted(0, &rules(0)).unwrap();
    window.observe(from..batch.end, std::slice::from_ref(&batch), &rules(0));
    window.acquire(batch, A, &mut budget(99), &rules(0))
}

fn commit(window: &mut Window, offsets: Range<i64>, ack: Ack) {
    let version = window.acknowledge(A, &[(offsets, ack)], &rules(0)).unwrap();
    window.on_commit(version);
}

#[test]
fn neither_holes_nor_finished_records_fill_the_window() {
    let mut window = Window::new(Progress::at(0));
    fetch(&mut window, 0..12);
    assert_eq!(window.next_wanted(0, &rules(0)), None);
    commit(&mut window, 1..12, Ack::Accept);
    assert_eq!(fetch(&mut window, 9_000..9_100), [(9_000..9_011, 1)]);
}

#[test]
fn a_marker_at_the_end_is_no_lag() {
    let mut window = Window::new(Progress::at(5));
    window.observe(5..6, &[], &rules(0));
    assert_eq!(window.uncommitted().unwrap().1.lag(&(0..6)), 0);
}

#[test]
fn a_group_that_begins_in_a_batch_skips_its_earlier_records() {
    let mut window = Window::new(Progress::at(5));
    window.observe(5..8, &[0..8], &rules(0));
    assert_eq!(
        window.acquire(0..8, A, &mut budget(9), &rules(0)),
        [(5..8, 1)]
    );
}

#[test]
fn a_record_is_alone_in_its_last_try() {
    let mut window = Window::new(Progress::at(0));
    for (end, count) in [(8, 1), (8, 2), (8, 3), (4, 4), (1, 5)] {
        assert_eq!(fetch(&mut window, 0..8), [(0..end, count)]);
        commit(&mut window, 0..end, Ack::Release);
    }
    assert_eq!(fetch(&mut window, 0..8), [(1..2, 5)]);
}

#[test]
fn the_last_of_only_two_tries_is_alone() {
    let mut rules = rules(0);
    rules.config.delivery_limit = 2;
    let mut window = Window::new(Progress::at(0));
    window.observe(0..8, &[0..8], &rules);
    assert_eq!(window.acquire(0..8, A, &mut budget(9), &rules), [(0..8, 1)]);
    commit(&mut window, 0..8, Ack::Release);
    assert_eq!(window.acquire(0..8, A, &mut budget(9), &rules), [(0..1, 2)]);
}

#[derive(Clone, Debug)]
enum Step {
    Fetch(Holder, i64),
    Acknowledge(Holder, Range<i64>, Ack),
    EndSession(Holder, bool),
    Wait(i64),
    Compact(i64),
    Commit,
    Failover,
}

fn step() -> impl Strategy<Value = Step> {
    let holder = || (0..2u64).prop_map(Holder);
    let ack = prop::sample::select(&[Ack::Accept, Ack::Release, Ack::Reject, Ack::Renew][..]);
    prop_oneof![
        5 => (holder(), 1..20i64).prop_map(|(holder, max)| Step::Fetch(holder, max)),
        20 => (holder(), 0..LOG_END, 1..4i64, ack).prop_map(|(h, at, n, ack)| Step::Acknowledge(h, at..at + n, ack)),
        1 => (holder(), any::<bool>()).prop_map(|(holder, failed)| Step::EndSession(holder, failed)),
        2 => (0..9i64).prop_map(Step::Wait),
        2 => (0..LOG_END).prop_map(Step::Compact),
        4 => Just(Step::Commit),
        1 => Just(Step::Failover),
    ]
}

/// The failed tries of each unfinished record.
type Failures = BTreeMap<i64, i16>;

struct Model {
    window: Window,
    now: i64,
    /// The offsets that the log still has.
    log: Vec<i64>,
    failures: Failures,
    locks: BTreeMap<i64, (Holder, i64)>,
    stored: (Progress, Failures),
}

impl Model {
    fn fetch(&mut self, holder: Holder, max: i64) -> Vec<i64> {
        let (rules, mut budget, mut next, mut all) = (rules(self.now), budget(max), 0, Vec::new());
        while budget.records > 0
            && let Some(from) = self
                .window
                .next_wanted(next, &rules)
                .filter(|from| *from < LOG_END)
        {
            next = (from / BATCH_LEN + 1) * BATCH_LEN;
            let batch = next - BATCH_LEN..next;
            let records: Vec<_> = self
                .log
                .iter()
                .filter(|at| batch.contains(at))
                .map(|at| *at..at + 1)
                .collect();
            self.window.observe(from..next, &records, &rules);
            for (offsets, count) in self.window.acquire(batch, holder, &mut budget, &rules) {
                for at in offsets {
                    assert!(self.log.contains(&at) && all.last() < Some(&at));
                    assert_eq!(
                        (self.failures[&at] + 1, self.stored.1[&at] + 1),
                        (count, count)
                    );
                    assert_eq!(self.locks.insert(at, (holder, self.now)), None);
                    all.push(at);
                }
            }
        }
        assert!(all.len() <= max.try_into().unwrap() && self.locks.len() <= LOCKS as usize);
        all
    }

    fn acknowledge(&mut self, holder: Holder, offsets: Range<i64>, ack: Ack) {
        let (own, others): (Vec<_>, Vec<_>) = offsets
            .clone()
            .partition(|at| self.locks.get(at).is_some_and(|lock| lock.0 == holder));
        if self
            .window
            .acknowledge(holder, &[(offsets, ack)], &rules(self.now))
            .is_err()
        {
            return assert!(!others.is_empty());
        }
        assert!(!others.iter().any(|at| self.is_wanted(*at)));
        for at in own {
            match ack {
                Ack::Renew => drop(self.locks.insert(at, (holder, self.now))),
                Ack::Release => self.unlock(1, |offset, _| offset == at),
                Ack::Accept | Ack::Reject => self.unlock(LIMIT, |offset, _| offset == at),
            }
        }
    }

    fn is_wanted(&self, at: i64) -> bool {
        self.failures.contains_key(&at) && self.log.contains(&at)
    }

    fn unlock(&mut self, failures: i16, fits: impl Fn(i64, (Holder, i64)) -> bool) {
        for (at, _) in self.locks.extract_if(.., |at, lock| fits(*at, *lock)) {
            *self.failures.get_mut(&at).unwrap() += failures;
        }
        self.failures.retain(|_, failures| *failures < LIMIT);
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Fetch(holder, max) => drop(self.fetch(holder, max)),
            Step::Acknowledge(holder, offsets, ack) => self.acknowledge(holder, offsets, ack),
            Step::EndSession(holder, has_failed) => {
                self.window
                    .release_all(holder, has_failed, &rules(self.now));
                self.unlock(has_failed.into(), |_, lock| lock.0 == holder);
            }
            Step::Wait(ms) => {
                self.now += ms;
                self.window.expire(&rules(self.now));
                let oldest = self.now - i64::from(LOCK_MS);
                self.unlock(1, |_, lock| lock.1 <= oldest);
            }
            Step::Compact(offset) => self.log.retain(|at| *at != offset),
            Step::Commit => {
                if let Some((version, progress)) = self.window.uncommitted() {
                    self.window.on_commit(version);
                    self.stored.0 = progress;
                }
                self.stored.1 = self.failures.clone();
            }
            Step::Failover => {
                self.window = Window::new(self.stored.0.clone());
                self.failures = self.stored.1.clone();
                self.locks.clear();
            }
        }
    }
}

proptest! {
    #[test]
    fn each_record_has_one_lock_and_is_delivered_until_it_is_finished(steps in prop::collection::vec(step(), 0..400)) {
        let failures: Failures = (0..LOG_END).map(|at| (at, 0)).collect();
        let (log, stored) = ((0..LOG_END).collect(), (Progress::at(0), failures.clone()));
        let mut model = Model { window: Window::new(Progress::at(0)), now: 0, log, failures, locks: BTreeMap::new(), stored };
        for step in steps.into_iter().chain([Step::Wait(LOCK_MS.into()), Step::Commit]) {
            model.apply(step);
        }
        for _ in 0..=LOG_END {
            for at in model.fetch(A, 5) {
                model.acknowledge(A, at..at + 1, Ack::Accept);
            }
        }
        model.apply(Step::Commit);
        prop_assert!(!(0..LOG_END).any(|at| model.is_wanted(at)));
        prop_assert_eq!(model.stored.0, Progress::at(LOG_END));
    }
}

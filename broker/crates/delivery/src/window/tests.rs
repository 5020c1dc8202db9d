//! Compares the window with a model that has one entry for each record.
#![expect(
    clippy::single_range_in_vec_init,
    reason = "a batch has a list of ranges"
)]

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use settings::share_groups::{Backoff, OffsetReset, ShareGroupConfig};

use super::*;

const A: Holder = Holder::of_session(0);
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
        backoff: Backoff::default(),
        parked_max: 1_000,
        has_dead_letters: false,
        copies_records: true,
    };
    Rules {
        config,
        now,
        wall: now,
        due: now,
    }
}

/// Returns rules with dead letters, and with waits of 1, 2, 4 and 6 ms after a release.
fn parking(now: i64) -> Rules {
    let mut rules = rules(now);
    rules.config.has_dead_letters = true;
    rules.config.backoff = Backoff {
        first_ms: 1.0,
        max_ms: 6.0,
        multiplier: 2.0,
        on_release: true,
        ..Backoff::default()
    };
    rules
}

fn at(offset: i64) -> Window {
    Window::new(Progress::at(offset), Pages::new()).unwrap()
}

fn budget(records: i64) -> Budget {
    Budget {
        records,
        is_strict: true,
        bytes: 1,
        range_len: 1,
        is_used: false,
        is_busy: false,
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
    let mut window = at(0);
    fetch(&mut window, 0..12);
    assert_eq!(window.next_wanted(0, &rules(0)), None);
    commit(&mut window, 1..12, Ack::Accept);
    assert_eq!(fetch(&mut window, 9_000..9_100), [(9_000..9_011, 1)]);
}

#[test]
fn a_marker_at_the_end_is_no_lag() {
    let mut window = at(5);
    window.observe(5..6, &[], &rules(0));
    assert_eq!(window.uncommitted().unwrap().1.lag(&(0..6)), 0);
}

#[test]
fn a_group_that_begins_in_a_batch_skips_its_earlier_records() {
    let mut window = at(5);
    window.observe(5..8, &[0..8], &rules(0));
    assert_eq!(
        window.acquire(0..8, A, &mut budget(9), &rules(0)),
        [(5..8, 1)]
    );
}

#[test]
fn a_record_is_alone_in_its_last_try() {
    let mut window = at(0);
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
    let mut window = at(0);
    window.observe(0..8, &[0..8], &rules);
    assert_eq!(window.acquire(0..8, A, &mut budget(9), &rules), [(0..8, 1)]);
    commit(&mut window, 0..8, Ack::Release);
    assert_eq!(window.acquire(0..8, A, &mut budget(9), &rules), [(0..1, 2)]);
}

#[test]
fn jitter_spreads_the_waits_within_its_share() {
    let mut rules = parking(0);
    rules.config.backoff = Backoff {
        first_ms: 500.0,
        max_ms: 9_000.0,
        jitter: 0.2,
        ..rules.config.backoff
    };
    let waits = || (0..1_000).map(|offset| rules.next_try(offset, 2));
    assert!(
        (800..820).contains(&waits().min().unwrap())
            && (1_180..1_202).contains(&waits().max().unwrap())
    );
}

#[test]
fn scattered_records_fill_pages_up_to_the_limit_and_a_write_has_only_changed_ones() {
    let (mut window, rules) = (at(1_000_000), parking(0));
    for offset in (0..1_000_000).step_by(1_000) {
        assert_eq!(window.redrive(offset, &rules), Redriven::Done);
    }
    assert_eq!(
        [0, 1].map(|offset| window.redrive(offset, &rules)),
        [Redriven::Unfinished, Redriven::TooMany]
    );
    assert_eq!(window.next_wanted(0, &rules), None);
    let (version, mut progress, pages) = window.uncommitted().unwrap();
    assert_eq!(pages.len(), 16);
    window.on_commit(version);
    window.offer_due(&rules);
    assert_eq!(fetch(&mut window, 0..1), [(0..1, 1)]);
    window
        .acknowledge(A, &[(0..1, Ack::Accept)], &rules)
        .unwrap();
    assert_eq!(window.uncommitted().unwrap().2.len(), 1);

    progress.truncate(2_000);
    let (_, truncated, changed) = Window::new(progress, pages).unwrap().uncommitted().unwrap();
    assert_eq!((truncated.parked.waiting, changed.len()), (2, 16));
}

#[test]
fn the_late_answer_of_a_try_does_not_reach_the_next_one() {
    let [first, second] = [1, 2].map(|attempt| Holder { member: 7, attempt });
    let (mut window, late) = (at(0), parking(LOCK_MS.into()));
    window.observe(0..1, &[0..1], &late);
    window.acquire(0..1, first, &mut budget(1), &parking(0));
    window.expire(&late);
    window.on_commit(window.version);
    window.acquire(0..1, second, &mut budget(1), &late);
    assert_eq!(window.locks_of(7), (1, 1));
    let reason = "€".repeat(99);
    let answered = [first, second, second].map(|holder| {
        window
            .answer(holder, 0, (Ack::Reject, &reason), &late)
            .is_ok()
    });
    assert_eq!(answered, [false, true, false]);
    let (_, progress, pages) = window.uncommitted().unwrap();
    let (_, dead) = Window::new(progress, pages).unwrap().next_dead_letters(9);
    assert_eq!(dead[0].text.as_deref(), Some(&"€".repeat(85)));
}

#[derive(Clone, Debug)]
enum Step {
    SendDeadLetters,
    Fetch(Holder, i64),
    Acknowledge(Holder, Range<i64>, Ack),
    EndSession(Holder, bool),
    Wait(i64),
    Compact(i64),
    Commit,
    Failover,
}

fn step() -> impl Strategy<Value = Step> {
    let holder = || (0..2u64).prop_map(Holder::of_session);
    let ack = prop::sample::select(&[Ack::Accept, Ack::Release, Ack::Reject, Ack::Renew][..]);
    prop_oneof![
        5 => (holder(), 1..20i64).prop_map(|(holder, max)| Step::Fetch(holder, max)),
        20 => (holder(), 0..LOG_END, 1..4i64, ack).prop_map(|(h, at, n, ack)| Step::Acknowledge(h, at..at + n, ack)),
        1 => (holder(), any::<bool>()).prop_map(|(holder, failed)| Step::EndSession(holder, failed)),
        2 => (0..9i64).prop_map(Step::Wait),
        2 => (0..LOG_END).prop_map(Step::Compact),
        4 => Just(Step::Commit),
        1 => Just(Step::SendDeadLetters),
        1 => Just(Step::Failover),
    ]
}

/// The state of the model that a commit stores.
#[derive(Clone, Debug, Default)]
struct Records {
    /// The failed tries of each unfinished record.
    failures: BTreeMap<i64, i16>,
    not_before: BTreeMap<i64, i64>,
    /// The records that must become dead letters.
    given_up: BTreeSet<i64>,
}

struct Model {
    window: Window,
    now: i64,
    /// The offsets that the log still has.
    log: Vec<i64>,
    records: Records,
    rules: fn(i64) -> Rules,
    pages: Pages,
    locks: BTreeMap<i64, (Holder, i64)>,
    stored: (Progress, Records),
}

impl Model {
    fn fetch(&mut self, holder: Holder, max: i64) -> Vec<i64> {
        let (rules, mut budget, mut next, mut all) =
            ((self.rules)(self.now), budget(max), 0, Vec::new());
        self.window.offer_due(&rules);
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
                        (
                            self.records.failures[&at] + 1,
                            self.stored.1.failures[&at] + 1
                        ),
                        (count, count)
                    );
                    assert_eq!(self.locks.insert(at, (holder, self.now)), None);
                    assert!(self.records.not_before.get(&at) <= Some(&self.now));
                    all.push(at);
                }
            }
        }
        let not_parked = self
            .locks
            .keys()
            .filter(|at| !self.records.not_before.contains_key(at));
        assert!(all.len() <= max.try_into().unwrap() && not_parked.count() <= LOCKS as usize);
        all
    }

    fn acknowledge(&mut self, holder: Holder, offsets: Range<i64>, ack: Ack) {
        let (own, others): (Vec<_>, Vec<_>) = offsets
            .clone()
            .partition(|at| self.locks.get(at).is_some_and(|lock| lock.0 == holder));
        if self
            .window
            .acknowledge(holder, &[(offsets, ack)], &(self.rules)(self.now))
            .is_err()
        {
            return assert!(!others.is_empty());
        }
        assert!(!others.iter().any(|at| self.is_wanted(*at)));
        for at in own {
            match ack {
                Ack::Renew => drop(self.locks.insert(at, (holder, self.now))),
                Ack::Release => {
                    let due = self.now + (1 << self.records.failures[&at]).min(6);
                    self.records
                        .not_before
                        .extend(self.parks().then_some((at, due)));
                    self.unlock(1, |offset, _| offset == at);
                }
                Ack::Accept => {
                    self.locks.remove(&at);
                    self.records.failures.remove(&at);
                }
                Ack::Reject => self.unlock(LIMIT, |offset, _| offset == at),
            }
        }
    }

    fn parks(&self) -> bool {
        (self.rules)(0).config.parks()
    }

    fn is_wanted(&self, at: i64) -> bool {
        self.records.failures.contains_key(&at) && self.log.contains(&at)
    }

    fn unlock(&mut self, failures: i16, fits: impl Fn(i64, (Holder, i64)) -> bool) {
        for (at, _) in self.locks.extract_if(.., |at, lock| fits(*at, *lock)) {
            *self.records.failures.get_mut(&at).unwrap() += failures;
        }
        let given_up = self
            .records
            .failures
            .extract_if(.., |_, failures| *failures >= LIMIT);
        self.records.given_up.extend(given_up.map(|(at, _)| at));
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Fetch(holder, max) => drop(self.fetch(holder, max)),
            Step::Acknowledge(holder, offsets, ack) => self.acknowledge(holder, offsets, ack),
            Step::EndSession(holder, has_failed) => {
                self.window
                    .release_all(holder, has_failed, &(self.rules)(self.now));
                self.unlock(has_failed.into(), |_, lock| lock.0 == holder);
            }
            Step::Wait(ms) => {
                self.now += ms;
                self.window.expire(&(self.rules)(self.now));
                let oldest = self.now - i64::from(LOCK_MS);
                self.unlock(1, |_, lock| lock.1 <= oldest);
            }
            Step::Compact(offset) => self.log.retain(|at| *at != offset),
            Step::Commit => {
                if let Some((version, progress, pages)) = self.window.uncommitted() {
                    self.pages.extend(pages);
                    self.pages.retain(|_, page| !page.is_empty());
                    self.window.on_commit(version);
                    self.stored.0 = progress;
                }
                self.stored.1 = self.records.clone();
            }
            Step::SendDeadLetters => {
                let (_, dead) = self.window.next_dead_letters(99);
                for record in &dead {
                    let is_removed = record.given_up == Some(Reason::Removed)
                        && self.records.failures.remove(&record.offset).is_some();
                    assert!(
                        self.records.given_up.remove(&record.offset)
                            || (is_removed && !self.log.contains(&record.offset))
                    );
                }
                self.window.finish_dead_letters(&dead);
            }
            Step::Failover => {
                self.window = Window::new(self.stored.0.clone(), self.pages.clone()).unwrap();
                self.records = self.stored.1.clone();
                self.locks.clear();
            }
        }
    }
}

proptest! {
    #[test]
    fn each_record_has_one_lock_and_is_delivered_until_it_is_finished(steps in prop::collection::vec(step(), 0..400), parks: bool) {
        let records = Records { failures: (0..LOG_END).map(|at| (at, 0)).collect(), ..Records::default() };
        let (log, stored, rules) = ((0..LOG_END).collect(), (Progress::at(0), records.clone()), if parks { parking } else { rules });
        let mut model = Model { window: at(0), now: 0, log, records, rules, pages: Pages::new(), locks: BTreeMap::new(), stored };
        for step in steps.into_iter().chain([Step::Wait(LOCK_MS.into()), Step::Commit]) {
            model.apply(step);
        }
        for _ in 0..=LOG_END {
            for at in model.fetch(A, 5) {
                model.acknowledge(A, at..at + 1, Ack::Accept);
            }
        }
        model.apply(Step::SendDeadLetters);
        model.apply(Step::Commit);
        let has_lost = !model.records.given_up.is_empty() || model.records.failures.values().any(|failures| *failures > 0);
        prop_assert!(model.pages.is_empty() && !(parks && has_lost));
        prop_assert!(!(0..LOG_END).any(|at| model.is_wanted(at)));
        prop_assert_eq!(model.stored.0, Progress::at(LOG_END));
    }
}

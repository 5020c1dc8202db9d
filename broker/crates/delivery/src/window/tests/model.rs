//! Compares the window with a model that has one entry for each record.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Step {
    SendDeadLetters,
    Fetch(Holder, i64),
    Acknowledge(Holder, Range<i64>, Ack),
    EndSession(Holder, bool),
    Wait(i64),
    Compact(i64),
    Commit,
    Close(Holder),
    ReadKeys,
    Redrive(i64),
    SetKeyLimit(usize),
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
        4 => Just(Step::ReadKeys),
        1 => holder().prop_map(Step::Close),
        2 => (0..LOG_END).prop_map(Step::Redrive),
        1 => (0..3usize).prop_map(Step::SetKeyLimit),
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
    redriven: BTreeSet<i64>,
    /// The records that were locked when the limit changed.
    locked_before: BTreeSet<i64>,
}

fn key_of(offset: i64) -> Option<u64> {
    Some(offset.unsigned_abs() % 4).filter(|key| *key > 0)
}

impl Model {
    fn check_order(&self, at: i64) {
        let limit = self.window.key_limit();
        let counts = |other: &&i64| {
            key_of(**other) == key_of(at)
                && self.log.contains(other)
                && !self.locked_before.contains(other)
        };
        let earlier = self
            .stored
            .1
            .failures
            .keys()
            .filter(counts)
            .filter(|other| **other < at && !self.redriven.contains(other));
        if limit > 0 && key_of(at).is_some() {
            assert!(earlier.count() < limit || self.redriven.contains(&at));
            assert!(self.locks.keys().filter(counts).count() < limit);
        }
    }

    fn read_keys(&mut self) {
        let rules = (self.rules)(self.now);
        if let Some(from) = self
            .window
            .next_unread(&rules)
            .filter(|from| *from < LOG_END)
        {
            let span = from..(from / BATCH_LEN + 1) * BATCH_LEN;
            let records = self
                .log
                .iter()
                .filter(|at| span.contains(at))
                .map(|at| RecordKey {
                    offset: *at,
                    key: key_of(*at),
                })
                .collect();
            self.window
                .learn(&BatchKeys { span, records }, false, &rules);
        }
    }

    fn fetch(&mut self, holder: Holder, max: i64) -> Vec<i64> {
        let (rules, mut budget, mut next, mut all) =
            ((self.rules)(self.now), budget(max), 0, Vec::new());
        budget.is_isolated = !self.window.has_locks_of(holder);
        self.window.offer_due(&rules);
        self.window.on_demand(&rules);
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
            for (offsets, count) in self
                .window
                .acquire((batch, false), holder, &mut budget, &rules)
            {
                for at in offsets {
                    assert!(self.log.contains(&at) && all.last() < Some(&at));
                    assert_eq!(
                        (
                            self.records.failures[&at] + 1,
                            self.stored.1.failures[&at] + 1
                        ),
                        (count, count)
                    );
                    self.check_order(at);
                    self.locked_before.remove(&at);
                    assert_eq!(self.locks.insert(at, (holder, self.now)), None);
                    assert!(self.records.not_before.get(&at) <= Some(&self.now));
                    all.push(at);
                }
            }
        }
        let not_parked = self
            .locks
            .keys()
            .filter(|at| self.window.parked.get(**at).is_none());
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
        assert!(others.is_empty());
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
            Step::Close(holder) => {
                let failed = self.window.close(holder, &(self.rules)(self.now));
                self.unlock(1, |at, _| failed.contains(&at));
                self.unlock(0, |_, lock| lock.0 == holder);
            }
            Step::ReadKeys => self.read_keys(),
            Step::Redrive(at) => {
                if self.log.contains(&at)
                    && self
                        .window
                        .redrive(at, Source::Log, None, &(self.rules)(self.now))
                        == RedriveOutcome::Done
                {
                    assert_eq!(self.records.failures.insert(at, 0), None);
                    self.redriven.insert(at);
                }
            }
            Step::SetKeyLimit(limit) => {
                self.window.set_key_limit(limit);
                self.locked_before.extend(self.locks.keys());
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
                let limit = self.window.key_limit();
                self.window = Window::new(self.stored.0.clone(), self.pages.clone()).unwrap();
                self.window.set_key_limit(limit);
                self.records = self.stored.1.clone();
                self.locks.clear();
            }
        }
        self.window.assert_invariants();
    }
}

proptest! {
    #[test]
    fn each_record_has_one_lock_and_is_delivered_until_it_is_finished(steps in prop::collection::vec(step(), 0..400), parks: bool) {
        let records = Records { failures: (0..LOG_END).map(|at| (at, 0)).collect(), ..Records::default() };
        let (log, stored, rules) = ((0..LOG_END).collect(), (Progress::at(0), records.clone()), if parks { parking } else { rules });
        let mut model = Model { window: at(0), now: 0, log, records, rules, pages: Pages::new(), locks: BTreeMap::new(), stored, redriven: BTreeSet::new(), locked_before: BTreeSet::new() };
        for step in steps.into_iter().chain([Step::Wait(LOCK_MS.into()), Step::Commit]) {
            model.apply(step);
        }
        for _ in 0..=2 * LOG_END {
            model.apply(Step::ReadKeys);
            model.apply(Step::Commit);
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

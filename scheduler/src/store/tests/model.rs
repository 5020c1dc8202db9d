//! Compares the store with a sorted list over random steps, with crashes.

use super::*;

#[derive(Clone, Debug)]
enum Step {
    Hold(i64),
    Cancel(usize),
    Move(usize, i64),
    Tick(i64, usize),
    /// Due timers are removed, but their FIRE frame cannot be appended.
    Refused(i64, usize),
    /// All HOLDs that are older than this number of steps are copied forward.
    CopyForward(usize),
    /// Writes the memtable as if the time were this far ahead.
    Flush(i64),
    Join,
    Capture,
    CaptureAndCrash(u64),
    Kill,
    PowerLoss(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        20 => (-5..5_000i64).prop_map(|due| Step::Hold(due * due * 40)),
        4 => any::<usize>().prop_map(Step::Cancel),
        3 => (any::<usize>(), 0..90_000_000i64).prop_map(|(n, due)| Step::Move(n, due)),
        8 => (0..200_000_000i64, 0..7usize).prop_map(|(now, max)| Step::Tick(now, max)),
        2 => (0..200_000_000i64, 0..7usize).prop_map(|(now, max)| Step::Refused(now, max)),
        3 => (0..40usize).prop_map(Step::CopyForward),
        5 => (0..1_000_000_000i64).prop_map(Step::Flush),
        3 => Just(Step::Join),
        3 => Just(Step::Capture),
        1 => (0..12u64).prop_map(Step::CaptureAndCrash),
        1 => Just(Step::Kill),
        1 => any::<u64>().prop_map(Step::PowerLoss),
    ]
}

/// A frame in the simulated log.
#[derive(Clone, Copy, Debug)]
enum Logged {
    Hold(TimerEntry),
    Settled(TimerKey),
    Moved(TimerKey, TimerEntry),
    CopiedForward(TimerEntry, HoldPlace),
}

struct World {
    disk: CrashDisk,
    store: TimerStore,
    log: Vec<Logged>,
    model: BTreeMap<TimerKey, HoldPlace>,
    /// Places that were looked up in the runs some steps ago.
    known: RunPlaces,
}

impl World {
    /// Returns every key that was ever inserted, pending or not.
    fn keys(&self) -> Vec<TimerKey> {
        let keys = self.log.iter().flat_map(|logged| match logged {
            Logged::Hold(entry) | Logged::CopiedForward(entry, _) => vec![entry.key],
            Logged::Settled(key) => vec![*key],
            Logged::Moved(key, entry) => vec![*key, entry.key],
        });
        keys.collect()
    }

    fn log(&mut self, logged: Logged) {
        self.log.push(logged);
        apply(&mut self.store, logged);
        match logged {
            Logged::Hold(entry) => {
                self.model.insert(entry.key, entry.place);
            }
            Logged::Settled(key) => {
                self.model.remove(&key);
            }
            Logged::Moved(key, entry) => {
                self.model.remove(&key);
                self.model.insert(entry.key, entry.place);
            }
            Logged::CopiedForward(entry, place) => {
                self.model.insert(entry.key, place);
            }
        }
    }

    fn pending(&self) -> Vec<TimerEntry> {
        let model = self.model.iter();
        model
            .map(|(key, place)| TimerEntry {
                key: *key,
                place: *place,
            })
            .collect()
    }

    fn nth(&self, n: usize) -> Option<(TimerKey, HoldPlace)> {
        let n = n.checked_rem(self.model.len())?;
        self.model.iter().nth(n).map(|(key, place)| (*key, *place))
    }

    fn end(&self) -> Offset {
        Offset(i64::try_from(self.log.len()).unwrap())
    }

    fn marks(&self) -> Marks {
        Marks {
            replay_from: self.end(),
            settled_to: self.end(),
        }
    }

    fn reopen(&mut self, disk: CrashDisk) {
        self.disk = disk;
        let opened = TimerStore::open(options(&self.disk), self.end()).unwrap();
        let (store, from) = match opened {
            Some((store, marks)) => (store, usize::try_from(marks.replay_from.0).unwrap()),
            None => (store(&self.disk), 0),
        };
        self.store = store;
        for logged in &self.log[from..] {
            apply(&mut self.store, *logged);
        }
    }
}

fn apply(store: &mut TimerStore, logged: Logged) {
    match logged {
        Logged::Hold(entry) => store.insert(entry),
        Logged::Settled(key) => store.settle(key).unwrap(),
        Logged::Moved(key, entry) => {
            store.settle(key).unwrap();
            store.insert(entry);
        }
        Logged::CopiedForward(entry, to) => {
            assert_eq!(store.get(entry.key).unwrap(), Some(entry.place));
            store.relocate(entry, to);
        }
    }
}

proptest! {
    /// Checks that no timer is early, lost or returned twice, and that all are in order, over flushes, checkpoints,
    /// crashes and changes of the clock.
    #[test]
    fn behaves_as_a_sorted_list(steps in proptest::collection::vec(step(), 0..160)) {
        let disk = CrashDisk::new();
        let mut world = World { store: store(&disk), disk, log: Vec::new(), model: BTreeMap::new(), known: RunPlaces::default() };
        for (id, step) in (0i64..).zip(steps) {
            match step {
                Step::Hold(due) => world.log(Logged::Hold(entry(due, id))),
                Step::Cancel(n) => {
                    if let Some((key, place)) = world.nth(n) {
                        prop_assert_eq!(world.store.get(key).unwrap(), Some(place));
                        world.log(Logged::Settled(key));
                        prop_assert_eq!(world.store.get(key).unwrap(), None);
                    }
                }
                Step::Move(n, due) => {
                    if let Some((from, place)) = world.nth(n) {
                        let place = HoldPlace { moved: true, ..place };
                        let to = TimerEntry { key: key(due, from.id.0), place };
                        world.log(Logged::Moved(from, to));
                    }
                }
                Step::Tick(now, max) => {
                    let expected: Vec<_> = world.pending().into_iter().take_while(|e| e.key.due.0 <= NOW + now).take(max).collect();
                    let got = world.store.pop_due(TimestampMs(NOW + now), max).unwrap();
                    prop_assert_eq!(&got, &expected);
                    for fired in got {
                        world.model.remove(&fired.key);
                        world.log.push(Logged::Settled(fired.key));
                    }
                }
                Step::Refused(now, max) => {
                    for back in world.store.pop_due(TimestampMs(NOW + now), max).unwrap() {
                        world.store.insert(back);
                    }
                }
                Step::CopyForward(back) => {
                    let below = Offset(id - i64::try_from(back).unwrap());
                    let seen = world.store.snapshot();
                    let mut found = Vec::new();
                    seen.for_each(key(i64::MIN / 2, 0), DueTime(i64::MAX), &mut |entry| {
                        found.push(entry);
                        true
                    }).unwrap();
                    prop_assert_eq!(&found, &world.pending());
                    for entry in found.into_iter().filter(|e| e.place.hold < below) {
                        let to = HoldPlace { hold: Offset(id), moved: true, ..entry.place };
                        world.log(Logged::CopiedForward(entry, to));
                    }
                    let seen = world.store.snapshot();
                    world.store.none_below(&seen, below);
                    let oldest = world.store.oldest_hold();
                    prop_assert!(oldest.is_none_or(|oldest| oldest >= below));
                }
                Step::Flush(now) => world.store.flush(TimestampMs(NOW + now)).unwrap(),
                Step::Join => while world.store.join_runs().unwrap() {},
                Step::Capture => {
                    let marks = world.marks();
                    let unlinked = world.store.capture(TimestampMs(NOW), marks).unwrap().write().unwrap();
                    world.store.written(unlinked);
                }
                Step::CaptureAndCrash(changes) => {
                    let marks = world.marks();
                    let checkpoint = world.store.capture(TimestampMs(NOW), marks).unwrap();
                    world.disk.stop_after(changes);
                    let _ = checkpoint.write();
                    world.reopen(world.disk.kill());
                }
                Step::Kill => world.reopen(world.disk.kill()),
                Step::PowerLoss(seed) => world.reopen(world.disk.crash(seed)),
            }
            let pending = world.pending();
            prop_assert_eq!(world.store.scan(key(i64::MIN / 2, 0), DueTime(i64::MAX), usize::MAX).unwrap(), &pending[..]);
            prop_assert_eq!(world.store.len(), pending.len());
            for entry in &pending {
                prop_assert_eq!(world.store.moved_to(entry.key.id).unwrap(), entry.place.moved.then_some(entry.key.due));
            }
            // Runs are summarized at different moments of their lives.
            if id % 3 != 0 {
                let edges: Vec<_> = pending.iter().step_by(7).skip(1).map(|e| e.key.due).collect();
                let mut counts = vec![0; edges.len() + 1];
                for entry in &pending {
                    counts[edges.iter().filter(|edge| **edge <= entry.key.due).count()] += 1;
                }
                prop_assert_eq!(world.store.snapshot().histogram(&edges).unwrap(), counts);
            }
            let keys = world.keys();
            for key in &keys {
                let place = world.store.get_known(*key, &world.known).unwrap();
                prop_assert_eq!(place, world.model.get(key).copied());
            }
            if id % 4 == 0 {
                world.known = world.store.run_reader().places(keys).unwrap();
            }
            let bytes: u64 = pending.iter().map(|e| u64::from(e.place.bytes)).sum();
            prop_assert_eq!(world.store.bytes(), bytes);
            prop_assert_eq!(next_due(&mut world.store), pending.first().map(|e| e.key.due));
            let oldest = pending.iter().map(|e| e.place.hold).min();
            prop_assert!(world.store.oldest_hold() <= oldest || oldest.is_none());
            prop_assert!(oldest.is_none() || world.store.oldest_hold().is_some());
            if world.store.is_full() {
                world.store.flush(TimestampMs(NOW)).unwrap();
            }
        }
    }
}

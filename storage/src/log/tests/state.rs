//! The state that appends derive from units, compared with the state that recovery derives from the same log.

use proptest::prelude::*;

use super::*;
use crate::{
    batch::ATTR_TRANSACTIONAL,
    control::{Marker, MarkerKind},
    log::{
        FirstBatch, Noted, Origin, segment::index::SegmentIndex, state::leader_epochs::LeaderEpochs,
    },
};

#[derive(Clone, Debug)]
enum Step {
    /// Appends a unit without a producer id.
    Append {
        kind: u8,
        size: usize,
        timestamp: i64,
    },
    /// Appends a batch of an idempotent producer, in a transaction or not.
    Produce {
        producer: usize,
        kind: u8,
        timestamp: i64,
    },
    /// Ends the transaction of a producer, if it has one.
    End {
        producer: usize,
        kind: MarkerKind,
        has_new_epoch: bool,
    },
    NewLeader,
    Sync,
    Checkpoint,
    Close,
    Kill,
}

fn step() -> impl Strategy<Value = Step> {
    let marker_kind = prop_oneof![Just(MarkerKind::Abort), Just(MarkerKind::Commit)];
    prop_oneof![
        4 => (0..5u8, 0..600usize, 0..20i64)
            .prop_map(|(kind, size, timestamp)| Step::Append { kind, size, timestamp }),
        6 => (0..4usize, 0..3u8, 0..20i64)
            .prop_map(|(producer, kind, timestamp)| Step::Produce { producer, kind, timestamp }),
        3 => (2..4usize, marker_kind, any::<bool>())
            .prop_map(|(producer, kind, has_new_epoch)| Step::End { producer, kind, has_new_epoch }),
        1 => Just(Step::NewLeader),
        1 => Just(Step::Sync),
        1 => Just(Step::Checkpoint),
        1 => Just(Step::Close),
        1 => Just(Step::Kill),
    ]
}

/// The epoch and next sequence of a producer.
#[derive(Clone, Copy, Default)]
struct Producer {
    epoch: i16,
    sequence: i32,
}

struct History {
    disk: CrashDisk,
    config: LogConfig,
    log: Arc<Log>,
    leader: LeaderEpoch,
    /// The last two write in transactions.
    producers: [Producer; 4],
}

impl History {
    fn new(config: LogConfig) -> Self {
        let disk = empty_disk();
        Self {
            log: try_open(&disk, config).unwrap().0,
            disk,
            config,
            leader: LeaderEpoch(0),
            producers: [Producer::default(); 4],
        }
    }

    fn take(&mut self, step: &Step) {
        match *step {
            Step::Append {
                kind,
                size,
                timestamp,
            } => {
                let value = "v".repeat(size);
                let unit = match kind {
                    0 => plain(timestamp, &["a", &value]),
                    1 => fire(timestamp, &[&value, "b"]),
                    2 => cancel(0),
                    3 => held(header(2, timestamp), &["a", &value], &[0, 1], None),
                    _ => {
                        let cancelled = Some(ScheduleId(0));
                        held(header(3, timestamp), &["a", &value, "b"], &[1], cancelled)
                    }
                };
                self.append(unit, timestamp, Origin::CLIENT);
            }
            Step::Produce {
                producer,
                kind,
                timestamp,
            } => self.produce(producer, kind, timestamp),
            Step::End {
                producer,
                kind,
                has_new_epoch,
            } => self.end(producer, kind, has_new_epoch),
            Step::NewLeader => self.leader.0 += 1,
            Step::Sync => assert!(self.log.sync_round(0)),
            Step::Checkpoint => self.log.checkpoint(NOW_MS).unwrap(),
            Step::Close => {
                self.log.close(NOW_MS).unwrap();
                self.log = try_open(&self.disk, self.config).unwrap().0;
            }
            Step::Kill => {
                self.disk = self.disk.kill();
                self.log = try_open(&self.disk, self.config).unwrap().0;
            }
        }
    }

    fn produce(&mut self, id: usize, kind: u8, timestamp: i64) {
        let Producer { epoch, sequence } = self.producers[id];
        let producer_id = i64::try_from(id).unwrap();
        let is_transactional = id >= 2;
        let values = ["a", "b", "c"];
        let original = BatchHeader {
            attributes: if is_transactional {
                ATTR_TRANSACTIONAL
            } else {
                0
            },
            producer_id,
            producer_epoch: epoch,
            base_sequence: sequence,
            ..header(values.len(), timestamp)
        };
        let unit = match kind {
            0 => Unit {
                frames: vec![data(original, &numbered(&values))],
            },
            1 => held(original, &values, &[0, 2], None),
            _ => {
                // All of its records were duplicates of an earlier one.
                let (header, body) = Holds::default().encode(&original, &[], Some(Offset(0)));
                Unit {
                    frames: vec![Frame { header, body }],
                }
            }
        };
        let first = FirstBatch {
            producer_id,
            epoch,
            sequence,
            epoch_per_transaction: false,
        };
        let guard = is_transactional.then(|| self.log.guard(&first, NOW_MS));
        let guard = guard.flatten();
        self.append(unit, timestamp, Origin::Client { guard });
        self.producers[id].sequence += original.last_offset_delta + 1;
    }

    fn end(&mut self, id: usize, kind: MarkerKind, has_new_epoch: bool) {
        if has_new_epoch {
            self.producers[id].epoch += 1;
            self.producers[id].sequence = 0;
        }
        let marker = Marker {
            kind,
            coordinator_epoch: 3,
            transaction_version: if has_new_epoch { 2 } else { 0 },
        };
        let producer_id = i64::try_from(id).unwrap();
        let unit = Unit {
            frames: vec![marker.frame(producer_id, self.producers[id].epoch, NOW_MS)],
        };
        self.append(unit, NOW_MS, Origin::Marker(marker));
    }

    fn append(&self, unit: Unit, timestamp: i64, origin: Origin) {
        let noted = Noted {
            oldest: Some(timestamp),
            ..Noted::default()
        };
        let appended = self
            .log
            .append_produced(unit, noted, self.leader, NOW_MS, origin);
        assert!(matches!(appended, Ok(Appended::New { .. })), "{appended:?}");
    }
}

/// What a log derives from its units and has again after a restart.
#[derive(Debug, PartialEq)]
struct Derived {
    log_end: Offset,
    visible_end: Offset,
    producers: serde_json::Value,
    epochs: LeaderEpochs,
    indexes: Vec<SegmentIndex>,
}

impl Derived {
    fn of(log: &Log) -> Self {
        let state = log.writer().state.clone();
        let segments = log.segments.read();
        Self {
            log_end: state.log_end,
            visible_end: state.visible_end,
            producers: serde_json::to_value(&state.producers).unwrap(),
            epochs: state.epochs,
            indexes: segments.iter().map(|s| s.index.read().clone()).collect(),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(if cfg!(miri) { 1 } else { 200 }))]

    /// After every step, by the last checkpoint and by the log alone.
    #[test]
    fn recovery_derives_the_state_that_appends_derived(
        steps in proptest::collection::vec(step(), 1..30),
        ack in any::<bool>(),
    ) {
        let flush_policy = if ack { FlushPolicy::Ack } else { FlushPolicy::Os };
        let mut history = History::new(LogConfig { flush_policy, ..small_segments() });
        for step in steps {
            history.take(&step);
            let live = Derived::of(&history.log);
            let killed = history.disk.kill();
            for disk in [without_checkpoint(&killed), killed] {
                let (recovered, _) = try_open(&disk, history.config).unwrap();
                prop_assert_eq!(&Derived::of(&recovered), &live, "after {:?}", step);
            }
        }
    }
}

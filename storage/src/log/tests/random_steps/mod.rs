//! Takes random steps with a log, and compares it with a list of its units. The steps are transactions, held records, deliveries,
//! changes of the flush policy, retention, DeleteRecords, compaction, faults of the disk, and restarts with and without the checkpoint.

mod units;

use std::time::Duration;

use proptest::prelude::*;

use self::units::{Sender, Units, Written};
use super::{
    compacted_holds::{copied, fired},
    compaction::{RULES, TestHooks},
    retention::KEEP_ALL,
    *,
};
use crate::{
    batch::ATTR_TRANSACTIONAL,
    control::{Marker, MarkerKind},
    log::{AppendError, FirstBatch, Noted, Origin, RetentionRules},
};

/// Number of producers. Their ids begin with 0, and the last two write in transactions.
const PRODUCERS: i64 = 4;
const FIRST_TRANSACTIONAL: i64 = 2;

#[derive(Clone, Debug)]
enum Step {
    /// A batch with records of these keys, of which some are held.
    Produce {
        producer: Option<i64>,
        keys: Vec<u8>,
        held: Vec<i32>,
    },
    /// Ends the transaction of a producer, if it has one.
    End {
        producer: i64,
        kind: MarkerKind,
        has_new_epoch: bool,
    },
    /// Fires one of the held records.
    Fire(u8),
    Cancel(u8),
    CopyForward(u8),
    Policy(FlushPolicy),
    Sync,
    Close,
    Checkpoint,
    RetainBySize(u64),
    RetainByTime,
    /// DeleteRecords up to a part of the log.
    Delete(u8),
    Compact,
}

/// A fault of the disk during a step.
#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    /// After so many changes the disk is full until the step ends.
    Full(u64),
    FailedSync(u64),
    /// After so many changes the process is killed.
    Kill(u64),
    /// After so many changes the power is lost. The second number chooses which unsynced changes are lost.
    PowerLoss(u64, u64),
}

fn step() -> impl Strategy<Value = Step> {
    let producer = prop_oneof![1 => Just(None), 4 => (0..PRODUCERS).prop_map(Some)];
    let keys = prop::collection::vec(0..5u8, 1..4);
    let held = prop_oneof![
        2 => Just(Vec::new()),
        1 => prop::sample::subsequence(vec![0, 1, 2], 1..=3),
    ];
    let kind = prop_oneof![Just(MarkerKind::Commit), Just(MarkerKind::Abort)];
    let policy = prop_oneof![
        Just(FlushPolicy::Ack),
        Just(FlushPolicy::Os),
        Just(FlushPolicy::Interval(Duration::from_secs(9))),
    ];
    prop_oneof![
        12 => (producer, keys, held)
            .prop_map(|(producer, keys, held)| Step::Produce { producer, keys, held }),
        5 => (FIRST_TRANSACTIONAL..PRODUCERS, kind, any::<bool>())
            .prop_map(|(producer, kind, has_new_epoch)| Step::End { producer, kind, has_new_epoch }),
        4 => any::<u8>().prop_map(Step::Fire),
        1 => any::<u8>().prop_map(Step::Cancel),
        1 => any::<u8>().prop_map(Step::CopyForward),
        1 => policy.prop_map(Step::Policy),
        2 => Just(Step::Sync),
        1 => Just(Step::Close),
        1 => Just(Step::Checkpoint),
        1 => (0..4_000u64).prop_map(Step::RetainBySize),
        1 => Just(Step::RetainByTime),
        1 => any::<u8>().prop_map(Step::Delete),
        2 => Just(Step::Compact),
    ]
}

fn fault() -> impl Strategy<Value = Fault> {
    prop_oneof![
        30 => Just(Fault::None),
        1 => (0..40u64).prop_map(Fault::Full),
        1 => (1..9u64).prop_map(Fault::FailedSync),
        1 => (0..50u64).prop_map(Fault::Kill),
        2 => (0..50u64, 0..9u64).prop_map(|(changes, seed)| Fault::PowerLoss(changes, seed)),
    ]
}

struct History {
    disk: CrashDisk,
    config: LogConfig,
    log: Arc<Log>,
    units: Units,
    /// Compaction may have removed records below this offset.
    compacted_to: i64,
    /// Number of the step. Records have it in their values.
    number: usize,
    now_ms: i64,
}

impl History {
    fn new() -> Self {
        let disk = empty_disk();
        let config = LogConfig {
            segment_bytes: 700,
            ..small_segments()
        };
        Self {
            log: try_open(&disk, config).unwrap().0,
            disk,
            config,
            units: Units::default(),
            compacted_to: 0,
            number: 0,
            now_ms: NOW_MS,
        }
    }

    fn take(&mut self, step: &Step) {
        match step {
            Step::Produce {
                producer,
                keys,
                held,
            } => self.produce(*producer, keys, held),
            Step::End {
                producer,
                kind,
                has_new_epoch,
            } => self.end(*producer, *kind, *has_new_epoch),
            Step::Fire(which) => self.fire(*which),
            Step::Cancel(which) => {
                if let Some(id) = self.choose(*which) {
                    let written = Written {
                        fired_or_cancelled: Some(id),
                        ..Written::default()
                    };
                    self.append(cancel(id), Origin::CLIENT, written);
                }
            }
            Step::CopyForward(which) => {
                if let Some(id) = self.choose(*which) {
                    let written = Written {
                        copied: vec![id],
                        ..Written::default()
                    };
                    self.append(copied(&[id]), Origin::CLIENT, written);
                }
            }
            Step::Policy(flush_policy) => {
                self.config.flush_policy = *flush_policy;
                self.log.set_config(self.config);
            }
            Step::Sync => {
                let offsets = self.log.sync_round(0).then(|| self.log.offsets());
                if let Some(offsets) = offsets {
                    assert_eq!(offsets.high_watermark, offsets.log_end);
                }
            }
            Step::Close => {
                if self.log.close(NOW_MS).is_ok() {
                    self.open(self.disk.clone());
                }
            }
            cleanup => self.clean(cleanup),
        }
    }

    /// Appends a unit. The offsets in `written` count from its base. Faults may make it fail.
    fn append(&mut self, unit: Unit, origin: Origin, mut written: Written) {
        let count = i64::from(unit.frames[0].header.last_offset_delta) + 1;
        let log = &self.log;
        let base = match log.append_produced(unit, Noted::default(), EPOCH, self.now_ms, origin) {
            Ok(Appended::New { base_offset, .. }) => base_offset.0,
            Err(AppendError::StorageFull | AppendError::Poisoned | AppendError::Io(_)) => return,
            other => panic!("{other:?}"),
        };
        assert_eq!(base, self.units.end());
        (written.base, written.end) = (base, base + count);
        for (offset, ..) in &mut written.values {
            *offset += base;
        }
        for id in &mut written.held {
            *id += base;
        }
        self.units.0.push(written);
    }

    fn produce(&mut self, producer: Option<i64>, keys: &[u8], places: &[i32]) {
        let (mut original, mut origin) = (header(keys.len(), NOW_MS), Origin::CLIENT);
        if let Some(producer_id) = producer {
            let Sender { epoch, sequence } = self.units.sender(producer_id);
            let known = self.log.producers();
            let mut known = known.iter().filter(|producer| producer.id == producer_id);
            if sequence > 0 && known.any(|p| p.epoch == epoch && p.last_sequence == -1) {
                // All of its batches were deleted, but not a marker. As in Kafka, it needs a new epoch.
                return;
            }
            original.producer_id = producer_id;
            original.producer_epoch = epoch;
            original.base_sequence = sequence;
            if producer_id >= FIRST_TRANSACTIONAL {
                original.attributes = ATTR_TRANSACTIONAL;
                let first = FirstBatch {
                    producer_id,
                    epoch,
                    sequence,
                    epoch_per_transaction: false,
                };
                let guard = self.log.guard(&first, NOW_MS);
                origin = Origin::Client { guard };
            }
        }
        let value = |delta| format!("{}.{delta}", self.number);
        let records = (0i32..).zip(keys).map(|(delta, key)| Record {
            key: Some(Bytes::from(format!("k{key}"))),
            ..record(delta, &value(delta))
        });
        let (held, left): (Vec<_>, Vec<_>) =
            records.partition(|record| places.contains(&record.offset_delta));
        let mut frames = Vec::new();
        if let Some(last) = left.last() {
            let mut body = Vec::new();
            for record in &left {
                record.encode(&mut body);
            }
            let header = BatchHeader {
                last_offset_delta: last.offset_delta,
                records_count: i32::try_from(left.len()).unwrap(),
                ..original
            };
            frames.push(sealed(header, body.into()));
        }
        let held: Vec<_> = held.iter().map(|record| record.offset_delta).collect();
        if !held.is_empty() {
            let sizes: Vec<_> = frames.iter().map(|f| f.header.total_len()).collect();
            let texts: Vec<_> = held.iter().map(|delta| (*delta, "held".into())).collect();
            let (header, body) = holds_of(&texts).encode(&original, &sizes, None);
            frames.insert(0, Frame { header, body });
        }
        let left = left.iter().map(|record| record.offset_delta);
        let key = |delta| format!("k{}", keys[usize::try_from(delta).unwrap()]);
        let written = Written {
            header: Some(original),
            values: left
                .map(|delta| (delta.into(), key(delta), value(delta)))
                .collect(),
            held: held.into_iter().map(i64::from).collect(),
            ..Written::default()
        };
        self.append(Unit { frames }, origin, written);
    }

    fn end(&mut self, producer: i64, kind: MarkerKind, has_new_epoch: bool) {
        let marker = Marker {
            kind,
            coordinator_epoch: 0,
            transaction_version: if has_new_epoch { 2 } else { 0 },
        };
        let epoch = self.units.sender(producer).epoch + i16::from(has_new_epoch);
        let frame = marker.frame(producer, epoch, NOW_MS);
        let written = Written {
            header: Some(frame.header),
            marker: Some(kind),
            ..Written::default()
        };
        let frames = vec![frame];
        self.append(Unit { frames }, Origin::Marker(marker), written);
    }

    fn fire(&mut self, which: u8) {
        if let Some(id) = self.choose(which) {
            let (key, value) = (format!("k{}", which % 5), self.number.to_string());
            let unit = fired(&[(id, key.clone(), Some(value.clone()))]);
            let written = Written {
                values: vec![(0, key, value)],
                fired_or_cancelled: Some(id),
                ..Written::default()
            };
            self.append(unit, Origin::CLIENT, written);
        }
    }

    /// Returns one of the held records that are committed.
    fn choose(&self, which: u8) -> Option<i64> {
        let high_watermark = self.log.offsets().high_watermark.0;
        let (mut held, _) = self.units.held(high_watermark);
        held.retain(|_, held| held.armed <= high_watermark);
        let at = usize::from(which).checked_rem(held.len())?;
        held.into_keys().nth(at)
    }

    /// Runs a cleanup. It can fail because of a fault.
    fn clean(&mut self, cleanup: &Step) {
        let log = &self.log;
        let high_watermark = log.offsets().high_watermark.0;
        let (held, open) = self.units.held(high_watermark);
        let oldest = held.values().map(|held| held.hold).chain(open).min();
        let retain = |rules| log.retain(&rules, NOW_MS + 2, &|| Ok(oldest.map(Offset)));
        let _ = match *cleanup {
            Step::RetainBySize(bytes) => retain(RetentionRules {
                retention_bytes: Some(bytes),
                ..KEEP_ALL
            })
            .is_ok(),
            Step::RetainByTime => retain(RetentionRules {
                retention_ms: Some(0),
                ..KEEP_ALL
            })
            .is_ok(),
            Step::Delete(part) => {
                let before = Offset(high_watermark * i64::from(part) / 255);
                log.delete_records(before).is_ok() && retain(KEEP_ALL).is_ok()
            }
            Step::Compact => {
                let hooks = TestHooks::with_pending(held.into_keys().collect());
                self.compacted_to = log.offsets().log_end.0;
                let compacted = log.compact(&RULES, self.now_ms, &hooks);
                // The third pass removes tombstones and markers.
                self.now_ms += RULES.delete_retention_ms / 2;
                compacted.is_ok()
            }
            _ => log.checkpoint(NOW_MS).is_ok(),
        };
    }

    fn open(&mut self, disk: CrashDisk) {
        self.log = try_open(&disk, self.config).unwrap().0;
        self.disk = disk;
    }

    /// Takes a step with a fault of the disk, and opens the log again if necessary.
    fn take_with(&mut self, step: &Step, fault: Fault) {
        self.number += 1;
        let synced = self.log.writer().progress.synced_end();
        match fault {
            Fault::None => {}
            Fault::Full(changes) => self.disk.fill_after(Some(changes)),
            Fault::FailedSync(nth) => self.disk.fail_sync(nth),
            Fault::Kill(changes) | Fault::PowerLoss(changes, _) => self.disk.stop_after(changes),
        }
        // This step would open the log again after the process was killed.
        if matches!(fault, Fault::None) || !matches!(step, Step::Close) {
            self.take(step);
        }
        self.disk.fill_after(None);
        self.disk.fail_sync(u64::MAX);
        match fault {
            Fault::PowerLoss(_, seed) => {
                self.open(self.disk.crash(seed));
                let end = self.log.offsets().log_end;
                assert!(end >= synced, "{end} of {synced}");
                self.units.0.retain(|unit| unit.end <= end.0);
            }
            Fault::Kill(_) => self.open(self.disk.kill()),
            _ if self.log.is_poisoned().is_some() => self.open(self.disk.kill()),
            _ => {}
        }
    }

    fn check(&self, what: &str) {
        self.units.check(&self.log, self.compacted_to, what);
        if self.number.is_multiple_of(4) {
            for disk in [self.disk.kill(), without_checkpoint(&self.disk)] {
                let again = try_open(&disk, self.config).unwrap().0;
                let what = format!("{what}, opened again");
                self.units.check(&again, self.compacted_to, &what);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(if cfg!(miri) { 1 } else { 100 }))]

    #[test]
    fn a_log_matches_the_list_of_its_units(steps in prop::collection::vec((step(), fault()), 1..120)) {
        let mut history = History::new();
        for (step, fault) in steps {
            history.take_with(&step, fault);
            history.check(&format!("step {}, {step:?}, {fault:?}", history.number));
        }
    }
}

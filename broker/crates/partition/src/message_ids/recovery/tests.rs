use std::path::Path;

use bytes::Bytes;
use common::units::{DueTime, LeaderEpoch, ScheduleId, TopicId};
use kafka_compat::record_headers::MESSAGE_ID;
use scheduler::ManualClock;
use storage::{
    batch::{BatchHeader, build_batch},
    disk::RealDisk,
    frame::{Hold, Holds},
    log::{Frame, LogConfig, LogDescription, LogOptions, Role, Syncer, SyncerOptions, Unit},
    record::{Record, RecordRef},
};
use telemetry::Metrics;

use super::*;
use crate::message_ids::{Leaving, Seen};

const NOW: TimestampMs = TimestampMs(1_800_000_000_000);
const RULES: Rules = Rules {
    partition: PartitionKey {
        topic: TopicId::from_u128(1),
        index: 0,
    },
    window_ms: 60_000,
    now: NOW,
    earliest: NOW,
};

fn options(dir: &Path) -> LogOptions {
    LogOptions {
        dir: dir.join("t-0"),
        topic_id: TopicId::from_u128(1),
        partition: 0,
        config: LogConfig::default(),
        disk: Arc::new(RealDisk),
        syncer: Syncer::start(SyncerOptions::default()).unwrap(),
        now_ms: NOW.0,
    }
}

fn log_with_ids(dir: &Path, ids: usize) -> Arc<Log> {
    let (log, _) = Log::open(options(dir)).unwrap();
    append_ids(&log, ids, NOW);
    log
}

fn append_ids(log: &Log, ids: usize, now: TimestampMs) {
    let mut body = Vec::new();
    let count = i32::try_from(ids).unwrap();
    for delta in 0..count {
        let id = Some(Bytes::from(format!("id-{delta}")));
        Record {
            offset_delta: delta,
            headers: vec![(MESSAGE_ID.into(), id)],
            ..Record::default()
        }
        .encode(&mut body);
    }
    let batch = build_batch(BatchHeader::plain(count, now.0), &body);
    let unit = Unit {
        frames: vec![Frame::from_batch(&BatchView::parse(batch).unwrap())],
    };
    log.append(unit, LeaderEpoch(0), now.0).unwrap();
}

/// An index with a run and its saved filter, as a start finds it.
fn stored_index(dir: &Path) -> Arc<MessageIdIndex> {
    let open = || {
        let clock = Arc::new(ManualClock::at(NOW));
        let metrics = Arc::new(Metrics::new().unwrap());
        MessageIdIndex::open(dir, clock, metrics).unwrap()
    };
    let index = open();
    let taken = Taken {
        offset: Offset(0),
        at_ms: NOW.0,
    };
    let leaving = Leaving {
        ids: Arc::new([(1, taken)].into_iter().collect()),
        covers_to: Offset(1),
    };
    let other = PartitionKey {
        topic: TopicId::from_u128(2),
        index: 0,
    };
    {
        let _one = index.running.lock();
        index.take_in(&[(other, leaving, NOW.0)]).unwrap();
    }
    index.keep_up_filter().unwrap();
    drop(index);
    Arc::new(open())
}

/// Returns a log with the copy of a record that was held at `created`. If `is_forgotten` is true, the record's message id was forgotten
/// before the copy.
fn log_with_carry(dir: &Path, created: TimestampMs, is_forgotten: bool) -> Arc<Log> {
    let log = log_with_ids(dir, 1);
    if is_forgotten {
        let forget = ForgetFrame {
            request_id: Bytes::new(),
            message_ids: vec!["held".into()],
        };
        let (header, body) = forget.into_frame(NOW);
        let unit = Unit {
            frames: vec![Frame { header, body }],
        };
        log.append(unit, LeaderEpoch(0), NOW.0).unwrap();
    }
    append_carry(&log, LeaderEpoch(0), created);
    log
}

/// Appends the copy of a record that was held at offset 0.
fn append_carry(log: &Log, epoch: LeaderEpoch, created: TimestampMs) {
    let record = Record {
        headers: vec![(MESSAGE_ID.into(), Some("held".into()))],
        ..Record::default()
    };
    let mut bytes = Vec::new();
    record.encode(&mut bytes);
    let mut holds = Holds::default();
    let hold = Hold {
        offset_delta: 0,
        due: DueTime(NOW.0 + 1_000_000),
        created,
        schedule_key: None,
        repeats: false,
    };
    holds.push(hold, &RecordRef::read(&bytes).unwrap(), None);
    let (header, body) = holds.encode_carry(ScheduleId(0), NOW);
    let unit = Unit {
        frames: vec![Frame { header, body }],
    };
    log.append(unit, epoch, NOW.0).unwrap();
}

#[test]
fn a_new_replica_takes_the_id_of_a_copied_record_unless_it_may_be_forgotten() {
    for (forgets_end, is_taken) in [(0, true), (2, false)] {
        let dir = tempfile::tempdir().unwrap();
        let (empty, _) = Log::open(options(dir.path())).unwrap();
        empty.begin_epoch(LeaderEpoch(0), Role::Follower).unwrap();
        let leader = LogDescription {
            forgets_end: Offset(forgets_end),
            ..LogDescription::beginning_at(Offset(5))
        };
        let log = empty.start_anew(&leader, NOW.0).unwrap();
        log.begin_epoch(LeaderEpoch(1), Role::Leader).unwrap();
        append_carry(&log, LeaderEpoch(1), NOW);
        let index = stored_index(dir.path());
        let recent = open(&log, &index, RULES).unwrap();
        let (seen, _) = recent.seen(
            index.hash(RULES.partition).of(b"held"),
            None,
            NOW.0,
            RULES.window_ms,
        );
        assert_eq!(matches!(seen, Seen::Taken(_)), is_taken);
    }
}

#[test]
fn a_copied_record_does_not_take_its_message_id_again() {
    let recent = TimestampMs(NOW.0 - 1_000);
    for (created, is_forgotten, is_in_index, taken) in [
        (TimestampMs(NOW.0 - 600_000), false, false, None),
        (recent, false, false, Some(recent.0)),
        (recent, true, false, None),
        // The index covers the record: it has the id, or has dropped it.
        (recent, false, true, None),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let log = log_with_carry(dir.path(), created, is_forgotten);
        let index = stored_index(dir.path());
        if is_in_index {
            let leaving = Leaving {
                ids: Arc::default(),
                covers_to: Offset(1),
            };
            let _one = index.running.lock();
            index.take_in(&[(RULES.partition, leaving, NOW.0)]).unwrap();
        }
        let recent = open(&log, &index, RULES).unwrap();
        let (seen, _) = recent.seen(
            index.hash(RULES.partition).of(b"held"),
            None,
            NOW.0,
            RULES.window_ms,
        );
        let at_ms = match seen {
            Seen::Taken(taken) => Some(taken.at_ms),
            _ => None,
        };
        let case = format!("{created:?}, forgotten: {is_forgotten}, in the index: {is_in_index}");
        assert_eq!(at_ms, taken, "{case}");
    }
}

/// A follower does not look for message ids, so its checkpoint said that there were none.
#[test]
fn a_new_leader_knows_the_ids_that_it_copied() {
    const FOLLOWS: LeaderEpoch = LeaderEpoch(1);
    for restarts in [false, true] {
        let [leader, replica] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let units = log_with_ids(leader.path(), 3).read_for_replica(Offset(0), 1 << 20, true);
        let units = units.unwrap().to_bytes().unwrap();
        let open_replica = || {
            Log::open_replica(options(replica.path()), Offset(0))
                .unwrap()
                .0
        };
        let mut log = open_replica();
        log.begin_epoch(FOLLOWS, Role::Follower).unwrap();
        log.append_copied(units, &LogDescription::default(), FOLLOWS, NOW.0)
            .unwrap();
        if restarts {
            log.limit_commit(FOLLOWS, Offset(3));
            log.close(NOW.0).unwrap();
            drop(log);
            log = open_replica();
        }
        log.begin_epoch(LeaderEpoch(2), Role::Leader).unwrap();
        let index = stored_index(replica.path());
        let recent = open(&log, &index, RULES).unwrap();
        assert_eq!(recent.size(), 3, "after a restart: {restarts}");
    }
}

#[test]
fn the_saved_filter_is_read_before_many_ids_are_looked_up() {
    for (ids, reads) in [(10, false), (MANY_IDS + 1, true)] {
        let dir = tempfile::tempdir().unwrap();
        let (log, index) = (log_with_ids(dir.path(), ids), stored_index(dir.path()));
        let recent = open(&log, &index, RULES).unwrap();
        assert_eq!(recent.size(), ids);
        assert_eq!(index.stats().filter_is_whole, reads, "{ids} ids");
    }
}

/// The second record seems to be half a second within the window of the first.
#[test]
fn an_id_that_was_taken_again_at_the_end_of_its_window_counts_from_then() {
    let dir = tempfile::tempdir().unwrap();
    let (log, index) = (log_with_ids(dir.path(), 1), stored_index(dir.path()));
    let now = TimestampMs(NOW.0 + RULES.window_ms - 500);
    append_ids(&log, 1, now);
    let recent = open(
        &log,
        &index,
        Rules {
            now,
            earliest: now,
            ..RULES
        },
    )
    .unwrap();
    let id = index.hash(RULES.partition).of(b"id-0");
    let (seen, _) = recent.seen(id, None, now.0 + 1_000, RULES.window_ms);
    assert!(matches!(seen, Seen::Taken(taken) if taken.offset == Offset(1)));
}

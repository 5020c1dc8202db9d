//! Tests of truncation: a replica follows three leaders one after another, and each of them lacks the end of what the one before had appended.

use super::*;
use crate::{
    journal::Journal,
    log::{JournalOptions, LogDescription, ManualClock, ManualSyncer, Role, TruncateError},
};

/// The offsets at which the second and the third leader go on. At the same offset, a segment is created, removed, and created again.
const DIVERGENCES: [[i64; 2]; 3] = [[9, 14], [9, 9], [12, 9]];
/// What the leaders could commit.
const COMMITTED: i64 = 8;

/// The replica truncates closed segments, or the active one, which only the journal has made durable.
const SEGMENT_BYTES: [u32; 2] = [1500, 16_000];

fn config(segment_bytes: u32) -> LogConfig {
    LogConfig {
        segment_bytes,
        ..small_segments()
    }
}

/// What the replica of a test goes through.
#[derive(Clone, Copy, Debug, Default)]
struct Scenario {
    diverge_at: [i64; 2],
    segment_bytes: u32,
    checkpoints: bool,
}

fn unit(leader: i32, i: i32) -> Unit {
    let value = format!("{leader}.{i}-{}", "v".repeat(60));
    match i % 4 {
        0 => held(header(3, 7), &[&value, "b", "c"], &[0, 2], None),
        1 => idempotent(leader.into(), i / 4, &[&value]),
        _ => plain(7, &[&value]),
    }
}

/// Returns the logs of the three leaders. Each has all that is committed, and units of its own behind.
pub(super) fn leaders(diverge_at: [i64; 2]) -> [Arc<Log>; 3] {
    let mut before: Option<Arc<Log>> = None;
    [1, 2, 3].map(|number| {
        let log = try_open(&empty_disk(), small_segments()).unwrap().0;
        if let Some(before) = &before {
            let diverge_at = Offset(diverge_at[usize::try_from(number).unwrap() - 2]);
            while log.offsets().log_end < diverge_at {
                let read = before.read_for_replica(log.offsets().log_end, 1, true);
                let bytes = read.unwrap().to_bytes().unwrap();
                log.append_copied(bytes, &LogDescription::default(), LeaderEpoch(9), NOW_MS)
                    .unwrap();
            }
            assert_eq!(log.offsets().log_end, diverge_at);
        }
        for i in 0..14 {
            log.append(unit(number, i), LeaderEpoch(number), NOW_MS)
                .unwrap();
        }
        assert!(log.sync_round(0));
        before = Some(Arc::clone(&log));
        log
    })
}

/// A replica with a journal.
pub(super) struct Replica {
    syncer: ManualSyncer,
    pub(super) log: Arc<Log>,
}

impl Replica {
    pub(super) fn open(
        disk: &CrashDisk,
        segment_bytes: u32,
        high_watermark: i64,
    ) -> Result<Self, String> {
        let node_dir = Path::new("/data");
        let journal = Journal::open(disk, node_dir).map_err(|e| e.to_string())?.0;
        let journal = match journal {
            Some(journal) => journal,
            None => Journal::create(disk, node_dir, 64 << 10).map_err(|e| e.to_string())?,
        };
        let journal = JournalOptions {
            disk: Arc::new(disk.clone()),
            node_dir: node_dir.into(),
            journal: Some(journal),
            bytes_max: 128 << 10,
        };
        let syncer = ManualSyncer::new(ManualClock::default(), Some(journal));
        let options = LogOptions {
            syncer: syncer.syncer(),
            ..options(disk, config(segment_bytes))
        };
        let opened = Log::open_replica(options, Offset(high_watermark));
        let log = opened.map_err(|e| e.to_string())?.0;
        Ok(Self { syncer, log })
    }

    /// Removes the replica from the node, and creates it again.
    pub(super) fn return_to(&mut self, disk: &CrashDisk) {
        self.log.abandon();
        for folder in ["segments", "index", "meta"] {
            let folder = dir().join(folder);
            for (name, _) in disk.list(&folder).unwrap() {
                disk.remove_file(&folder.join(name)).unwrap();
            }
            disk.sync_dir(&folder).unwrap();
        }
        let options = LogOptions {
            syncer: self.syncer.syncer(),
            ..options(disk, config(16_000))
        };
        self.log = Log::open_replica(options, Offset(0)).unwrap().0;
    }

    /// Copies all units of the first leader, which commits them.
    pub(super) fn follow_until_committed(&mut self, leader: &Log) -> Result<(), String> {
        let epoch = LeaderEpoch(1);
        let begun = self.log.begin_epoch(epoch, Role::Follower);
        begun.map_err(|e| e.to_string())?;
        self.copy(leader, epoch, &mut Known::default())?;
        self.log.limit_commit(epoch, Offset(i64::MAX));
        if !self.log.sync() {
            return Err("the log is poisoned".into());
        }
        Ok(())
    }

    /// Copies units of a leader. Syncs after each third one, mostly by the journal.
    pub(super) fn copy(
        &mut self,
        from: &Log,
        epoch: LeaderEpoch,
        known: &mut Known,
    ) -> Result<(), String> {
        for i in 0.. {
            let at = self.log.offsets().log_end;
            let bytes = from.read_for_replica(at, 1, true).unwrap().to_bytes();
            let bytes = bytes.unwrap();
            if bytes.is_empty() {
                break;
            }
            let appended = self
                .log
                .append_copied(bytes, &LogDescription::default(), epoch, NOW_MS);
            appended.map_err(|e| e.to_string())?;
            if i % 3 == 2 {
                while self.syncer.write_journal() || self.syncer.sync_files() {}
                if let Some(why) = self.log.is_poisoned() {
                    return Err(why);
                }
            }
            known.synced = self.log.offsets().synced_end.0;
        }
        Ok(())
    }
}

/// What the log must have after a crash.
#[derive(Debug, Default)]
pub(super) struct Known {
    /// Number of the leader that the replica follows.
    leader: usize,
    /// The log was truncated to what this leader has.
    is_truncated: bool,
    pub(super) synced: i64,
    committed: i64,
}

fn follow_all(
    disk: &CrashDisk,
    leaders: &[Arc<Log>; 3],
    scenario: Scenario,
    known: &mut Known,
) -> Result<(), String> {
    let mut replica = Replica::open(disk, scenario.segment_bytes, 0)?;
    for (i, leader) in leaders.iter().enumerate() {
        let epoch = LeaderEpoch(i32::try_from(i).unwrap() + 1);
        replica
            .log
            .begin_epoch(epoch, Role::Follower)
            .map_err(|e| e.to_string())?;
        (known.leader, known.is_truncated) = (i, false);
        if i > 0 {
            let to = Offset(scenario.diverge_at[i - 1]);
            let truncated = replica.log.truncate(to, NOW_MS);
            let offsets = truncated.map_err(|e| e.to_string())?;
            assert_eq!(offsets.log_end, to);
            assert_eq!(offsets.high_watermark.0, known.committed);
            known.synced = to.0;
        }
        known.is_truncated = true;
        replica.copy(leader, epoch, known)?;
        replica.log.limit_commit(epoch, Offset(COMMITTED));
        known.committed = replica.log.offsets().high_watermark.0;
        if scenario.checkpoints {
            let written = replica.log.checkpoint(NOW_MS);
            written.map_err(|e| e.to_string())?;
        }
    }
    Ok(())
}

/// Checks a log after a crash: it has a part of a leader's log, and all that was synced.
fn check(what: &str, log: &Log, histories: &[Vec<Bytes>; 3], known: &Known) {
    let end = ends(log)[3];
    let (frames, mut at) = (raw_frames(log), known.leader);
    if !known.is_truncated && at > 0 && !histories[at].starts_with(&frames) {
        at -= 1;
    }
    assert!(histories[at].starts_with(&frames), "{what}: {known:?}");
    let least = if known.is_truncated {
        known.synced
    } else {
        known.committed
    };
    assert!(end >= least, "{what}: {end}, {known:?}");
}

/// Returns all frames, committed or not.
pub(super) fn raw_frames(log: &Log) -> Vec<Bytes> {
    let mut found = Vec::new();
    let mut at = log.first_kept();
    loop {
        let read = log.read_for_replica(at, 1 << 20, true).unwrap();
        if read.bytes == 0 {
            return found;
        }
        let frames = batches(read.to_bytes().unwrap());
        found.extend(frames.into_iter().map(|frame| frame.bytes));
        at = read.end;
    }
}

/// Stops at a change of the disk. Returns false if all was done before.
fn stops_at(
    n: u64,
    leaders: &[Arc<Log>; 3],
    histories: &[Vec<Bytes>; 3],
    scenario: Scenario,
) -> bool {
    let disk = empty_disk();
    let mut known = Known::default();
    disk.stop_after(n);
    let done = follow_all(&disk, leaders, scenario, &mut known);
    for seed in 0..6 {
        let left = match seed {
            0 => disk.kill(),
            _ => disk.crash((seed - 1) * (n + 1)),
        };
        let what = format!("{scenario:?}, stopped after {n}, {seed}, {done:?}");
        let again = Replica::open(&left, scenario.segment_bytes, known.committed);
        let mut again = again.unwrap_or_else(|why| panic!("{what}: {why}"));
        check(&what, &again.log, histories, &known);
        // It follows the last leader, and a start reads the same.
        let epoch = LeaderEpoch(4);
        again.log.begin_epoch(epoch, Role::Follower).unwrap();
        let frames = raw_frames(&again.log);
        let mut pairs = frames.iter().zip(&histories[2]);
        if let Some((other, _)) = pairs.find(|(own, leaders)| own != leaders) {
            let to = BatchHeader::parse(other).unwrap().base_offset;
            again.log.truncate(Offset(to), NOW_MS).unwrap();
        }
        let copied = again.copy(&leaders[2], epoch, &mut Known::default());
        copied.unwrap();
        assert!(again.log.sync());
        let last = Replica::open(&left.crash(seed), scenario.segment_bytes, 0).unwrap();
        assert_eq!(raw_frames(&last.log), histories[2], "{what}");
    }
    done.is_err()
}

/// Stops at each change of the disk. The journal has tails of segments that were truncated, removed, and created again.
#[test]
fn a_crash_at_any_change_leaves_a_part_of_a_leaders_log() {
    for diverge_at in DIVERGENCES {
        let leaders = leaders(diverge_at);
        let histories = leaders.each_ref().map(|log| raw_frames(log));
        let tries = SEGMENT_BYTES.map(|bytes| [(bytes, false), (bytes, true)]);
        for (segment_bytes, checkpoints) in tries.into_iter().flatten() {
            let scenario = Scenario {
                diverge_at,
                segment_bytes,
                checkpoints,
            };
            let changes = (0..).take_while(|n| stops_at(*n, &leaders, &histories, scenario));
            let changes = changes.count();
            assert!(changes > 90, "{changes} are too few to mean anything");
        }
    }
}

#[test]
fn what_is_committed_is_not_truncated() {
    let log = Log::open_replica(options(&empty_disk(), small_segments()), Offset(0))
        .unwrap()
        .0;
    log.begin_epoch(LeaderEpoch(1), Role::Leader).unwrap();
    for i in 0..9 {
        log.append(unit(1, i), LeaderEpoch(1), NOW_MS).unwrap();
    }
    assert!(log.sync_round(0));
    log.limit_commit(LeaderEpoch(1), Offset(5));
    let refused = log.truncate(Offset(9), NOW_MS);
    assert!(
        matches!(refused, Err(TruncateError::Refused(_))),
        "it leads"
    );
    log.begin_epoch(LeaderEpoch(2), Role::Follower).unwrap();
    let before = log.offsets();
    for to in [4, 99] {
        let refused = log.truncate(Offset(to), NOW_MS);
        assert!(matches!(refused, Err(TruncateError::OutOfRange { .. })));
        assert_eq!(log.offsets(), before);
    }
    assert_eq!(log.truncate(before.log_end, NOW_MS).unwrap(), before);
    // Offset 7 is in a unit that begins at 6.
    assert_eq!(log.truncate(Offset(7), NOW_MS).unwrap().log_end, Offset(6));
}

#[test]
fn what_a_truncation_removes_is_kept_for_a_week() {
    let ([leader, ..], disk) = (leaders(DIVERGENCES[0]), empty_disk());
    let mut replica = Replica::open(&disk, SEGMENT_BYTES[0], 0).unwrap();
    let epoch = LeaderEpoch(1);
    replica.log.begin_epoch(epoch, Role::Follower).unwrap();
    replica.copy(&leader, epoch, &mut Known::default()).unwrap();
    let kept = || -> Vec<Vec<u8>> {
        let meta = dir().join("meta");
        let names = disk.list(&meta).unwrap().into_iter().map(|(name, _)| name);
        let names = names.filter(|name| name.starts_with("truncated-"));
        names
            .map(|name| crate::disk::read_all(&disk, &meta.join(name)).unwrap())
            .collect()
    };
    let end = replica.log.truncate(Offset(3), NOW_MS).unwrap().log_end;
    let [bytes] = kept().try_into().unwrap();
    replica
        .log
        .append_copied(bytes.into(), &LogDescription::default(), epoch, NOW_MS)
        .unwrap();
    assert_eq!(
        (end, replica.log.offsets().log_end),
        (Offset(3), leader.offsets().log_end)
    );
    let day_ms = 24 * 60 * 60 * 1000;
    replica
        .log
        .remove_old_truncated(NOW_MS + 6 * day_ms)
        .unwrap();
    assert_eq!(kept().len(), 1);
    replica
        .log
        .remove_old_truncated(NOW_MS + 8 * day_ms)
        .unwrap();
    assert_eq!(kept().len(), 0);
}

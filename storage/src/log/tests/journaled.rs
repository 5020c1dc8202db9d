//! Tests of several logs whose tails the journal makes durable together.

use std::sync::{
    Weak,
    atomic::{AtomicU64, Ordering},
};

use proptest::prelude::*;

use super::{
    group_commit::{Hooked, until},
    *,
};
use crate::{
    disk::OpenMode,
    journal::{Journal, JournalError, JournalRecovery},
    log::{
        AppendError, CopiedBytes, Noted, Origin, Role, SEGMENT_HEADER_LEN,
        commit::{
            journal_writer::JournalWriter,
            journaling::{self, JournalOptions},
            syncer::Queue,
        },
    },
};

const LOGS: usize = 3;
const FILE_BYTES: u64 = 24 << 10;

fn node_dir() -> &'static Path {
    Path::new("/data")
}

fn dir_of(log: usize) -> PathBuf {
    PathBuf::from(format!("/data/t-{log}"))
}

fn topic(log: usize, incarnation: u128) -> TopicId {
    TopicId::from_u128(incarnation << 8 | log as u128)
}

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 4096,
        index_interval_bytes: 512,
        ..LogConfig::default()
    }
}

/// A node without threads. The test decides when a round is written and when the logs of a full journal file are synced.
struct Node {
    disk: CrashDisk,
    queue: Arc<Queue>,
    writer: JournalWriter,
    logs: Vec<Arc<Log>>,
}

impl Node {
    fn open(
        disk: &CrashDisk,
        incarnations: [u128; LOGS],
    ) -> Result<(Self, JournalRecovery), String> {
        let (journal, recovery) = Journal::open(disk, node_dir()).map_err(|e| e.to_string())?;
        let journal = match journal {
            Some(journal) => journal,
            None => Journal::create(disk, node_dir(), FILE_BYTES).map_err(|e| e.to_string())?,
        };
        let queue = Arc::new(Queue::default());
        let writer = JournalWriter::new(Arc::clone(&queue), journal, FILE_BYTES);
        let logs =
            (0..LOGS).map(|log| open_log(disk, log, incarnations[log]).map_err(|e| e.to_string()));
        let node = Self {
            disk: disk.clone(),
            queue,
            writer,
            logs: logs.collect::<Result<_, _>>()?,
        };
        Ok((node, recovery))
    }

    /// Writes a round of the journal, and syncs the logs that it left out.
    fn round(&mut self) -> Result<(), String> {
        let requests = self.logs.iter().map(|log| (Arc::downgrade(log), 0));
        let written = self.writer.round(requests.collect());
        let alone: Vec<_> = self.queue.waiting.lock().now.drain(..).collect();
        for log in alone.iter().filter_map(|(log, _)| Weak::upgrade(log)) {
            log.sync_round(0);
        }
        written.map_err(|e| e.to_string())
    }

    /// Syncs the logs of a full journal file, as the threads of the group commit do.
    fn sync_full_file(&self) {
        let full = self.queue.waiting.lock().journal.full_files.pop_front();
        if let Some(full) = full {
            journaling::sync_full_file(&self.queue, full);
        }
    }

    fn high_watermarks(&self) -> [i64; LOGS] {
        let mut high_watermarks = [0; LOGS];
        for (high_watermark, log) in high_watermarks.iter_mut().zip(&self.logs) {
            *high_watermark = ends(log)[2];
        }
        high_watermarks
    }
}

fn open_log(disk: &CrashDisk, log: usize, incarnation: u128) -> Result<Arc<Log>, OpenError> {
    let options = LogOptions {
        dir: dir_of(log),
        topic_id: topic(log, incarnation),
        ..options(disk, config())
    };
    Log::open(options).map(|(log, _)| log)
}

/// Returns the `i`th unit of a log.
fn unit(i: usize, size: usize) -> Unit {
    let value = format!("{i}-{}", "j".repeat(size));
    let timestamp = i64::try_from(i % 20).unwrap();
    match i % 5 {
        0 => held(header(3, timestamp), &[&value, "a", "b"], &[0, 2], None),
        1 => cancel(0),
        2 => fire(timestamp, &[&value]),
        _ => plain(timestamp, &[&value, "c"]),
    }
}

#[derive(Clone, Debug)]
enum Step {
    Append(usize, usize),
    Round,
    SyncFullFile,
    Sync(usize),
    Checkpoint(usize),
    /// The topic is deleted and created again.
    Again(usize),
    Close,
    Kill,
    PowerLoss(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (0..LOGS, 0..1200usize).prop_map(|(log, size)| Step::Append(log, size)),
        6 => Just(Step::Round),
        2 => Just(Step::SyncFullFile),
        1 => (0..LOGS).prop_map(Step::Sync),
        1 => (0..LOGS).prop_map(Step::Checkpoint),
        1 => (0..LOGS).prop_map(Step::Again),
        1 => Just(Step::Close),
        1 => Just(Step::Kill),
        2 => (0..1000u64).prop_map(Step::PowerLoss),
    ]
}

/// The units that were appended to each log: their ends and frames.
#[derive(Default)]
struct Model {
    units: [Vec<(i64, Vec<Bytes>)>; LOGS],
    incarnations: [u128; LOGS],
}

impl Model {
    fn end(&self, log: usize) -> i64 {
        self.units[log].last().map_or(0, |(end, _)| *end)
    }

    fn append(&mut self, node: &Node, log: usize, size: usize) -> Result<(), AppendFailed> {
        let unit = unit(self.units[log].len(), size);
        let appended = append_copying(&node.logs[log], unit.clone());
        let Ok(Appended::New { base_offset, .. }) = appended else {
            return Err(AppendFailed(format!("{appended:?}")));
        };
        let count = i64::from(unit.frames[0].header.last_offset_delta) + 1;
        let frames = stamped(&unit, base_offset.0);
        self.units[log].push((base_offset.0 + count, frames));
        Ok(())
    }

    /// Checks after a restart that each log has all acked units, complete ones only, and no others.
    fn check_reopened(&mut self, node: &Node, acked: [i64; LOGS]) {
        for (i, log) in node.logs.iter().enumerate() {
            let end = ends(log)[3];
            assert!(end >= acked[i], "log {i} ends at {end}, acked {}", acked[i]);
            self.units[i].retain(|(unit_end, _)| *unit_end <= end);
            assert_eq!(self.end(i), end, "log {i} has an incomplete unit");
            let frames: Vec<_> = self.units[i]
                .iter()
                .flat_map(|(_, frames)| frames.clone())
                .collect();
            assert!(all_frames(log) == frames, "log {i} has other bytes");
        }
    }
}

#[derive(Debug)]
struct AppendFailed(String);

/// Appends a unit. Notes the bytes of its last frame that the last committed frame has, too.
fn append_copying(log: &Log, unit: Unit) -> Result<Appended, AppendError> {
    let frame = unit.frames.last().unwrap();
    let copied: Vec<_> = same_in_last(log, &frame.body).into_iter().collect();
    let noted = Noted {
        copied: &copied,
        oldest: None,
    };
    log.append_produced(unit, noted, EPOCH, NOW_MS, Origin::CLIENT)
}

/// Finds a run of the letter `j`, of which all values consist, in the new body and in the last committed frame.
fn same_in_last(log: &Log, body: &[u8]) -> Option<CopiedBytes> {
    let run = |bytes: &[u8]| {
        let at = bytes.windows(8).position(|eight| eight == b"jjjjjjjj")?;
        let len = bytes[at..].iter().take_while(|byte| **byte == b'j').count();
        Some((at, len))
    };
    let last = log.frame_at(Offset(ends(log)[2] - 1)).ok()??;
    let earlier = last.read(0..last.body_len()).ok()?;
    let ((at, len), (from, most)) = (run(body)?, run(&earlier)?);
    Some(CopiedBytes {
        at,
        len: len.min(most),
        from: last.place_of(from),
    })
}

/// Removes the files of a partition, as if its topic were deleted.
fn remove_files(disk: &CrashDisk, log: usize) {
    for path in disk.files().into_keys() {
        if path.starts_with(dir_of(log)) {
            disk.remove_file(&path).unwrap();
            disk.sync_dir(path.parent().unwrap()).unwrap();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 384, ..ProptestConfig::default() })]

    /// Random appends, rounds, syncs, deleted topics, stops, kills and power losses, with a restart after each stop.
    #[test]
    fn logs_with_a_journal_have_the_appended_units(
        steps in proptest::collection::vec(step(), 1..80),
    ) {
        let mut model = Model::default();
        let mut node = Node::open(&empty_disk(), model.incarnations).unwrap().0;
        for step in steps {
            let acked = node.high_watermarks();
            match step {
                Step::Append(log, size) => {
                    model.append(&node, log, size).unwrap();
                    prop_assert_eq!(node.high_watermarks(), acked, "acked before it was durable");
                }
                Step::Round => {
                    node.round().unwrap();
                    for log in 0..LOGS {
                        prop_assert_eq!(node.high_watermarks()[log], model.end(log));
                    }
                }
                Step::SyncFullFile => node.sync_full_file(),
                Step::Sync(log) => prop_assert!(node.logs[log].sync_round(0)),
                Step::Checkpoint(log) => node.logs[log].checkpoint(NOW_MS).unwrap(),
                Step::Again(log) => {
                    node.logs[log].abandon();
                    remove_files(&node.disk, log);
                    model.incarnations[log] += 1;
                    model.units[log].clear();
                    node.logs[log] = open_log(&node.disk, log, model.incarnations[log]).unwrap();
                }
                Step::Close => {
                    for log in &node.logs {
                        log.close(NOW_MS).unwrap();
                    }
                    let appended: Vec<_> = (0..LOGS).map(|log| model.end(log)).collect();
                    let appended = <[i64; LOGS]>::try_from(appended).unwrap();
                    node = Node::open(&node.disk.clone(), model.incarnations).unwrap().0;
                    model.check_reopened(&node, appended);
                }
                Step::Kill => {
                    let appended: Vec<_> = (0..LOGS).map(|log| model.end(log)).collect();
                    let appended = <[i64; LOGS]>::try_from(appended).unwrap();
                    node = Node::open(&node.disk.kill(), model.incarnations).unwrap().0;
                    model.check_reopened(&node, appended);
                }
                Step::PowerLoss(seed) => {
                    let acked = node.high_watermarks();
                    node = Node::open(&node.disk.crash(seed), model.incarnations).unwrap().0;
                    model.check_reopened(&node, acked);
                }
            }
        }
    }
}

/// Runs fixed steps up to the first failure: rounds over several generations of the journal, with syncs of full files between them.
fn run_steps(disk: &CrashDisk, model: &mut Model, acked: &mut [i64; LOGS]) -> Result<(), String> {
    let mut node = Node::open(disk, model.incarnations)?.0;
    for i in 0..44 {
        for log in 0..LOGS {
            if i % (log + 1) == 0 {
                let appended = model.append(&node, log, i * 37 % 700);
                appended.map_err(|AppendFailed(why)| why)?;
            }
        }
        if i % 3 != 1 {
            let rounded = node.round();
            *acked = node.high_watermarks();
            rounded?;
        }
        if i % 8 == 7 {
            node.sync_full_file();
        }
        if i == 22 {
            let checkpointed = node.logs[1].checkpoint(NOW_MS);
            *acked = node.high_watermarks();
            checkpointed.map_err(|e| e.to_string())?;
        }
    }
    Ok(())
}

#[test]
fn a_power_loss_at_any_change_loses_nothing_that_the_journal_made_durable() {
    let mut all = 0;
    let mut n = 0;
    while n <= all {
        let disk = empty_disk();
        let before = disk.counters().changes;
        if n > 0 {
            disk.stop_after(n);
        }
        let (mut model, mut acked) = (Model::default(), [0; LOGS]);
        let done = run_steps(&disk, &mut model, &mut acked);
        if n == 0 {
            done.unwrap();
            all = disk.counters().changes - before;
            assert!(all > 150, "{all} changes are too few to mean anything");
        } else {
            done.unwrap_err();
        }
        for seed in [0, n * 10 + 1, n * 10 + 2] {
            let left = disk.crash(seed);
            let (node, _) = Node::open(&left, model.incarnations).unwrap();
            let mut model = Model {
                units: model.units.clone(),
                incarnations: model.incarnations,
            };
            model.check_reopened(&node, acked);
            // A start makes the bytes from the journal durable before it makes the rounds obsolete.
            let again = Node::open(&left.crash(0), model.incarnations).unwrap().0;
            model.check_reopened(&again, node.high_watermarks());
        }
        n += 1;
        if n == all {
            break;
        }
    }
}

/// The next start can use the files of an unfinished journal, but must make their names durable before it relies on them.
#[test]
fn a_node_killed_while_it_creates_the_journal_loses_nothing() {
    for stop in 0.. {
        let disk = empty_disk();
        disk.stop_after(stop);
        let made = Journal::create(&disk, node_dir(), FILE_BYTES);
        let mut model = Model::default();
        let mut node = Node::open(&disk.kill(), model.incarnations).unwrap().0;
        model.append(&node, 0, 10).unwrap();
        node.round().unwrap();
        let acked = node.high_watermarks();
        let node = Node::open(&node.disk.crash(0), model.incarnations)
            .unwrap()
            .0;
        model.check_reopened(&node, acked);
        if made.is_ok() {
            assert!(stop > 5, "{stop} changes: no journal was made");
            break;
        }
    }
}

/// The start itself is interrupted at each change of the disk.
#[test]
fn an_interrupted_recovery_from_the_journal_is_repeated() {
    let disk = empty_disk();
    let (mut model, mut acked) = (Model::default(), [0; LOGS]);
    run_steps(&disk, &mut model, &mut acked).unwrap();
    let left = disk.crash(7);
    for n in 0.. {
        let stopped = left.synced_copy();
        stopped.stop_after(n);
        let opened = Node::open(&stopped, model.incarnations);
        let node = Node::open(&stopped.crash(n), model.incarnations).unwrap().0;
        let mut model = Model {
            units: model.units.clone(),
            incarnations: model.incarnations,
        };
        model.check_reopened(&node, acked);
        if opened.is_ok() {
            assert!(n > 5, "{n} changes: nothing was recovered");
            break;
        }
    }
}

#[test]
fn a_journal_that_cannot_be_synced_is_left_to_the_next_start() {
    let mut model = Model::default();
    let mut node = Node::open(&empty_disk(), model.incarnations).unwrap().0;
    model.append(&node, 0, 10).unwrap();
    node.round().unwrap();
    let acked = node.high_watermarks();
    model.append(&node, 0, 10).unwrap();
    model.append(&node, 1, 10).unwrap();
    node.disk.fail_sync(1);
    node.round().unwrap_err();
    assert!(
        node.high_watermarks()[0] > acked[0],
        "synced by its own file"
    );
    let acked = node.high_watermarks();
    assert_eq!([acked[0], acked[1]], [model.end(0), model.end(1)]);
    let node = Node::open(&node.disk.crash(0), model.incarnations)
        .unwrap()
        .0;
    model.check_reopened(&node, acked);
}

/// The sync of a segment fails after the journal has its bytes, so they are not lost.
#[test]
fn a_log_that_cannot_be_synced_is_poisoned_and_complete_after_the_next_start() {
    let mut model = Model::default();
    let mut node = Node::open(&empty_disk(), model.incarnations).unwrap().0;
    while node.queue.waiting.lock().journal.full_files.is_empty() {
        model.append(&node, 0, 900).unwrap();
        node.round().unwrap();
    }
    let acked = node.high_watermarks();
    node.disk.fail_sync(1);
    node.sync_full_file();
    assert!(node.logs[0].is_poisoned().is_some());
    assert!(node.logs[1].is_poisoned().is_none());
    let (node, recovery) = Node::open(&node.disk.crash(0), model.incarnations).unwrap();
    assert!(recovery.written_bytes > 0);
    model.check_reopened(&node, acked);
}

fn journal_path() -> PathBuf {
    node_dir().join("journal/a.journal")
}

/// Returns a disk after a power loss. The journal has five rounds, and their bytes were not synced in the segments.
fn five_rounds() -> (CrashDisk, Model, [i64; LOGS]) {
    let mut model = Model::default();
    let mut node = Node::open(&empty_disk(), model.incarnations).unwrap().0;
    for _ in 0..5 {
        for log in 0..LOGS {
            model.append(&node, log, 50).unwrap();
        }
        node.round().unwrap();
    }
    let acked = node.high_watermarks();
    (node.disk.crash(0), model, acked)
}

#[test]
fn a_damaged_round_is_refused_unless_it_is_the_last() {
    let (disk, model, acked) = five_rounds();
    let bytes = disk.bytes(&journal_path()).unwrap();
    for round in 0..5 {
        let mut flipped = bytes.clone();
        flipped[4096 * (1 + round) + 60] ^= 1;
        let damaged = disk.synced_copy();
        damaged.set_bytes(&journal_path(), &flipped).unwrap();
        let before = damaged.files();
        let opened = Node::open(&damaged, model.incarnations);
        if round < 4 {
            let why = opened.err().unwrap();
            let expected = format!("round {round} at {} is damaged", 4096 * (1 + round));
            assert!(why.contains(&expected), "{why}");
            let journal = |files: &std::collections::BTreeMap<PathBuf, Vec<u8>>| {
                files.get(&journal_path()).cloned()
            };
            assert_eq!(
                journal(&damaged.files()),
                journal(&before),
                "it was changed"
            );
        } else {
            // A damaged last round looks like one that was never acked.
            let node = opened.unwrap().0;
            assert!(node.high_watermarks()[0] < acked[0]);
            assert!(node.high_watermarks()[0] > 0);
        }
    }
}

/// The journal cannot restore bytes of a segment that were synced in the segment itself.
#[test]
fn a_segment_that_ends_before_the_journal_goes_on_is_refused() {
    let mut model = Model::default();
    let mut node = Node::open(&empty_disk(), model.incarnations).unwrap().0;
    model.append(&node, 1, 10).unwrap();
    assert!(node.logs[1].sync_round(0));
    let path = dir_of(1).join("segments/00000000000000000000.log");
    let synced = node.disk.bytes(&path).unwrap().len();
    model.append(&node, 1, 10).unwrap();
    node.round().unwrap();
    let (acked, written) = (node.high_watermarks(), node.disk.bytes(&path).unwrap());
    let disk = node.disk.crash(0);
    let whole = disk.bytes(&path).unwrap();
    model.check_reopened(
        &Node::open(&disk.synced_copy(), model.incarnations)
            .unwrap()
            .0,
        acked,
    );
    let cut = disk.synced_copy();
    cut.set_bytes(&path, &whole[..64]).unwrap();
    let why = Node::open(&cut, model.incarnations).err().unwrap();
    assert!(why.contains("t-1/meta/unreplayed.bytes"), "{why}");
    assert_eq!(cut.bytes(&path).unwrap(), &whole[..64]);
    // The journal is obsolete now. After a power loss, the log still stays closed, and its folder has the batch.
    let cut = cut.crash(0);
    assert_eq!(Node::open(&cut, model.incarnations).err(), Some(why));
    let kept = cut.bytes(&dir_of(1).join("meta/unreplayed.bytes"));
    assert_eq!(kept.unwrap(), &written[synced..]);
}

/// A topic is deleted and created again while the journal has bytes of the first one, and the node stops while it creates the folder.
#[test]
fn the_journal_of_a_deleted_log_is_not_written_to_a_new_one() {
    let (left, model, acked) = five_rounds();
    for n in 0.. {
        let disk = left.synced_copy();
        remove_files(&disk, 1);
        disk.stop_after(n);
        let incarnations = [
            model.incarnations[0],
            model.incarnations[1] + 1,
            model.incarnations[2],
        ];
        let made = open_log(&disk, 1, incarnations[1]);
        for disk in [disk.kill(), disk.crash(n)] {
            let node = Node::open(&disk, incarnations).unwrap().0;
            assert_eq!(ends(&node.logs[1]), [0; 4], "change {n}");
            assert_eq!(node.high_watermarks(), [acked[0], 0, acked[2]]);
        }
        if made.is_ok() {
            assert!(n > 3, "{n} changes: nothing was made");
            break;
        }
    }
}

/// A segment without its header is damage if its log was opened before, unless an earlier segment is of another topic.
#[test]
fn a_segment_without_a_header_is_refused_where_its_log_was() {
    let (disk, model, acked) = five_rounds();
    let path = dir_of(1).join("segments/00000000000000000000.log");
    let owner = dir_of(1).join("meta/partition.json");
    disk.open(&owner, OpenMode::Create).unwrap();
    let whole = disk.bytes(&path).unwrap();
    for header in [&[][..], &whole[..20], &[0; SEGMENT_HEADER_LEN]] {
        let cut = disk.synced_copy();
        cut.set_bytes(&path, header).unwrap();
        cut.open(&owner, OpenMode::Create).unwrap();
        let why = Node::open(&cut, model.incarnations).err().unwrap();
        assert!(why.contains("t-1/meta/unreplayed.bytes"), "{why}");
        for other in [0, 2] {
            let log = open_log(&cut, other, model.incarnations[other]).unwrap();
            assert_eq!(ends(&log)[2], acked[other]);
        }
        assert_eq!(cut.bytes(&path).unwrap(), header);
    }
}

#[test]
fn a_journal_that_is_turned_off_is_removed_after_recovery() {
    let (disk, mut model, acked) = five_rounds();
    let (journal, recovery) = Journal::open(&disk, node_dir()).unwrap();
    assert!(recovery.written_bytes > 0);
    journal.unwrap().remove(&disk).unwrap();
    assert!(!disk.exists(&journal_path()));
    model.check_reopened(
        &Node::open(&disk.crash(0), model.incarnations).unwrap().0,
        acked,
    );
}

#[test]
fn a_journal_of_an_unknown_version_is_refused() {
    let (disk, ..) = five_rounds();
    let mut bytes = disk.bytes(&journal_path()).unwrap();
    bytes[11] = 9;
    disk.set_bytes(&journal_path(), &bytes).unwrap();
    let refused = Journal::open(&disk, node_dir()).unwrap_err();
    assert!(matches!(refused, JournalError::Unreadable { .. }));
    assert!(refused.to_string().contains("version 9"), "{refused}");
}

/// Opens logs with a journal that has a thread, and appends until the journal is created.
fn with_threads(disk: &CrashDisk, of_logs: &Arc<dyn Disk>) -> (Syncer, Vec<Arc<Log>>) {
    let written = Arc::new(AtomicU64::new(0));
    let journal_bytes = Arc::clone(&written);
    let syncer = Syncer::start(SyncerOptions {
        threads: 2,
        on_sync: Some(Arc::new(move |synced| {
            journal_bytes.fetch_add(synced.journal_bytes, Ordering::SeqCst);
        })),
        filesystem: None,
        journal: Some(JournalOptions {
            disk: Arc::new(disk.clone()),
            node_dir: node_dir().to_path_buf(),
            journal: None,
            bytes_max: 8 << 20,
        }),
        runtime: None,
    })
    .unwrap();
    let open = |log: usize| {
        let options = LogOptions {
            dir: dir_of(log),
            topic_id: topic(log, 0),
            disk: Arc::clone(of_logs),
            syncer: syncer.clone(),
            ..options(disk, LogConfig::default())
        };
        Log::open(options).unwrap().0
    };
    let logs: Vec<_> = (0..8).map(open).collect();
    let committed = || logs.iter().all(|log| ends(log)[2] == ends(log)[3]);
    until("a journal", || {
        append(&logs[0], plain(1, &["a"]));
        until("a sync", committed);
        written.load(Ordering::SeqCst) > 0
    });
    (syncer, logs)
}

/// A journal with threads is created after some syncs, takes the tails of all logs, and is empty after a clean stop.
#[test]
fn tails_need_no_sync_of_their_segments() {
    let disk = empty_disk();
    let segment_syncs = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&segment_syncs);
    let hooked = Arc::new(Hooked {
        disk: disk.clone(),
        before_sync: Arc::new(move |path: &Path| {
            if path.extension().is_some_and(|e| e == "log") {
                count.fetch_add(1, Ordering::SeqCst);
            }
            Ok(())
        }),
    });
    let (syncer, logs) = with_threads(&disk, &(Arc::clone(&hooked) as _));
    let committed = || logs.iter().all(|log| ends(log)[2] == ends(log)[3]);
    let before = segment_syncs.load(Ordering::SeqCst);
    for i in 0..200 {
        append(&logs[i % 8], plain(1, &["b"]));
        if i % 20 == 0 {
            until("a round", committed);
        }
    }
    until("the last round", committed);
    assert_eq!(segment_syncs.load(Ordering::SeqCst), before);
    let after = disk.crash(0);
    let (_, recovery) = Journal::open(&after, node_dir()).unwrap();
    assert!(recovery.written_bytes > 0, "only the journal had it");
    // The journal also takes batches of a usual size. Larger ones are synced in the log's own file.
    for (size, syncs) in [(64 << 10, 0), (140 << 10, 1)] {
        append(&logs[3], plain(1, &[&"c".repeat(size)]));
        until("it is durable", committed);
        assert_eq!(segment_syncs.load(Ordering::SeqCst), before + syncs);
    }
    let ended: Vec<_> = logs.iter().map(|log| ends(log)[3]).collect();
    for log in &logs {
        log.close(NOW_MS).unwrap();
    }
    syncer.close_journal();
    let after = disk.crash(0);
    let (_, recovery) = Journal::open(&after, node_dir()).unwrap();
    assert_eq!(recovery, JournalRecovery::default());
    for (log, end) in ended.into_iter().enumerate() {
        let options = LogOptions {
            dir: dir_of(log),
            topic_id: topic(log, 0),
            ..options(&after, LogConfig::default())
        };
        assert_eq!(ends(&Log::open(options).unwrap().0)[3], end);
    }
}

#[test]
fn the_journal_refers_to_bytes_that_the_segment_already_has() {
    let disk = empty_disk();
    let mut model = Model::default();
    let mut node = Node::open(&disk, model.incarnations).unwrap().0;
    for _ in 0..5 {
        model.append(&node, 0, 500).unwrap();
        node.round().unwrap();
    }
    let journal = &disk.files()[Path::new("/data/journal/a.journal")];
    let runs = journal.split(|byte| *byte != b'j');
    // A checksum can have this byte, too.
    let written: usize = runs.map(|run| run.len() / 100 * 100).sum();
    // A HOLD, a CANCEL, then three batches, of which two repeat bytes of the batch before them.
    assert_eq!(written, 1000, "of 2000");
    let acked = node.high_watermarks();
    let (node, recovery) = Node::open(&disk.crash(0), model.incarnations).unwrap();
    assert!(recovery.written_bytes > 2000, "{recovery:?}");
    model.check_reopened(&node, acked);
}

/// The disk is full when the node first tries to create the journal.
#[test]
fn a_journal_that_could_not_be_created_is_created_later() {
    let (disk, of_journal) = (empty_disk(), empty_disk());
    of_journal.fill_after(Some(0));
    let syncer = Syncer::start(SyncerOptions {
        journal: Some(JournalOptions {
            disk: Arc::new(of_journal.clone()),
            node_dir: node_dir().to_path_buf(),
            journal: None,
            bytes_max: 64 << 10,
        }),
        ..SyncerOptions::default()
    });
    let options = LogOptions {
        syncer: syncer.unwrap(),
        ..options(&disk, LogConfig::default())
    };
    let (log, _) = Log::open(options).unwrap();
    let append_until = |what: &str, holds: &dyn Fn() -> bool| {
        until(what, || {
            append(&log, plain(1, &["a"]));
            until("a sync", || ends(&log)[2] == ends(&log)[3]);
            holds()
        });
    };
    let before = of_journal.counters().changes;
    append_until("a try", &|| of_journal.counters().changes > before);
    of_journal.fill_after(None);
    append_until("a journal", &|| {
        let files = of_journal.files();
        files
            .keys()
            .filter(|path| path.extension().is_some_and(|e| e == "journal"))
            .count()
            == 2
    });
}

/// The window of a message id begins at the mark, if the timestamp of its record is wrong.
#[test]
fn the_append_times_of_message_ids_survive_a_power_loss() {
    let disk = empty_disk();
    let (mut node, _) = Node::open(&disk, [0; LOGS]).unwrap();
    let [leader, follower, punctual] = [0, 1, 2].map(|log| Arc::clone(&node.logs[log]));
    follower.begin_epoch(EPOCH, Role::Follower).unwrap();
    for log in &node.logs {
        log.has_message_ids();
    }
    let times = [NOW_MS, NOW_MS + 5_000, NOW_MS + 10_000];
    for (offset, now_ms) in (0..).map(Offset).zip(times) {
        leader.append(plain(0, &["a"]), EPOCH, now_ms).unwrap();
        let units = leader.read_for_replica(offset, 1 << 20, true).unwrap();
        let described = leader.describe(offset, offset.plus(1));
        follower
            .append_copied(units.to_bytes().unwrap(), &described, EPOCH, now_ms)
            .unwrap();
        punctual
            .append(plain(now_ms, &["a"]), EPOCH, now_ms)
            .unwrap();
        assert!(punctual.begin_journal_round().unwrap().can_be_journaled());
        node.round().unwrap();
        assert!(leader.begin_journal_round().unwrap().can_be_journaled());
    }
    for seed in 0..20 {
        let (node, _) = Node::open(&disk.crash(seed), [0; LOGS]).unwrap();
        for log in &node.logs[..2] {
            let marks = log.append_times(Offset(0), Offset(3));
            let kept: Vec<i64> = marks.iter().map(|mark| mark.ms).collect();
            assert_eq!(kept, times, "seed {seed}");
        }
    }
}

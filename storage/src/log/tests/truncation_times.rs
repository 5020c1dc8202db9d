//! Measures truncations above the high watermark, on a real disk: `cargo test --release -p storage -- --ignored --nocapture time_of_truncations`.

use std::time::Duration;

use tempfile::TempDir;

use super::*;
use crate::{
    disk::RealDisk,
    log::{JournalOptions, Role, commit::clock::now},
};

/// The logs of a node with a journal.
struct Node {
    folder: TempDir,
    syncer: Syncer,
}

impl Node {
    fn start() -> Self {
        let folder = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let journal = JournalOptions {
            disk: Arc::new(RealDisk),
            node_dir: folder.path().into(),
            journal: None,
            bytes_max: 64 << 20,
        };
        let syncer = Syncer::start(SyncerOptions {
            threads: 4,
            journal: Some(journal),
            ..SyncerOptions::default()
        });
        Self {
            folder,
            syncer: syncer.unwrap(),
        }
    }

    /// Returns a log that followed after it had led. Of its `records` records of 1 KB, 150 are committed, and 101 are in the checkpoint.
    fn log(&self, number: usize, records: i64) -> Arc<Log> {
        let options = LogOptions {
            dir: self.folder.path().join(format!("t-{number}")),
            partition: i32::try_from(number).unwrap(),
            disk: Arc::new(RealDisk),
            syncer: self.syncer.clone(),
            ..options(&CrashDisk::new(), LogConfig::default())
        };
        let log = Log::open_replica(options, Offset(0)).unwrap().0;
        let epoch = LeaderEpoch(1);
        log.begin_epoch(epoch, Role::Leader).unwrap();
        let value = "v".repeat(1000);
        for i in 0..records {
            log.append(plain(7, &[&value]), epoch, NOW_MS).unwrap();
            if i == 100 {
                log.limit_commit(epoch, Offset(101));
                log.checkpoint(NOW_MS).unwrap();
            }
        }
        log.limit_commit(epoch, Offset(150));
        while log.offsets().synced_end < Offset(records) {
            std::thread::park_timeout(Duration::from_millis(1));
        }
        log.begin_epoch(LeaderEpoch(2), Role::Follower).unwrap();
        log
    }
}

/// Truncates the last 30 records.
fn truncate(log: &Log) -> Duration {
    let started = now();
    let to = log.offsets().log_end.plus(-30);
    log.truncate(to, NOW_MS).unwrap();
    started.elapsed()
}

#[test]
#[ignore = "prints times, and needs a real disk"]
#[expect(clippy::print_stderr, reason = "prints times")]
fn time_of_truncations() {
    let node = Node::start();
    let logs: Vec<_> = (0..320).map(|number| node.log(number, 200)).collect();
    let (alone, others) = logs.split_at(20);
    let mut times: Vec<_> = alone.iter().map(|log| truncate(log)).collect();
    times.sort_unstable();
    eprintln!("one log: median {:?}, longest {:?}", times[10], times[19]);
    for threads in [1, 8, 32] {
        // The others were truncated before, and append again.
        for log in others {
            let epoch = log.offsets().epoch;
            let next = LeaderEpoch(epoch.0 + 1);
            log.begin_epoch(next, Role::Leader).unwrap();
            for _ in 0..50 {
                let unit = plain(7, &[&"v".repeat(1000)]);
                log.append(unit, next, NOW_MS).unwrap();
            }
            log.begin_epoch(LeaderEpoch(next.0 + 1), Role::Follower)
                .unwrap();
        }
        let started = now();
        std::thread::scope(|scope| {
            for part in others.chunks(others.len().div_ceil(threads)) {
                scope.spawn(move || part.iter().for_each(|log| _ = truncate(log)));
            }
        });
        eprintln!("300 logs, {threads} threads: {:?}", started.elapsed());
    }
    for megabytes in [8, 64] {
        let log = node.log(1_000 + usize::try_from(megabytes).unwrap(), megabytes << 10);
        let took = truncate(&log);
        eprintln!("one log with {megabytes} MB since its checkpoint: {took:?}");
    }
}

//! Runs a node with three logs and a journal step by step, as a simulation does: the same seed gives the same bytes on the disk, the same offsets
//! and the same faults.

use std::time::Duration;

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    compaction::{RULES, TestHooks},
    *,
};
use crate::{
    journal::Journal,
    log::{JournalOptions, ManualClock, ManualSyncer},
};

const LOGS: usize = 3;
const STEPS: usize = 400;

struct Node {
    disk: CrashDisk,
    clock: ManualClock,
    syncer: ManualSyncer,
    logs: Vec<Arc<Log>>,
}

impl Node {
    fn open(disk: CrashDisk, clock: ManualClock) -> Self {
        let (journal, _) = Journal::open(&disk, Path::new("/data")).unwrap();
        let journal = JournalOptions {
            disk: Arc::new(disk.clone()),
            node_dir: "/data".into(),
            journal,
            bytes_max: 48 << 10,
        };
        let syncer = ManualSyncer::new(clock.clone(), Some(journal));
        let open = |log: usize| {
            let options = LogOptions {
                dir: format!("/data/t-{log}").into(),
                partition: i32::try_from(log).unwrap(),
                syncer: syncer.syncer(),
                ..options(&disk, config(log))
            };
            Log::open(options).unwrap().0
        };
        Self {
            logs: (0..LOGS).map(open).collect(),
            disk,
            clock,
            syncer,
        }
    }

    /// Returns the offsets of all logs.
    fn offsets(&self) -> Vec<[i64; 4]> {
        self.logs.iter().map(|log| ends(log)).collect()
    }

    /// Returns a checksum of all files.
    fn checksum(&self) -> u32 {
        let mut checksum = 0;
        for (path, bytes) in self.disk.files() {
            checksum = crc32c::crc32c_append(checksum, path.as_os_str().as_encoded_bytes());
            checksum = crc32c::crc32c_append(checksum, &bytes);
        }
        checksum
    }

    /// Restarts after a fault. Committed units of logs that are synced before each ack must be there.
    fn restart(&mut self, left: CrashDisk) {
        let before = self.offsets();
        *self = Self::open(left, self.clock.clone());
        for (log, (before, after)) in before.iter().zip(self.offsets()).enumerate() {
            let is_synced = config(log).flush_policy == FlushPolicy::Ack;
            assert!(!is_synced || after[3] >= before[2], "log {log} lost units");
        }
    }

    fn step(&mut self, random: &mut StdRng) -> String {
        let log = Arc::clone(&self.logs[random.random_range(0..LOGS)]);
        match random.random_range(0..100) {
            0..50 => {
                let value = "v".repeat(random.random_range(1..400));
                let unit = match random.random_range(0..3) {
                    0 => plain(7, &[&value]),
                    1 => held(header(2, 7), &[&value, "b"], &[0], None),
                    _ => {
                        let id = random.random_range(0..20);
                        let known = log.producers();
                        let known = known.iter().find(|producer| producer.id == id);
                        idempotent(id, known.map_or(0, |p| p.last_sequence + 1), &[&value])
                    }
                };
                format!("{:?}", log.append(unit, EPOCH, NOW_MS))
            }
            50..70 => format!("files {}", self.syncer.sync_files()),
            70..85 => format!("journal {}", self.syncer.write_journal()),
            85..92 => {
                let next = self.syncer.next_in();
                self.clock.advance(next.unwrap_or_default());
                format!("{next:?}")
            }
            92..94 => format!("{:?}", log.checkpoint(NOW_MS).is_ok()),
            94..96 => {
                let hooks = TestHooks::default();
                format!("{:?}", log.compact(&RULES, NOW_MS, &hooks))
            }
            96 => {
                self.disk.stop_after(random.random_range(0..9));
                "the process stops".into()
            }
            97 => {
                self.restart(self.disk.kill());
                "killed".into()
            }
            98 => {
                for log in &self.logs {
                    let _ = log.close(NOW_MS).is_ok();
                }
                self.syncer.close_journal();
                self.restart(self.disk.kill());
                "closed".into()
            }
            _ => {
                self.restart(self.disk.crash(random.random()));
                "power loss".into()
            }
        }
    }
}

fn config(log: usize) -> LogConfig {
    LogConfig {
        flush_policy: match log {
            0 | 1 => FlushPolicy::Ack,
            _ => FlushPolicy::Interval(Duration::from_millis(70)),
        },
        ..small_segments()
    }
}

/// Returns what each step did, and the state after it.
fn trace(seed: u64) -> Vec<String> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut node = Node::open(empty_disk(), ManualClock::default());
    let mut step = |number| {
        let did = node.step(&mut random);
        let checksum = (number % 8 == 0).then(|| node.checksum());
        let changes = node.disk.counters().changes;
        let offsets = node.offsets();
        format!("{number}: {did}, {offsets:?}, {changes} changes, {checksum:?}")
    };
    (0..STEPS).map(&mut step).collect()
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in 0..6 {
        let (first, second) = (trace(seed), trace(seed));
        for (first, second) in first.iter().zip(&second) {
            assert_eq!(first, second, "seed {seed}");
        }
    }
    let steps = trace(1);
    for done in [
        "files true",
        "journal true",
        "Compacted",
        "power loss",
        "closed",
    ] {
        assert!(steps.iter().any(|step| step.contains(done)), "{done}");
    }
}

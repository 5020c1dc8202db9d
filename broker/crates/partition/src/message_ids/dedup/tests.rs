//! Checks that a start, which reads the log, finds the same message ids as the partition that appended them.

use proptest::prelude::*;
use storage::control::MarkerKind::{Abort, Commit};
use telemetry::Metrics;
use tempfile::TempDir;

use super::*;
use crate::{
    held::key_index::KeyIndex,
    message_ids,
    testing::{HOUR, T0, World, new_disk, open_held},
};

const WINDOW_MS: i64 = 6 * HOUR;
/// Message ids are `0` to `7`.
const IDS: u8 = 8;

#[derive(Clone, Debug)]
enum Step {
    /// Produces a batch with those of these message ids that are free, in the transaction of a producer or in none. All of its records are held, or
    /// none is.
    Produce(Vec<u8>, Option<usize>, bool),
    /// Ends the transaction of a producer: true commits it.
    EndTransaction(usize, bool),
    Forget(u8),
    /// Writes the ids in memory to the index.
    Flush,
    /// Open transactions are aborted, and so many hours pass.
    Pass(i64),
}

fn step() -> impl Strategy<Value = Step> {
    let ids = proptest::collection::vec(0..IDS, 1..4);
    let producer = proptest::option::of(0..2usize);
    prop_oneof![
        6 => (ids, producer, any::<bool>()).prop_map(|(ids, producer, held)| Step::Produce(ids, producer, held)),
        2 => (0..2usize, any::<bool>()).prop_map(|(producer, commits)| Step::EndTransaction(producer, commits)),
        2 => (0..IDS).prop_map(Step::Forget),
        1 => Just(Step::Flush),
        2 => (1..4i64).prop_map(Step::Pass),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn a_start_finds_the_message_ids_that_the_partition_knows(steps in proptest::collection::vec(step(), 1..40)) {
        let disk = new_disk();
        let window = WINDOW_MS.to_string();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let _entered = runtime.enter();
        let world = World::open(disk, T0, &[("chronos.dedup.window.ms", window.as_str())]).unwrap();
        let partition = &world.partition;
        let dir = TempDir::new().unwrap();
        let keys = Arc::new(KeyIndex::open(dir.path().join("keys")).unwrap());
        let ids: Vec<Bytes> = (0..IDS).map(|id| id.to_string().into()).collect();
        // A producer and the next sequence of its transaction. Each transaction has a new producer.
        let mut producers = [(0, 0), (1, 0)];
        let known = || {
            let hash = partition.id_hash().unwrap();
            let hashes: Vec<_> = ids.iter().map(|id| hash.of(id)).collect();
            partition.seen_ids(&hashes, world.now()).unwrap()
        };
        for step in steps {
            let now = world.now();
            match step {
                Step::Produce(mut ids, producer, is_held) => {
                    ids.sort_unstable();
                    ids.dedup();
                    let known = known();
                    ids.retain(|id| known[usize::from(*id)] == Seen::Never);
                    if ids.is_empty() {
                        continue;
                    }
                    let record = |id: &u8| {
                        let mut headers = vec![("chronos-message-id", id.to_string())];
                        if is_held {
                            headers.push(("chronos-deliver-at", (now.0 + 1_000 * HOUR).to_string()));
                        }
                        (headers, "v")
                    };
                    let records: Vec<_> = ids.iter().map(record).collect();
                    let produced = if let Some(producer) = producer {
                        let (producer, sequence) = &mut producers[producer];
                        let first = *sequence;
                        *sequence += i32::try_from(records.len()).unwrap();
                        world.produce_in_transaction(*producer, first, &records)
                    } else {
                        world.produce(&records)
                    };
                    produced.unwrap();
                }
                Step::EndTransaction(producer, commits) => {
                    let producer = &mut producers[producer];
                    world.end(producer.0, if commits { Commit } else { Abort });
                    *producer = (producer.0 + 2, 0);
                }
                Step::Forget(id) => {
                    partition.forget_ids(&[id.to_string().into()], &Bytes::new(), false, now).unwrap();
                }
                Step::Flush => prop_assert_eq!(flush(&partition.dedup.index, &[partition]), Flushed::All),
                Step::Pass(hours) => {
                    for producer in &mut producers {
                        world.end(producer.0, Abort);
                        *producer = (producer.0 + 2, 0);
                    }
                    world.clock.set(TimestampMs(now.0 + hours * HOUR));
                }
            }
            let now = world.now();
            let key = partition.key;
            let disk = world.disk.kill();
            let held = open_held(&disk, key.topic, now.0, &partition.config(), Arc::clone(&keys)).unwrap();
            let metrics = Arc::new(Metrics::new().unwrap());
            let index = MessageIdIndex::open(dir.path(), Arc::clone(&world.clock) as _, metrics).unwrap();
            let rules = message_ids::Rules {
                partition: key,
                window_ms: WINDOW_MS,
                now,
earliest: now,
            };
            let index = Arc::new(index);
            let recent = message_ids::open(held.log(), &index, rules).unwrap();
            let hash = index.hash(key);
            let seen = |id: &Bytes| recent.seen(hash.of(id), None, now.0, WINDOW_MS).0;
            prop_assert_eq!(known(), ids.iter().map(seen).collect::<Vec<_>>());
        }
    }
}

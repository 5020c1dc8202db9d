//! Keeps state in the partitions of an internal topic. Each partition has a shard of the state. [`group`] and [`transaction`] are the two kinds of shards.
//!
//! Handlers decide under the lock of the shard: they return records, and a reply that is sent when the records are committed
//! ([`Coordinator::write`]). Appended records are replayed into the state at once; at a start, the whole partition is replayed. Shards have
//! deadlines in a timing wheel, and one task wakes each shard at its first one.
//!
//! The records are those of Apache Kafka, byte for byte, so that Kafka's tools can read them. Source: Apache Kafka, `CoordinatorRuntime`.

mod batch;
mod error;
mod first_load;
mod follow;
pub mod group;
mod load;
pub mod re2;
mod removals;
mod runtime;
mod shard;
#[cfg(test)]
pub(crate) mod testing;
pub mod transaction;

use bytes::Bytes;
use common::units::{NodeId, PartitionKey};
pub use error::CoordinatorError;
use metadata::Image;
pub use runtime::{Coordinator, CoordinatorOptions};
pub use shard::{Decided, IsGone, Now, Shard};

/// A record of an internal topic. Without a value it removes its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Option<Bytes>,
}

/// Work for more items than this could delay other clients noticeably.
const LARGE: usize = 1_000;

/// Runs `work`, which handles so many items. For many items, the thread's other tasks move to another thread: this one may be the thread
/// that polls all sockets.
pub fn run_for_each<T>(items: usize, work: impl FnOnce() -> T) -> T {
    if items > LARGE {
        common::blocking::run_in_place(work)
    } else {
        work()
    }
}

/// Returns the partition of an internal topic that stores a key. Kafka uses Java's hash of the name.
pub fn partition_of(key: &str, partitions: i32) -> i32 {
    let units = key.encode_utf16();
    let hash = units.fold(0i32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    });
    // The smallest number has no positive counterpart: Kafka's `Utils.abs` returns 0 for it.
    hash.checked_abs().unwrap_or(0) % partitions.max(1)
}

/// Returns the id of the node that coordinates the group or transactional id `key`. `topic` has the state of all of them.
pub fn node_of(image: &Image, topic: &str, key: &str) -> Option<NodeId> {
    let topic = image.topics.get(topic)?;
    let index = partition_of(key, i32::try_from(topic.partitions.len()).ok()?);
    image.leader_of(PartitionKey {
        topic: topic.id,
        index,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares with the results of Java's `hashCode`.
    #[test]
    fn a_key_is_where_kafka_puts_it() {
        assert_eq!(partition_of("", 50), 0);
        assert_eq!(partition_of("a", 50), 97 % 50);
        let many = i32::MAX;
        assert_eq!(partition_of("test-group", many), 627_841_412);
        assert_eq!(partition_of("größe", many), 98_762_257);
        // The hash of this name is the smallest 32-bit number.
        assert_eq!(partition_of("polygenelubricants", 50), 0);
    }
}

//! Decides how partitions are replicated. The state machines here take events and return decisions: they do no I/O, read no clock and draw no random numbers.
//!
//! | file | decides |
//! |---|---|
//! | [`partition`] | what the metadata says about a partition, and whether it takes writes |
//! | [`isr_change`], [`election`], [`registration`], [`fencing`] | the controller's part: ISR, leaders, restarted and lost nodes |
//! | [`comparison`], [`repair`] | which log leads after restarts, and how a damaged one is replaced |
//! | [`lacking_ids`] | which replicas must copy message ids |
//! | [`in_sync`] | the leader's part: which replicas are in sync, and so how far its log may commit |
//! | [`fetch`], [`follower`], [`epochs`] | a fetch between replicas, and where two logs diverge |
//! | [`push`] | how long the leader answers one fetch again and again |
//! | [`takeover`], [`clocks`] | when a held record may be delivered |
//! | [`waits`] | when a request is answered |
//!
//! The node runs each of these rules. With the feature `simulator`, the module `simulator` runs them in whole clusters, from a seed.

pub mod clocks;
pub mod comparison;
pub mod election;
pub mod epochs;
pub mod fencing;
pub mod fetch;
pub mod follower;
pub mod in_sync;
pub mod isr_change;
pub mod lacking_ids;
pub mod log;
pub mod mutant;
pub mod partition;
pub mod push;
pub mod registration;
pub mod repair;
#[cfg(feature = "simulator")]
pub mod simulator;
pub mod takeover;
pub mod waits;

/// A position in a partition's log.
pub type Offset = i64;
/// Counts the leaders of a partition. (Leader epoch, offset) identifies one record for ever.
pub type LeaderEpoch = i32;
/// Counts the changes of a partition in the metadata.
pub type PartitionEpoch = i32;
/// Identifies one start of a node.
pub type BrokerEpoch = i64;
/// Milliseconds, of a wall clock or of a monotonic one.
pub type Millis = i64;

//! Coordinates consumer groups: how members share the partitions of topics, and which offsets they have committed.
//!
//! ```text
//! api/join_group.rs … ──> Groups (finds the shard; `__consumer_offsets` is created on first use) ──> coordinator::Coordinator
//!                                                                                            └─> GroupShard
//!                                                                                                 ├─ classic/  members, generations
//!                                                                                                 ├─ consumer/ members, epochs (KIP-848)
//!                                                                                                 ├─ share/    members of share groups (KIP-932)
//!                                                                                                 └─ offsets   committed offsets
//! ```
//! A [`GroupShard`] decides, and keeps the state. It does not wait, read a clock or use a log. Members that wait for others, in a join or a
//! sync, get their response through a one-shot channel. Records are those of Apache Kafka (`record.rs`). Source: Apache Kafka,
//! `GroupMetadataManager`, `ClassicGroup`, `OffsetMetadataManager`.

mod by_partition;
mod classic;
mod consumer;
mod deadline;
mod member_log;
mod offsets;
mod rebalances;
mod record;
mod service;
mod shard;
mod share;
mod subscriber;
mod supported_protocols;
#[cfg(test)]
mod tests;
mod transactional_offsets;

pub use classic::{Identity, JoinRequest, Leaving, SyncRequest};
pub use consumer::read_assignment;
pub use consumer::{
    ConsumerHeartbeatRequest, ConsumerHeartbeatResponse, Images, Refused, validate,
};
pub use offsets::{Commit, Committed};
pub use service::Groups;
pub use shard::{DueTimes, GroupShard, LatestDueTime, Listed, Position};
pub use share::{
    GROUP_ID_MAX, STREAM_MEMBER_PREFIX, SUBSCRIPTION_BYTES_MAX, ShareHeartbeat, is_share_member_id,
};
pub use subscriber::Subscriber;

//! Copies the logs of partitions between the nodes of a cluster.
//!
//! ```text
//! leader    append ──▶ open fetch responds ──▶ … ──▶ ack ──▶ high watermark ──▶ producer gets its response
//!             │                │                      ▲
//!             └─ sync          ▼                      │
//! follower                   append ──────────────▶ sync
//! ```
//! The crate `replication` has the rules. [`ReplicaManager`] begins and ends the roles of this node when the metadata changes: [`leading`] knows how far the other
//! replicas of a partition are, and limits what its log commits; [`open_fetch`] sends them new units; [`following`] copies the leader's log. [`draining`] finishes the appends of a
//! leader before a planned change. [`throttle`] limits the rate of replicas that are not in sync. [`lacking_ids`] marks a replica that misses
//! removed records, and [`id_copy`] brings it their message ids.

mod draining;
mod encoding;
mod following;
mod id_copy;
mod lacking_ids;
mod leading;
mod manager;
mod messages;
mod open_fetch;
mod response_size;
mod throttle;

pub(crate) use encoding::Encoding;
pub use manager::ReplicaManager;
pub use messages::{LeaderEpochOf, ReplicaBehind};
pub use open_fetch::WINDOW_PUSHES_MAX;
pub use response_size::{CATCH_UP_BYTES_MAX, FETCH_BYTES, PUSH_WINDOW_BYTES};

//! Implements transactions: the producer of each transactional id, the partitions that take part in its transaction,
//! and how it ends.
//!
//! [`state`] decides on each request, [`shard`] stores the result in `__transaction_state`, and [`service`] connects
//! the Kafka APIs with both and writes the markers:
//!
//! ```text
//! EndTxn -> Prepare on the disk -> markers in all partitions, on the disk -> Complete on the disk -> response
//! ```
//! After a start, the markers of all prepared transactions are written again. The effect of a transaction on a partition is in
//! `storage::log`, on held records in [`partition`], and on committed offsets in [`crate::group`]. Source: Apache Kafka,
//! `TransactionCoordinator`; KIP-98, KIP-360, KIP-890.

mod calls;
mod end_waiters;
mod ending;
pub mod markers;
mod record;
mod service;
mod shard;
mod state;
#[cfg(test)]
mod tests;

pub use calls::TransactionCall;
pub use service::{TransactionContext, Transactions, producer_id_error};
pub use shard::{Ending, Listed, TransactionShard};
pub use state::{Partitions, STATES, State, Transaction};

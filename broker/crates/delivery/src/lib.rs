//! Gives each record of a topic to one member of a share group (KIP-932), until it is accepted or given up. See `docs/using/delivery.md` and ADRs 18 to 20, 27 and 28.
//!
//! ```text
//! ShareFetch, ShareAcknowledge ──> Session ──> SharePartition, on the leader of the partition
//! gRPC Subscribe ──> subscription/ ───────────^ ├─ window/   decides who has which record
//!                                               ├─ reader    finds the records in the log, and key_reader their keys
//!                                               ├─ dead_letters/ ──> leader of the dead-letter topic, on any node
//!                                               └─ writer ──> StateStore ──> shard of the group in `__share_group_state`, on any node
//! ```
//! Locks are only in memory. An acknowledgement is answered when its effect is committed. The members of a group are in `coordinators`.

mod acknowledgement;
mod census;
mod context;
mod control;
mod dead_letters;
mod given_up;
mod group_starts;
mod key_reader;
mod known_starts;
mod lag;
mod partitions;
mod protections;
mod queries;
mod reader;
mod recent_batches;
mod redrive;
mod sessions;
mod share_partition;
mod state;
mod subscription;
mod unconfirmed;
mod window;
mod writer;

pub use acknowledgement::Ack;
pub use context::{DeliveryContext, Host};
pub use dead_letters::{DEAD_LETTER_OWNER, check_dead_letter_topic};
pub use given_up::{GivenUp, GivenUpCounts};
pub use known_starts::KnownStarts;
pub use lag::PartitionLag;
pub use partitions::SharePartitions;
pub use redrive::{Redrive, RedriveRecord};
pub use sessions::{Session, Sessions};
pub use share_partition::{Acquired, Fetched, PendingCommit, RESPONSE_BYTES_MAX};
pub use state::{LetterPosition, LetterSet, ParkedSummary, StateChange, StateStore};
pub use subscription::{Answer, Ended, InFlight, Locked, Subscriber, Subscription};
pub use unconfirmed::Unconfirmed;
pub use window::{Budget, Holder, OnlyRecord, RecordState, RedriveOutcome, Unfinished};

//! Keeps the cluster metadata (topics, partitions, brokers, settings) as a Raft state machine.
//!
//! ```text
//! handlers ── propose(Command) ──> handle ──> openraft ──> log_store ──> log_writer: entry synced, hard state synced ── agreed
//!                                                │
//!                                                └──> state_machine ── Image::apply (pure) ──> Image ── watch ──> all
//! ```
//! The metadata of each moment is one immutable [`Image`]. Only [`image::Image::apply`] creates the next one, from the commands of the
//! log, in order. The log and its snapshots are in the key-value store (`kv/`), the hard state of Raft is in `raft/`. Only this folder
//! uses openraft. With one voter, a command is agreed as soon as it is durable. With several nodes, [`network`] connects their logs, any node
//! takes commands ([`proposing`]), and [`membership`] decides which nodes vote.

mod access;
mod cluster_change;
mod command;
mod error;
mod forward_job;
mod forward_options;
mod handle;
mod hard_state;
mod image;
mod internal_topics;
mod log_store;
mod log_writer;
mod membership;
mod network;
mod partition_state;
mod proposing;
mod quorum;
mod raft_types;
mod replay_job;
mod shared_settings;
mod state_machine;
#[cfg(test)]
mod tests;

pub use access::{Access, AccessCommand, NewUser};
pub use cluster_change::Endpoints;
pub use cluster_change::{Broker, ClusterChange, Member, PartitionChange};
pub use command::{Command, Outcome};
pub use error::MetadataError;
pub use forward_job::{ForwardCommand, ForwardJob, ForwardOptions, ForwardProgress};
pub use forward_options::InvalidOption;
pub(crate) use handle::random_uuid;
pub use handle::{MemberOptions, Metadata, MetadataOptions};
pub(crate) use image::alter;
pub use image::{Image, Topic};
pub use internal_topics::{CONSUMER_OFFSETS, TRANSACTION_STATE, is_internal};
pub use membership::Members;
pub use partition_state::PartitionState;
pub use quorum::{Quorum, QuorumReplica};
pub use raft_types::RaftNode;
pub use replay_job::{JobCommand, JobDeliver, JobProgress, JobSpan, JobSpec, JobState, ReplayJob};
pub use shared_settings::SharedSettings;

//! Keeps the cluster metadata (topics, partitions, brokers, settings) as a Raft state machine.
//!
//! ```text
//! handlers ── propose(Command) ──> handle ──> openraft ──> log_store ──> log_writer: entry synced, hard state synced ── agreed
//!                                                │
//!                                                └──> state_machine ── Image::apply (pure) ──> Image ── watch ──> all
//! ```
//! The metadata of each moment is one immutable [`Image`]. Only [`image::Image::apply`] creates the next one, from the commands of the
//! log, in order. The log and its snapshots are in the key-value store (`kv/`), the hard state of Raft is in `raft/`. Only this crate
//! uses openraft. With one voter, a command is agreed as soon as it is durable. With several nodes, [`raft::network`] connects their logs, any node
//! takes commands ([`proposing`]), and [`membership`] decides which nodes vote.

mod access;
mod awaited_inboxes;
mod backup_state;
mod bridge_job;
mod cluster_change;
mod command;
mod elections;
mod error;
mod handle;
mod header_version;
mod image;
mod internal_topics;
mod key_placement;
pub mod leader_epochs;
mod membership;
mod outcome;
mod producer_ids;
mod proposing;
mod pull_state;
mod quorum;
mod raft;
mod replay_job;
mod report;
mod shared_settings;
#[cfg(test)]
mod tests;
mod topic_partitioners;

pub use access::{Access, AccessCommand, NewUser};
pub use awaited_inboxes::AwaitedInbox;
pub use backup_state::{BackupCommand, BackupState, KnownGeneration};
pub use bridge_job::{
    BridgeCommand, BridgeJob, BridgeProgress, JobAction, JobRequest, JobSummary, RequestOutcome,
};
pub use cluster_change::Endpoints;
pub use cluster_change::{Broker, ClusterChange, Member, PartitionChange, REPLICAS};
pub use command::Command;
pub use error::{MetadataError, NO_MAJORITY};
pub use handle::random_uuid;
pub use handle::{MemberOptions, Metadata, MetadataOptions};
pub use header_version::HeaderVersion;
pub use image::alter;
pub use image::{Image, Topic};
pub use internal_topics::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE, is_internal};
pub use key_placement::{KEY_PLACEMENT_LEVEL, KeyPlacement, PlacementChange, Seal};
pub use membership::Members;
pub use outcome::Outcome;
pub use producer_ids::ProducerIds;
pub use pull_state::PullState;
pub use quorum::{Quorum, QuorumReplica};
pub use raft::{stopped::StoppedMetadata, types::RaftNode};
pub use replay_job::{JobCommand, JobDeliver, JobProgress, JobSpan, JobSpec, JobState, ReplayJob};
pub use replication::partition::{PartitionState, Reassignment};
pub use report::REPORT_TIMEOUT;
pub use shared_settings::SharedSettings;

//! A cluster of several nodes: how it is formed, which nodes are alive, and who leads its partitions.
//!
//! ```text
//! start ──▶ join ── forms a cluster, or joins one ──▶ metadata (Raft) ──▶ registered ──▶ partitions open ──▶ ready
//!                                                          ▲
//! liveness ── heartbeats ──▶ controller ── ClusterChange ──┘
//! ```
//! [`member`] has the state of this node, [`tasks`] runs it, and [`hand_over`] ends it. [`join`] finds the other nodes through the seeds.
//! The [`controller`] is the node that leads the metadata log. It applies the rules of the crate `replication` to the metadata.
//! [`liveness`] decides from the answers to heartbeats whether this node may serve clients. [`replicas`] copies the logs.
//! [`placement`] decides which nodes get the replicas of new partitions. [`upgrade`] decides whether the level of the cluster can rise.
//! For operators, [`layout`] plans how replicas move within the [`space`] of disks, [`stop_check`] finds what the stop of a node would interrupt, and [`operator`] asks the controller.

mod client_address;
mod client_requests;
mod clock;
mod control;
mod controller;
mod hand_over;
mod join;
pub mod layout;
mod liveness;
mod log_reports;
mod member;
mod node_calls;
mod operator;
pub mod placement;
mod readiness;
pub mod replicas;
pub mod single_clock;
pub mod single_node;
pub mod space;
pub mod stop_check;
mod tasks;
pub mod upgrade;

pub use client_address::ClientAddress;
pub use client_requests::Election;
pub use clock::ClusterClock;
pub use controller::candidates::ComparisonNeeded;
pub use controller::decisions::PartitionId;
pub use join::address::validate;
pub use join::member_file::is_member;
pub use join::recovery::{Recovery, SurvivingPartitions};
pub use join::unjoined_nodes::UnjoinedNode;
pub use join::waiting::WaitReason;
pub use liveness::heartbeats::measure_clocks;
pub use liveness::{Excluded, NotServing};
pub use liveness::{impairment::Impairment, link_report::LinkReport};
pub use member::ClusterMember;
pub use replicas::ReplicaBehind;
pub use replication::clocks::Verdict as ClockVerdict;

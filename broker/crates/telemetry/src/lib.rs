//! Logs and metrics.

mod backup_metrics;
mod compaction_metrics;
mod dedup_metrics;
mod forward_metrics;
mod group_census;
mod group_metrics;
mod logs;
mod metrics;
mod node_metrics;
mod panics;
mod process;
mod rates;
mod recent_lines;
mod register;
mod repeats;
mod replica_metrics;
mod rpc_metrics;
mod schedule_metrics;
mod security_metrics;
mod share_metrics;

pub use backup_metrics::BackupMetrics;
pub use dedup_metrics::{Checks, DedupMetrics, IndexStats};
pub use forward_metrics::{ForwardFacts, ForwardJobFacts};
pub use group_census::{Census, VisibleEnds};
pub use group_metrics::GroupMetrics;
pub use logs::{LEVELS, Loggers};
pub use metrics::{LogFacts, Metrics, TopicMetrics};
pub use node_metrics::NodeFacts;
pub use process::Usage;
pub use rates::Rates;
pub use register::Described;
pub use repeats::{AUDIT, first_few};
pub use rpc_metrics::RpcMetrics;
pub use security_metrics::SecurityMetrics;
pub use share_metrics::ShareMetrics;

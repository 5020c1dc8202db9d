//! The mechanisms and names that several crates need, so that each exists once. This crate uses no other crate of the workspace.

pub mod applied;
pub mod blocking;
pub mod effect;
pub mod header_aliases;
pub mod header_values;
pub mod headers;
pub mod key_use;
mod memory;
pub mod parallel;
pub mod partitioner;
pub mod process_limits;
mod rate_limit;
pub mod record_defaults;
mod retry;
pub mod tasks;
pub mod topic_patterns;
pub mod units;
pub mod work_queue;

pub use self::{
    memory::{MemoryBudget, Reservation},
    rate_limit::RateLimit,
    retry::Retry,
};

/// Returns whether the name of a topic, a job or a setting may have this character.
pub fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-')
}

/// Returns the topic for the records of a pull job that the node refuses.
pub fn pull_dead_letter_topic(job: &str) -> String {
    format!("dlq.pull.{job}")
}

//! Reads records again, for clients and for jobs: [`replay`] reads ranges of topics, and [`bridge`] manages the workers of forward jobs and pull jobs.

pub mod bridge;
pub mod page_token;
pub mod replay;

/// How long a node that stops waits for the progress of a job to be saved. In a cluster it gets no metadata any more, so it may never learn the result.
const LAST_SAVE_MAX: std::time::Duration = std::time::Duration::from_secs(1);

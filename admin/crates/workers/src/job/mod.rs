//! The parts that the workers of all jobs share. A worker is a function that runs on a thread of its own, with a [`Control`].
//!
//! `report.rs` tells the node each second how far the worker is (`status.rs`), and learns its topics, pauses and requests
//! (`assignment.rs`). `request.rs` and `scan.rs` are for seeks and redrives.
//! `client_settings.rs` and `events.rs` are for its clients of the other cluster.

pub(crate) mod assignment;
pub(crate) mod client_settings;
pub(crate) mod events;
pub(crate) mod outage;
pub(crate) mod progress;
mod report;
pub(crate) mod request;
pub(crate) mod scan;
pub(crate) mod status;
pub(crate) mod stop;

use std::sync::Arc;

use tokio::sync::watch;

pub use self::{
    assignment::Assignment,
    client_settings::ClientSettings,
    report::{End, Reporter},
    status::Status,
    stop::Stop,
};

/// Connects a worker's thread with the tasks around it.
#[derive(Clone, Debug)]
pub struct Control {
    /// Tells the worker to end.
    pub stop: Arc<Stop>,
    /// Has how far the worker is.
    pub status: Arc<Status>,
    /// Has what the worker forwards.
    pub assignment: watch::Receiver<Assignment>,
}

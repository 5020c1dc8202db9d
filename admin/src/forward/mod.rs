//! The worker `chronosctl forward run`: it writes the delivered records of a node to another Kafka cluster, the target.
//!
//! `session.rs` is the loop that reads, writes and commits. It asks the pure files: `routing.rs` (where a record goes), `partitions.rs` (which
//! offsets are done), `refused.rs` (when a refused record is tried again), `batch.rs` (when a transaction ends). `worker.rs` starts a new session when the outcome of a transaction is unknown.
//! `source.rs` reads the node. `target.rs` writes records together with the progress, so that both are committed or neither. `progress.rs` defines
//! how the progress is stored, in a topic of the target or in a file.
//!
//! The node can have the options of a job. Then `report.rs` tells it each second how far the worker is (`status.rs`), and learns which topics to
//! forward (`assignment.rs`).

mod assignment;
mod batch;
mod client_settings;
mod dead_letter;
mod events;
mod failure;
mod outage;
mod partitions;
mod progress;
mod progress_file;
mod progress_topic;
mod refused;
mod report;
mod routing;
mod session;
mod source;
mod status;
mod stop;
mod target;
mod worker;

pub use assignment::Assignment;
pub use client_settings::ClientSettings;
pub use progress::Job;
pub use report::{End, Reporter};
pub use routing::{Routing, check_names};
pub use status::Status;
pub use stop::Stop;
pub use worker::{Control, Guarantee, Settings, run};

//! The worker `chronosctl forward run`: it writes the delivered records of a node to another Kafka cluster, the target.
//!
//! `session.rs` is the loop that reads, writes and commits. It asks the pure files: `routing.rs` (where a record goes), `partitions.rs` (which
//! offsets are done), `continuation.rs` (where a log continues), `refused.rs` (when a refused record is tried again), `batch.rs` (when a transaction ends). `worker.rs` starts a new session when the outcome of a transaction is unknown.
//! `source.rs` reads the node. `target.rs` writes records together with the progress, so that both are committed or neither. `progress.rs` defines
//! how the progress is stored, in a topic of the target or in a file. `seek.rs` and `redrive.rs` do the requests of operators, and `ledger.rs`
//! has their outcomes and the numbers of dead letters.

mod batch;
mod cause;
mod continuation;
mod dead_letter;
mod failure;
mod ledger;
mod partitions;
mod progress;
mod progress_file;
mod progress_topic;
mod redrive;
mod refused;
mod routing;
mod seek;
mod session;
mod source;
mod target;
mod timestamps;
mod worker;

pub use progress::Job;
pub use routing::{Routing, check_names};
pub use worker::{Guarantee, Settings, run};

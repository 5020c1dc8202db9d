//! The worker `chronosctl pull run`: it produces the records of another Kafka cluster's topic, the inbox, in this cluster (ADR 33).
//!
//! `inbox.rs` is the source, and `topic.rs` the sink. `start.rs` joins them with the stored `state.rs`, `session.rs` watches them, and
//! `transfer.rs` moves the records through a `queue.rs`. These files are pure: `cursor.rs` (where a partition continues), `record.rs` (what a record becomes)
//! and `dead_letter.rs`. `seek.rs` and `redrive.rs` do the requests of operators. `warnings.rs` checks the other cluster.
//! `read_times.rs` tells the node which records may be delivered. After any failure, a new session begins with the stored state. Message ids make its repeats duplicates.

mod cursor;
mod dead_letter;
mod inbox;
mod queue;
mod read_times;
mod record;
mod redrive;
mod seek;
mod session;
mod start;
mod state;
mod topic;
mod transfer;
mod warnings;

use std::time::Duration;

use proto::admin::v1 as pb;

pub use self::start::Settings;
use self::{
    session::{Session, Worker},
    start::OtherCluster,
};
use crate::job::Control;

/// The pause after a failure.
const PAUSE: Duration = Duration::from_millis(500);

/// Pulls records until a stop is requested. Blocks its thread.
pub async fn run(settings: &Settings, control: &Control) {
    let mut worker = Worker::new(control);
    while !control.stop.is_requested() {
        if let Err(error) = Box::pin(run_session(settings, &mut worker)).await {
            worker.set_problem(Some(format!("{error:#}")));
            if error.is::<OtherCluster>() {
                // The job has started, and waits for its operator.
                control.status.set_pull(pb::PullStatus::default());
            }
            control.status.set_pull_lag(worker.lag());
            control.stop.wait(PAUSE);
        }
    }
}

async fn run_session(settings: &Settings, worker: &mut Worker<'_>) -> anyhow::Result<()> {
    let mut session = Session::open(settings, worker.control).await?;
    let ended = transfer::run(&mut session, worker).await;
    // If this fails, the next session repeats the last records, and reports a cause that lasts.
    let _ = session.save(false).await;
    ended
}

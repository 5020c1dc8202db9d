//! Runs tasks that block on the disk.

use tonic::Status;

use super::errors::stopping;

/// Runs a task that blocks on the disk on a thread of tokio's blocking pool.
pub(super) async fn run_blocking<T: Send + 'static>(
    task: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let done = tokio::task::spawn_blocking(task).await;
    done.map_err(|_cancelled| stopping())
}

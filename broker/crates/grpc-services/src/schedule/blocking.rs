//! Runs work on held records that blocks on the disk.

use partition::held::HeldError;
use tonic::Status;

use crate::{errors::held_status, run_blocking};

/// Runs a task on a thread that may block, and converts its error.
pub(super) async fn blocking<T: Send + 'static>(
    task: impl FnOnce() -> Result<T, HeldError> + Send + 'static,
) -> Result<T, Status> {
    let done = run_blocking(task).await?;
    done.map_err(|error| held_status(&error))
}

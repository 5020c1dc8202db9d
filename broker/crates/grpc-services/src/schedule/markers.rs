//! Waits for the markers of transactions, so that a call has their held records and commands.

use std::sync::Arc;

use data_plane::{Broker, markers::MARKERS_TIMEOUT};
use partition::{Partition, held::HeldError};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::errors::unavailable;

/// Waits until the partitions have the markers of all transactions that were committed before this call.
pub(super) async fn wait(broker: &Broker, partitions: &[Arc<Partition>]) -> Result<(), Status> {
    let partitions: Vec<_> = partitions.iter().map(Arc::as_ref).collect();
    let waited = data_plane::markers::wait(broker, &partitions).await;
    waited.map_err(|why| {
        unavailable(
            "TRANSACTION_UNDECIDED",
            format!("the result could lack the effects of a transaction ({why}); try again, or see chronosctl cluster health"),
        )
    })
}

/// Repeats a change of a held record until no open transaction has a command for it. Fails if one still has after a while.
pub(super) async fn when_decided<T, F: Future<Output = Result<Result<T, HeldError>, Status>>>(
    partition: &Partition,
    change: impl Fn() -> F,
) -> Result<Result<T, HeldError>, Status> {
    let deadline = Instant::now() + MARKERS_TIMEOUT;
    loop {
        let decided = partition.decided();
        let result = change().await?;
        if !matches!(result, Err(HeldError::KeyUndecided))
            || timeout_at(deadline, decided).await.is_err()
        {
            return Ok(result);
        }
    }
}

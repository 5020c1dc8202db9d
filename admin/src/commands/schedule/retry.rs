//! Repeats a call while a partition gets its next leader.

use std::time::Duration;

use admin_client::grpc;
use tokio::time::{Instant, sleep};
use tonic::{Code, Response, Status};

const RETRY_FOR: Duration = Duration::from_secs(20);
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Returns the response of a call that is safe to repeat.
pub(super) async fn retried<T, F>(mut call: impl FnMut() -> F) -> anyhow::Result<T>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let mut failed_at = None;
    loop {
        match call().await {
            Err(status)
                if status.code() == Code::Unavailable
                    && failed_at.get_or_insert_with(Instant::now).elapsed() < RETRY_FOR =>
            {
                sleep(RETRY_AFTER).await;
            }
            done => return Ok(done.map_err(grpc::to_error)?.into_inner()),
        }
    }
}

/// Calls a method of a client with [`retried`].
macro_rules! call_retried {
    ($client:expr, $method:ident, $request:expr) => {
        $crate::commands::schedule::retry::retried(|| {
            let (mut client, request) = ($client.clone(), $request.clone());
            async move { client.$method(request).await }
        })
    };
}

pub(super) use call_retried;

//! Runs the command for one record, and answers the delivery.

use std::{
    collections::HashMap, future::pending, os::unix::process::ExitStatusExt, process::ExitStatus,
    sync::Arc, time::Duration,
};

use anyhow::{Context, ensure};
use common::Retry;
use futures::FutureExt;
use proto::admin::v1 as pb;
use rustix::process::Signal;
use tokio::{
    sync::{Mutex, Notify, oneshot},
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};
use tonic::Status;

use super::{
    RETRY_AFTER, SAME_SIGNAL_WITHIN, State, Worker,
    process::{Running, is_output_closed},
    warnings,
};
use crate::grpc;

/// `EX_DATAERR` of sysexits.h: the input is wrong.
const REJECT: i32 = 65;
const LOST_LOCK: &str = "ended, because the lock is lost";

/// How a command has ended.
#[derive(Clone, Default)]
struct Outcome {
    /// Its exit code, if it has ended by itself.
    code: Option<i32>,
    cause: String,
    last_errors: String,
}

/// The signals of a try.
struct Try {
    lost: Arc<Notify>,
    ended: oneshot::Receiver<()>,
}

/// The latest try of each running record, by partition and offset.
#[derive(Default)]
pub(super) struct Tries(Mutex<HashMap<(i32, i64), Try>>);

impl Tries {
    /// Ends the earlier try of a record, and waits for its command. The new delivery proves that it has lost its lock.
    async fn replace(&self, delivery: &pb::Delivery, new: Try) {
        let mut all = self.0.lock().await;
        all.retain(|_, known| Arc::strong_count(&known.lost) > 1);
        let earlier = all.insert((delivery.partition, delivery.offset), new);
        drop(all);
        if let Some(earlier) = earlier {
            earlier.lost.notify_one();
            let _dropped = earlier.ended.await;
        }
    }
}

/// One try of a record.
pub(super) struct Job {
    pub(super) worker: Arc<Worker>,
    pub(super) delivery: pb::Delivery,
}

impl Job {
    /// Runs the command when a slot is free. Fails, and stops the worker, if the command would fail for all records.
    pub(super) async fn run(self) -> anyhow::Result<()> {
        let lost = Arc::new(Notify::new());
        let extend = async {
            sleep_until(self.extend().await).await;
            lost.notify_one();
            pending().await
        };
        let ended = tokio::select! {
            ended = self.execute(&lost) => ended,
            never = extend => never,
        };
        let Outcome {
            code,
            cause,
            last_errors,
        } = ended.as_ref().map_or_else(
            |why| Outcome {
                cause: format!("{why:#}"),
                ..Outcome::default()
            },
            Outcome::clone,
        );
        match code {
            Some(0) => {}
            Some(REJECT) => self.warn("the command has rejected the record"),
            _ => self.warn(&format!(
                "try {} has failed: {cause}",
                self.delivery.delivery_count
            )),
        }
        let reason = if last_errors.is_empty() {
            cause
        } else {
            format!("{cause}: {last_errors}")
        };
        if ended.is_err() {
            self.worker.stop();
        }
        self.worker
            .state
            .subscribe()
            .wait_for(|state| *state != State::Stopping)
            .await?;
        let mut retry = Retry::every(RETRY_AFTER).within(self.lock_duration());
        while let Err(status) = self.answer(code, reason.clone()).await {
            if !grpc::is_lost(&status) || !retry.pause().await {
                self.warn(&format!(
                    "the record may come again: {}",
                    grpc::to_error(status)
                ));
                break;
            }
        }
        ended.map(drop)
    }

    /// Runs the command until it ends, its time is over, or its lock is `lost`.
    async fn execute(&self, lost: &Arc<Notify>) -> anyhow::Result<Outcome> {
        let (_running, ended) = oneshot::channel();
        if self.worker.args.end_on_lost_lock {
            self.worker
                .tries
                .replace(
                    &self.delivery,
                    Try {
                        lost: Arc::clone(lost),
                        ended,
                    },
                )
                .await;
        }
        let _slot = self.worker.slots.acquire().await?;
        if lost.notified().now_or_never().is_some() {
            return Ok(Outcome {
                cause: LOST_LOCK.into(),
                ..Outcome::default()
            });
        }
        let (mut running, limit) = (
            self.start()?,
            self.worker.args.timeout.unwrap_or(Duration::MAX),
        );
        if running.left_out > 0 {
            self.warn(&format!("{} of its key and headers are not passed: a variable cannot have a zero byte, and the key or all headers not more than 64 KiB", running.left_out));
        }
        let (code, cause) = tokio::select! {
            biased;
            status = self.wait(&mut running) => status.map(|status| (status.code(), status.to_string()))?,
            () = sleep(limit) => (None, format!("timed out after {limit:?}")),
            () = lost.notified(), if self.worker.args.end_on_lost_lock => (None, LOST_LOCK.into()),
        };
        running.end().await?;
        ensure!(
            matches!(code, Some(0 | REJECT)) || !is_output_closed(),
            "the output of the command is closed"
        );
        Ok(Outcome {
            code,
            cause,
            last_errors: running.last_errors().await,
        })
    }

    fn start(&self) -> anyhow::Result<Running> {
        Running::start(&self.worker.args, &self.delivery)
            .context("cannot run the command or its interpreter")
    }

    /// Waits for the command. A signal for the worker's process group also ends a command that has not left the group yet; that one starts again.
    async fn wait(&self, running: &mut Running) -> anyhow::Result<ExitStatus> {
        let (started, status) = (Instant::now(), running.child.wait().await?);
        let signal = status.signal().and_then(Signal::from_named_raw);
        if matches!(signal, Some(Signal::INT | Signal::TERM | Signal::HUP))
            && started.elapsed() < SAME_SIGNAL_WITHIN
        {
            let mut state = self.worker.state.subscribe();
            let stops = state.wait_for(|state| *state == State::Stopping).map(drop);
            if timeout(SAME_SIGNAL_WITHIN, stops).await.is_ok() {
                *running = self.start()?;
                return Ok(running.child.wait().await?);
            }
        }
        Ok(status)
    }

    /// Extends the lock until that fails for good. Returns when the lock ends.
    async fn extend(&self) -> Instant {
        let (mut pause, mut expiry) = (
            self.lock_duration() / 3,
            Instant::now() + self.lock_duration(),
        );
        loop {
            sleep(pause).await;
            let token = self.delivery.token.clone();
            let call = self
                .worker
                .nodes
                .call(|mut client| async move { client.extend(pb::ExtendRequest { token }).await });
            let status = match timeout_at(expiry, call).await {
                Ok(Ok(extended)) => {
                    let lock = duration(extended.get_ref().lock_duration);
                    (pause, expiry) = (lock / 3, Instant::now() + lock);
                    continue;
                }
                Ok(Err(status)) if grpc::is_lost(&status) && Instant::now() < expiry => {
                    pause = RETRY_AFTER;
                    continue;
                }
                Ok(Err(status)) => status,
                Err(_late) => Status::deadline_exceeded("no node has answered in time"),
            };
            let error = grpc::to_error(status);
            self.warn(&format!("cannot extend the lock: {error}"));
            return if grpc::has_reason(&error, "LOCK_LOST") {
                Instant::now()
            } else {
                expiry
            };
        }
    }

    async fn answer(&self, code: Option<i32>, reason: String) -> Result<(), Status> {
        let token = self.delivery.token.clone();
        let call = self.worker.nodes.call(|mut client| async move {
            match code {
                Some(0) => client.ack(pb::AckRequest { token }).await.map(drop),
                Some(REJECT) => client
                    .reject(pb::RejectRequest { token, reason })
                    .await
                    .map(drop),
                _ => client
                    .nack(pb::NackRequest {
                        token,
                        delay: None,
                        reason,
                    })
                    .await
                    .map(drop),
            }
        });
        call.await
    }

    fn lock_duration(&self) -> Duration {
        duration(self.delivery.lock_duration)
    }

    fn warn(&self, text: &str) {
        warnings::warn(&format!(
            "{}-{}, offset {}: {text}",
            self.worker.args.topic, self.delivery.partition, self.delivery.offset
        ));
    }
}

fn duration(of_lock: Option<prost_types::Duration>) -> Duration {
    of_lock
        .and_then(|duration| duration.try_into().ok())
        .unwrap_or(RETRY_AFTER)
}

//! Runs the command for one record, and answers the delivery.

use std::{
    future::pending, os::unix::process::ExitStatusExt, process::ExitStatus, sync::Arc,
    time::Duration,
};

use admin_client::{grpc, time::now_ms};
use anyhow::{Context, ensure};
use common::Retry;
use futures::FutureExt;
use proto::admin::v1 as pb;
use rustix::process::Signal;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};
use tonic::Status;

use super::{
    RETRY_AFTER, SAME_SIGNAL_WITHIN, State, Worker,
    process::{Running, deadline, is_output_closed},
    tries::{Outcome, Try},
    warnings,
};

/// `EX_DATAERR` of sysexits.h: the input is wrong.
const REJECT: i32 = 65;
const LOST_LOCK: &str = "ended, because the lock is lost";

/// One try of a record.
pub(super) struct Job {
    pub(super) worker: Arc<Worker>,
    pub(super) delivery: Arc<pb::Delivery>,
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
        if ended.is_ok() && self.worker.tries.has_later(&self.delivery).await {
            // The later delivery has the lock, and answers.
            return Ok(());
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

    /// Runs the command, or takes over the one that still runs for an earlier delivery of the record.
    async fn execute(&self, lost: &Arc<Notify>) -> anyhow::Result<Outcome> {
        let (ended, outcome) = watch::channel(None);
        let own = Try {
            delivery: Arc::clone(&self.delivery),
            lost: Arc::clone(lost),
            outcome,
        };
        let taken_over = match self.worker.tries.replace(own).await {
            Some(earlier) => self.take_over(earlier).await,
            None => None,
        };
        let outcome = match taken_over {
            Some(outcome) => Some(outcome),
            None => self.run_command(lost).await?,
        };
        ended.send_replace(outcome.clone());
        Ok(outcome.unwrap_or_else(|| Outcome {
            cause: LOST_LOCK.into(),
            ..Outcome::default()
        }))
    }

    /// Waits for an earlier try. Returns its outcome if that counts for this delivery.
    async fn take_over(&self, earlier: Try) -> Option<Outcome> {
        let continues = !self.worker.args.end_on_lost_lock && earlier.is_of(&self.delivery);
        if continues {
            self.warn("the record has come again; its running command gets the new lock");
        }
        // The new delivery proves that the earlier one has lost its lock.
        earlier.lost.notify_one();
        earlier.end().await.filter(|_| continues)
    }

    /// Runs the command until it ends, its time is over, or its lock is `lost`. Returns `None` if the lock is lost before its start.
    async fn run_command(&self, lost: &Notify) -> anyhow::Result<Option<Outcome>> {
        let _slot = self.worker.slots.acquire().await?;
        if lost.notified().now_or_never().is_some() {
            return Ok(None);
        }
        if self.worker.args.skip_expired && deadline(&self.delivery).is_some_and(|at| at < now_ms())
        {
            self.warn("skipped, because its deadline has passed");
            return Ok(Some(Outcome {
                code: Some(0),
                ..Outcome::default()
            }));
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
        Ok(Some(Outcome {
            code,
            cause,
            last_errors: running.last_errors().await,
        }))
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

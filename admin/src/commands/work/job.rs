//! Runs the command for one record, and answers the delivery.

use std::{
    env,
    ffi::{OsStr, OsString},
    fs::File,
    io::{self, Seek, Write},
    os::unix::{ffi::OsStrExt, fs::PermissionsExt, process::ExitStatusExt},
    path::PathBuf,
    process::ExitStatus,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, ensure};
use common::Retry;
use futures::FutureExt;
use proto::admin::v1 as pb;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{MemfdFlags, memfd_create},
    process::{Pid, Signal, kill_process_group},
};
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep, timeout},
};
use tonic::Status;

use super::{RETRY_AFTER, SAME_SIGNAL_WITHIN, State, Worker};
use crate::grpc;

/// `EX_DATAERR` of sysexits.h: the input is wrong.
const REJECT: i32 = 65;
/// The kernel limits the size of a variable.
const KEY_BYTES_MAX: usize = 64 << 10;

/// Fails if a command cannot be started. A typing error must not cost a record a try.
pub(super) fn check_program(command: &[OsString]) -> anyhow::Result<()> {
    let program = command.first().context("the command is missing")?;
    let is_program = |path: PathBuf| {
        path.metadata()
            .is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    let is_found = if program.as_bytes().contains(&b'/') {
        is_program(program.into())
    } else {
        env::var_os("PATH").is_none_or(|path| {
            env::split_paths(&path).any(|folder| is_program(folder.join(program)))
        })
    };
    ensure!(
        is_found,
        "cannot run {}: it does not exist or is not executable; for a line of the shell, write -- sh -c 'LINE'",
        program.display()
    );
    Ok(())
}

/// Returns whether the reader of an output has ended, as `head` does.
fn is_output_closed() -> bool {
    let (output, errors) = (io::stdout(), io::stderr());
    let mut both = [
        PollFd::new(&output, PollFlags::empty()),
        PollFd::new(&errors, PollFlags::empty()),
    ];
    poll(&mut both, Some(&Timespec::default())).is_ok_and(|closed| closed > 0)
}

/// Returns a file in memory that holds a value. A pipe would end in the middle of a large value if the worker is killed.
fn input_file(value: &[u8]) -> io::Result<File> {
    let mut file = File::from(memfd_create("record", MemfdFlags::CLOEXEC)?);
    file.write_all(value)?;
    file.rewind()?;
    Ok(file)
}

/// A command. If it is dropped before its end, it is killed with the programs that it has started.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(id) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // An error means that they have ended.
            let _ = kill_process_group(id, Signal::KILL);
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
        let extend = async {
            self.extend().await;
            std::future::pending().await
        };
        let execute = async {
            let _slot = self.worker.slots.acquire().await?;
            let status = self
                .execute()
                .await
                .context("cannot run the command or its interpreter")?;
            ensure!(
                matches!(status.code(), Some(0 | REJECT)) || !is_output_closed(),
                "the output of the command is closed"
            );
            Ok(status)
        };
        let ended: anyhow::Result<ExitStatus> = tokio::select! {
            ended = execute => ended,
            never = extend => never,
        };
        let code = ended.as_ref().ok().and_then(ExitStatus::code);
        let reason = ended
            .as_ref()
            .map_or_else(|why| format!("{why:#}"), ToString::to_string);
        match code {
            Some(0) => {}
            Some(REJECT) => self.warn("the command has rejected the record"),
            _ => self.warn(&format!(
                "try {} has failed: {reason}",
                self.delivery.delivery_count
            )),
        }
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

    /// Runs the command. A signal for the worker's process group also ends a command that has not left the group yet; that one starts again.
    async fn execute(&self) -> anyhow::Result<ExitStatus> {
        let mut child = self.spawn()?;
        let (started, status) = (Instant::now(), child.0.wait().await?);
        let signal = status.signal().and_then(Signal::from_named_raw);
        if matches!(signal, Some(Signal::INT | Signal::TERM | Signal::HUP))
            && started.elapsed() < SAME_SIGNAL_WITHIN
        {
            let mut state = self.worker.state.subscribe();
            let stops = state.wait_for(|state| *state == State::Stopping).map(drop);
            if timeout(SAME_SIGNAL_WITHIN, stops).await.is_ok() {
                return Ok(self.spawn()?.0.wait().await?);
            }
        }
        Ok(status)
    }

    fn spawn(&self) -> anyhow::Result<Running> {
        let (delivery, (program, arguments)) = (
            &self.delivery,
            self.worker
                .args
                .command
                .split_first()
                .context("it is missing")?,
        );
        let key = delivery
            .key
            .as_deref()
            .filter(|key| key.len() <= KEY_BYTES_MAX && !key.contains(&0));
        let input = input_file(delivery.value.as_deref().unwrap_or_default())
            .context("cannot store the value in memory")?;
        let child = Command::new(program)
            .args(arguments)
            .env("RECORD_TOPIC", &self.worker.args.topic)
            .env("RECORD_PARTITION", delivery.partition.to_string())
            .env("RECORD_OFFSET", delivery.offset.to_string())
            .env("RECORD_TRY", delivery.delivery_count.to_string())
            .env_remove("RECORD_KEY")
            .envs(key.map(|key| ("RECORD_KEY", OsStr::from_bytes(key))))
            .stdin(input)
            // Ctrl-C must not reach it.
            .process_group(0)
            .spawn()?;
        Ok(Running(child))
    }

    /// Extends the lock until that is refused.
    async fn extend(&self) {
        let mut pause = self.lock_duration() / 3;
        loop {
            sleep(pause).await;
            let token = self.delivery.token.clone();
            pause = match self
                .worker
                .client
                .clone()
                .extend(pb::ExtendRequest { token })
                .await
            {
                Ok(extended) => duration(extended.get_ref().lock_duration) / 3,
                Err(status) if grpc::is_lost(&status) => RETRY_AFTER,
                Err(status) => {
                    return self.warn(&format!(
                        "cannot extend the lock: {}",
                        grpc::to_error(status)
                    ));
                }
            };
        }
    }

    async fn answer(&self, code: Option<i32>, reason: String) -> Result<(), Status> {
        let (mut client, token) = (self.worker.client.clone(), self.delivery.token.clone());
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
    }

    fn lock_duration(&self) -> Duration {
        duration(self.delivery.lock_duration)
    }

    fn warn(&self, text: &str) {
        output::warn(&format!(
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

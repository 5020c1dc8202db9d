//! Runs the worker process of a job until it ends or must stop.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, ChildStderr, Command},
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// How long a worker may take to commit its last transaction. If it takes longer, the next worker forwards these records.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const PROGRAM: &str = "chronosctl";

/// How to start the worker of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WorkerCommand {
    pub(super) program: PathBuf,
    pub(super) job: String,
    /// `forward` or `pull`.
    pub(super) direction: &'static str,
    /// The file with the login of the worker.
    pub(super) client_config: Option<PathBuf>,
    /// The addresses of this node for Kafka and gRPC clients.
    pub(super) kafka: String,
    pub(super) grpc: String,
    /// The file that stores the progress, if the job allows duplicates.
    pub(super) progress_file: Option<PathBuf>,
}

/// Returns the program `chronosctl`: the one of the settings, the one in the folder of this program, or that in `PATH`.
pub(super) fn chronosctl_path(setting: Option<&Path>) -> PathBuf {
    let beside = || {
        let path = std::env::current_exe().ok()?.with_file_name(PROGRAM);
        path.is_file().then_some(path)
    };
    let given = setting.map(Path::to_path_buf);
    given.or_else(beside).unwrap_or_else(|| PROGRAM.into())
}

impl WorkerCommand {
    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args(["--bootstrap", &self.kafka, "--admin", &self.grpc])
            .args([self.direction, "run", &format!("--job={}", self.job), "--until-input-ends"])
            // The input ends when the node stops or dies, and the worker ends with it.
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            // Control-C in a terminal stops the node, which then stops the worker.
            .process_group(0);
        if let Some(file) = &self.client_config {
            command.arg("--command-config").arg(file);
        }
        if let Some(file) = &self.progress_file {
            command.arg("--progress-file").arg(file);
        }
        command
    }

    /// Runs the worker. Returns why it ended; `None` if it was stopped.
    pub(super) async fn run(&self, stop: &CancellationToken) -> Option<String> {
        let mut child = match self.command().spawn() {
            Ok(child) => child,
            Err(error) => {
                return Some(format!(
                    "cannot start {}: {error}; install chronosctl beside chronosdb, or set forward.worker to its path",
                    self.program.display()
                ));
            }
        };
        info!(
            job = self.job,
            process = child.id(),
            "started a {} worker",
            self.direction
        );
        let input = child.stdin.take();
        let last_line = tokio::spawn(log_lines(
            self.job.clone(),
            self.direction,
            child.stderr.take(),
        ));
        let ended = tokio::select! {
            biased;
            () = stop.cancelled() => None,
            status = child.wait() => Some(status),
        };
        let Some(status) = ended else {
            drop(input);
            end(&mut child, &self.job).await;
            return None;
        };
        let last_line = last_line.await.unwrap_or_default();
        Some(match status {
            Ok(_) if last_line.contains("--command-config") => {
                format!(
                    "{last_line}; for the workers of a node, the setting forward.worker.config names this file"
                )
            }
            // Behind a signal, the last message has nothing to do with the end.
            Ok(status) if status.code().is_some() && !last_line.is_empty() => last_line,
            Ok(status) => format!("the worker ended: {status}"),
            Err(error) => format!("the worker is lost: {error}"),
        })
    }
}

/// Waits until the worker has ended, and kills it if it takes too long. The target then aborts its last transaction.
async fn end(child: &mut Child, job: &str) {
    if timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
        warn!(job, "the worker does not end; killing it");
        // An error means that it has ended.
        let _ = child.kill().await;
    }
}

/// Writes the messages of a worker to the log. Returns the one that says why it ended.
async fn log_lines(job: String, direction: &str, output: Option<ChildStderr>) -> String {
    let mut last = String::new();
    let Some(output) = output else { return last };
    let mut lines = BufReader::new(output).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let text = line.strip_prefix("chronosctl: ").unwrap_or(&line);
        if !text.trim().is_empty() {
            info!(job, "{direction} worker: {text}");
            // Behind an error, wrong arguments are explained.
            if !last.starts_with("error: ") {
                text.clone_into(&mut last);
            }
        }
    }
    last
}

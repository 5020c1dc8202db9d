//! Restores one topic into a temporary folder, and runs a node on it that only this machine can reach.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context, ensure};
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, set_parent_process_death_signal, waitid,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
};

use crate::commands::wal;

/// The folder of the node has this id, whatever the settings say.
const NODE_ID: &str = "node.id=1";
const FREE_PORT: &str = "127.0.0.1:0";

/// A folder that only this user can read, and that is removed at the end.
#[derive(Debug)]
struct WorkFolder(PathBuf);

impl Drop for WorkFolder {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            output::warn(&format!("cannot remove {}: {error}", self.0.display()));
        }
    }
}

/// A running node. It is killed when this value is dropped, and then its folder is removed.
#[derive(Debug)]
pub(super) struct SideNode {
    pub(super) kafka: String,
    pub(super) admin: String,
    _process: Process,
    _folder: WorkFolder,
}

/// A process that has ended when this value is dropped, so that it writes no further file.
#[derive(Debug)]
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(pid) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // Both fail only if the process has ended.
            let _ = self.0.start_kill();
            let _ = waitid(
                WaitId::Pid(pid),
                WaitIdOptions::EXITED | WaitIdOptions::NOWAIT,
            );
        }
    }
}

/// Returns a command of `chronosdb` for the data in a folder, which ends with this process.
#[expect(unsafe_code, reason = "only pre_exec can set the signal of a child")]
fn chronosdb(folder: &Path) -> anyhow::Result<Command> {
    let mut command = Command::new(wal::binary()?);
    command.arg("--data-dir").arg(folder.join("data"));
    command.args(["--set", NODE_ID]).stdin(Stdio::null());
    // SAFETY: The closure makes one system call, and allocates nothing.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) };
    Ok(command)
}

fn spawn(command: &mut Command) -> anyhow::Result<Process> {
    let child = command.spawn().map(Process);
    child.context("cannot run chronosdb; install it beside chronosctl, or name it in CHRONOSDB_BIN")
}

impl SideNode {
    /// Runs `chronosdb restore` with these options in a new folder below `parent`, and starts the node.
    pub(super) async fn start(parent: &Path, options: &[String]) -> anyhow::Result<Self> {
        let path = parent.join(format!("chronos-restore-{}", uuid::Uuid::new_v4()));
        let created = DirBuilder::new().mode(0o700).create(&path);
        created.with_context(|| {
            format!(
                "cannot create a folder in {}; name another one with --work-dir",
                parent.display()
            )
        })?;
        let folder = WorkFolder(path);

        let mut restore = chronosdb(&folder.0)?;
        restore
            .args(["restore", "--for-topic-restore"])
            .args(options);
        let is_restored = spawn(restore.stdout(io::stderr()))?
            .0
            .wait()
            .await?
            .success();
        ensure!(
            is_restored,
            "nothing was changed: the topic was not read from the backup (--backup, --node-config) into {} (--work-dir)",
            parent.display()
        );

        // Without a file and without variables, the node gets none of the cluster's settings.
        let settings = folder.0.join("empty.toml");
        let log = folder.0.join("node.log");
        File::create(&settings)?;
        let mut start = chronosdb(&folder.0)?;
        start
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        start.arg("--config").arg(settings);
        start.args([
            "--listen",
            FREE_PORT,
            "--grpc-listen",
            FREE_PORT,
            "--http-listen",
            FREE_PORT,
        ]);
        let mut process = spawn(start.stdout(Stdio::piped()).stderr(File::create(&log)?))?;
        let printed = process
            .0
            .stdout
            .as_mut()
            .context("the node has no output")?;
        let ready = BufReader::new(printed)
            .lines()
            .next_line()
            .await?
            .unwrap_or_default();
        let address = |name| ready.split(' ').find_map(|word| word.strip_prefix(name));
        let (kafka, admin) = address("kafka=").zip(address("grpc=")).with_context(|| {
            let log = fs::read_to_string(&log).unwrap_or_default();
            format!(
                "the restored node does not start: {}",
                log.lines().last().unwrap_or_default()
            )
        })?;
        Ok(Self {
            kafka: kafka.into(),
            admin: admin.into(),
            _process: process,
            _folder: folder,
        })
    }
}

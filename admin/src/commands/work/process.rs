//! Starts and ends the command of a worker. A record reaches it only as input and variables.

use std::{
    env,
    ffi::{OsStr, OsString},
    fs::File,
    io::{self, Read, Seek, Write},
    os::unix::{ffi::OsStrExt, fs::PermissionsExt},
    path::PathBuf,
    process::ExitStatus,
    thread,
    time::Duration,
};

use anyhow::{Context, ensure};
use common::{header_values::time_ms, headers::DEADLINE};
use proto::admin::v1 as pb;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{MemfdFlags, memfd_create},
    process::{Pid, Signal, kill_process_group, test_kill_process_group},
};
use tokio::{
    process::{Child, Command},
    sync::watch,
    time::{sleep, timeout},
};

use super::WorkArgs;

/// The most bytes of the key, and of all headers, in variables. The kernel limits their size.
const VARIABLE_BYTES_MAX: usize = 64 << 10;
const HEADER_PREFIX: &str = "RECORD_HEADER_";
/// So many of the last bytes of the error output are kept. The node stores 256 bytes of a reason.
const TAIL_BYTES: usize = 200;
/// How long the error output may stay open after the end of the command. A program that it has started can have it, too.
const TAIL_TIMEOUT: Duration = Duration::from_millis(200);
/// The time between SIGTERM and SIGKILL.
const KILL_AFTER: Duration = Duration::from_secs(5);
/// The kernel reads so much of the first line of a script.
const FIRST_LINE_BYTES: u64 = 256;

/// Fails if a command cannot be started. A typing error must not cost a record a try.
pub(super) fn check_program(command: &[OsString]) -> anyhow::Result<()> {
    let program = command.first().context("the command is missing")?;
    let is_program = |path: &PathBuf| {
        path.metadata()
            .is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    let find = |name: &OsStr| {
        if name.as_bytes().contains(&b'/') {
            return Some(name.into()).filter(is_program);
        }
        let folders = env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
        env::split_paths(&folders)
            .map(|folder| folder.join(name))
            .find(is_program)
    };
    let path = find(program).with_context(|| format!("cannot run {}: it does not exist or is not executable; for a line of the shell, write -- sh -c 'LINE'", program.display()))?;
    let mut start = Vec::new();
    // A program need not be readable.
    let _read =
        File::open(path).and_then(|file| file.take(FIRST_LINE_BYTES).read_to_end(&mut start));
    let start = String::from_utf8_lossy(&start);
    let line = start
        .strip_prefix("#!")
        .and_then(|rest| rest.split('\n').next())
        .unwrap_or_default();
    let interpreter = match line
        .split([' ', '\t'])
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()[..]
    {
        ["/usr/bin/env", name] if !name.starts_with('-') => name,
        [name, ..] => name,
        [] => return Ok(()),
    };
    ensure!(
        find(interpreter.as_ref()).is_some(),
        "cannot run {}: its interpreter {interpreter:?} does not exist; fix its first line, and save it with Unix line endings",
        program.display()
    );
    Ok(())
}

/// Returns whether the reader of an output has ended, as `head` does.
pub(super) fn is_output_closed() -> bool {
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

/// Returns the deadline of a record. Its `chronos-deliver-by` can be a copy from another record.
pub(super) fn deadline(delivery: &pb::Delivery) -> Option<i64> {
    let mut headers = delivery.headers.iter();
    let last = headers.rfind(|header| header.key == DEADLINE)?;
    time_ms(last.value.as_deref()?)
}

/// Sets the variables for the key, the deadline and the headers. Returns how many of them cannot be passed.
fn set_variables(command: &mut Command, delivery: &pb::Delivery) -> usize {
    // The worker can be the command of another one.
    for (name, _) in env::vars_os().filter(|(name, _)| {
        name == "RECORD_KEY"
            || name == "RECORD_DEADLINE"
            || name.as_bytes().starts_with(HEADER_PREFIX.as_bytes())
    }) {
        command.env_remove(name);
    }
    let key = delivery
        .key
        .as_deref()
        .filter(|key| key.len() <= VARIABLE_BYTES_MAX && !key.contains(&0));
    command.envs(key.map(|key| ("RECORD_KEY", OsStr::from_bytes(key))));
    command.envs(deadline(delivery).map(|ms| ("RECORD_DEADLINE", ms.to_string())));
    let (mut left_out, mut space) = (
        usize::from(key != delivery.key.as_deref()),
        VARIABLE_BYTES_MAX,
    );
    for header in &delivery.headers {
        let name = HEADER_PREFIX.to_owned()
            + &header
                .key
                .replace(|c: char| !c.is_ascii_alphanumeric(), "_")
                .to_ascii_uppercase();
        let value = header.value.as_deref().unwrap_or_default();
        if let Some(rest) = space
            .checked_sub(name.len() + value.len())
            .filter(|_| !value.contains(&0))
        {
            space = rest;
            command.env(name, OsStr::from_bytes(value));
        } else {
            left_out += 1;
        }
    }
    left_out
}

/// Copies the error output of a command to that of the worker, and keeps its end.
fn pass_on(mut errors: io::PipeReader, tail: &watch::Sender<Vec<u8>>) {
    let mut buffer = [0; 8192];
    while let Ok(len @ 1..) = errors.read(&mut buffer)
        && let Some(bytes) = buffer.get(..len)
    {
        tail.send_modify(|tail| {
            tail.extend(bytes);
            tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
        });
        if io::stderr().write_all(bytes).is_err() {
            return;
        }
    }
}

/// A command. If it is dropped before its end, it is killed with the programs that it has started.
pub(super) struct Running {
    pub(super) child: Child,
    /// The number of headers and keys that it has not got.
    pub(super) left_out: usize,
    tail: watch::Receiver<Vec<u8>>,
}

impl Running {
    pub(super) fn start(args: &WorkArgs, delivery: &pb::Delivery) -> anyhow::Result<Self> {
        let (program, arguments) = args.command.split_first().context("it is missing")?;
        let input = input_file(delivery.value.as_deref().unwrap_or_default())
            .context("cannot store the value in memory")?;
        let ((reader, writer), (sender, tail)) = (io::pipe()?, watch::channel(Vec::new()));
        thread::Builder::new().spawn(move || pass_on(reader, &sender))?;
        let mut command = Command::new(program);
        let left_out = set_variables(&mut command, delivery);
        let child = command
            .args(arguments)
            .env("RECORD_TOPIC", &args.topic)
            .env("RECORD_PARTITION", delivery.partition.to_string())
            .env("RECORD_OFFSET", delivery.offset.to_string())
            .env("RECORD_TRY", delivery.delivery_count.to_string())
            .stdin(input)
            .stderr(writer)
            // Ctrl-C must not reach it.
            .process_group(0)
            .spawn()?;
        Ok(Self {
            child,
            left_out,
            tail,
        })
    }

    /// Ends the command and the programs that it has started.
    pub(super) async fn end(&mut self) -> io::Result<ExitStatus> {
        let group = self.group();
        signal(group, Signal::TERM);
        let all_ended = async {
            // A shell can end before its programs.
            while self.child.wait().await.is_ok()
                && group.is_some_and(|group| test_kill_process_group(group).is_ok())
            {
                sleep(KILL_AFTER / 100).await;
            }
        };
        let _ended = timeout(KILL_AFTER, all_ended).await;
        signal(group, Signal::KILL);
        self.child.wait().await
    }

    /// Returns the end of the error output, in one line.
    pub(super) async fn last_errors(&mut self) -> String {
        let _closed = timeout(TAIL_TIMEOUT, async {
            while self.tail.changed().await.is_ok() {}
        })
        .await;
        let tail = self.tail.borrow();
        let words = tail
            .utf8_chunks()
            .flat_map(|chunk| chunk.valid().split_whitespace());
        words.collect::<Vec<_>>().join(" ")
    }

    /// Returns the process group, until the command was waited for.
    fn group(&self) -> Option<Pid> {
        Pid::from_raw(self.child.id()?.cast_signed())
    }
}

fn signal(group: Option<Pid>, signal: Signal) {
    if let Some(group) = group {
        // An error means that its programs have ended.
        let _ = kill_process_group(group, signal);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        signal(self.group(), Signal::KILL);
    }
}

//! Makes system calls of a running process fail, with `strace`.

use std::{
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, ensure};

use crate::tool;

/// Lets a system call of a process fail until this is dropped.
#[derive(Debug)]
pub struct FailingCalls(Child);

impl FailingCalls {
    /// Lets `call` fail with `error`, for example `EIO`. If `strace` cannot be used here, skips the test and returns `None`.
    pub fn attach(pid: u32, call: &str, error: &str) -> Option<Self> {
        tool::or_skip(Self::start(pid, call, error).context("strace cannot be used here"))
    }

    fn start(pid: u32, call: &str, error: &str) -> anyhow::Result<Self> {
        let mut strace = Command::new("strace")
            .args(["-f", "-p", &pid.to_string(), "-e", &format!("trace={call}")])
            .args(["-e", &format!("inject={call}:error={error}")])
            .args(["-o", "/dev/null"])
            .stderr(Stdio::piped())
            .spawn()?;
        let mut said = String::new();
        // The pipe stays open: strace reports each new thread there, and would end otherwise.
        if let Some(stderr) = &mut strace.stderr {
            BufReader::new(stderr).read_line(&mut said)?;
        }
        ensure!(said.contains("attached"), "strace: {said}");
        Ok(Self(strace))
    }
}

impl Drop for FailingCalls {
    fn drop(&mut self) {
        // The process may have ended together with the traced one.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

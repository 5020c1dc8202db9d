//! Wakes the tasks that watch logs, from a thread of the runtime that they run on.
//!
//! If a thread outside of the runtime wakes a task, two threads of the runtime wake up: the first looks for tasks of others, finds this one,
//! and has the second look as well. A thread that waits for a pipe, as it waits for sockets, only runs the task. If each batch is synced, a node
//! takes 2.75 CPU seconds per GB with the pipe, and 3.01 without.

use std::{
    io, mem,
    os::fd::OwnedFd,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::{io::AsyncReadExt, net::unix::pipe, runtime::Handle};

/// Logs whose watchers have to wake up.
type Logs<L> = Arc<Mutex<Vec<Weak<L>>>>;

/// The end of the threads that sync. The task in the runtime ends with it.
#[derive(Debug)]
pub(super) struct DurabilityNotifier<L> {
    logs: Logs<L>,
    pipe: OwnedFd,
}

impl<L: Send + Sync + 'static> DurabilityNotifier<L> {
    pub(super) fn start(runtime: &Handle, wake_watchers: fn(&L)) -> io::Result<Self> {
        let _entered = runtime.enter();
        let (sender, receiver) = pipe::pipe()?;
        let logs = Logs::default();
        runtime.spawn(wake(receiver, Arc::clone(&logs), wake_watchers));
        Ok(Self {
            logs,
            pipe: sender.into_nonblocking_fd()?,
        })
    }

    pub(super) fn notify(&self, log: &Weak<L>) {
        let mut logs = self.logs.lock();
        logs.push(Weak::clone(log));
        // If there are others, a byte was written for them, and the task has not taken them yet.
        if logs.len() == 1 {
            // The pipe never has more than two bytes, so it is never full.
            let _ = rustix::io::write(&self.pipe, &[0]);
        }
    }
}

async fn wake<L>(mut pipe: pipe::Receiver, logs: Logs<L>, wake_watchers: fn(&L)) {
    while matches!(pipe.read(&mut [0; 8]).await, Ok(1..)) {
        // The logs are taken after the read: for one that is added later, another byte is written.
        let logs = mem::take(&mut *logs.lock());
        for log in logs.iter().filter_map(Weak::upgrade) {
            wake_watchers(&log);
        }
    }
}

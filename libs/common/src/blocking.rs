//! Blocks on a tokio worker thread without stopping the other tasks of that thread.
//!
//! Appends run on tokio's worker threads, because they mostly take microseconds, and a change to another thread would cost more. But an append
//! that closes a segment waits for a sync, which can take seconds on a slow disk, and tasks that need the same lock wait with it. If all of them
//! blocked worker threads, the node could not respond to any request.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::block_in_place,
};

/// How long a lock or brief work may block the worker thread. Most end sooner, and it costs more to move the thread's other tasks.
const TIMEOUT: Duration = Duration::from_millis(1);

/// Runs `work`, which may block for long. The other tasks of a tokio worker thread move to another thread. Any thread may call this.
pub fn run_in_place<T>(work: impl FnOnce() -> T) -> T {
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    // `block_in_place` panics in a runtime with one thread.
    if flavor.is_ok_and(|flavor| flavor == RuntimeFlavor::MultiThread) {
        block_in_place(work)
    } else {
        work()
    }
}

/// Runs `work`, which blocks only on a slow disk. It keeps its worker thread, unless all other workers may be blocked by such work, or recent work was
/// slow. A blocked worker may be the one that polls the sockets of all.
pub fn run_briefly<T>(work: impl FnOnce() -> T) -> T {
    static RUNNING: AtomicUsize = AtomicUsize::new(0);
    static SLOW_WORK: SlowWork = SlowWork::new();
    let work = || SLOW_WORK.measure(work);
    let workers = Handle::try_current().map_or(0, |runtime| runtime.metrics().num_workers());
    let is_last_worker = RUNNING.fetch_add(1, Relaxed) + 1 >= workers;
    let result = if is_last_worker || SLOW_WORK.is_recent() {
        run_in_place(work)
    } else {
        work()
    };
    RUNNING.fetch_sub(1, Relaxed);
    result
}

/// Remembers whether work has recently taken longer than [`TIMEOUT`].
struct SlowWork {
    /// The number of fast calls that must still follow the last slow one.
    fast_calls_missing: AtomicUsize,
}

impl SlowWork {
    const FAST_CALLS_NEEDED: usize = 64;

    const fn new() -> Self {
        Self {
            fast_calls_missing: AtomicUsize::new(0),
        }
    }

    fn is_recent(&self) -> bool {
        self.fast_calls_missing.load(Relaxed) > 0
    }

    fn measure<T>(&self, work: impl FnOnce() -> T) -> T {
        #[expect(clippy::disallowed_methods, reason = "only measures a span")]
        let began = Instant::now();
        let result = work();
        self.note(began.elapsed());
        result
    }

    fn note(&self, took: Duration) {
        if took > TIMEOUT {
            self.fast_calls_missing
                .store(Self::FAST_CALLS_NEEDED, Relaxed);
        } else {
            // The update fails if the count is zero already.
            let _ = (self.fast_calls_missing)
                .try_update(Relaxed, Relaxed, |calls| calls.checked_sub(1));
        }
    }
}

/// Locks a mutex that may be held for long. If it is free, this costs as little as [`Mutex::lock`].
pub fn lock_in_place<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    let soon = mutex.try_lock_for(TIMEOUT);
    soon.unwrap_or_else(|| run_in_place(|| mutex.lock()))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use tokio::runtime::Builder;

    use super::*;

    /// The runtime has one worker thread, and its first task waits for a lock. The second task must run nevertheless.
    #[test]
    fn other_tasks_go_on_while_one_waits_for_a_lock() {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .build()
            .unwrap();
        let mutex = Arc::new(Mutex::new(()));
        let (sender, receiver) = mpsc::sync_channel(2);
        let held = mutex.lock();
        let (wanted, first_sender) = (Arc::clone(&mutex), sender.clone());
        let waits = runtime.spawn(async move {
            first_sender.send("waits").unwrap();
            drop(lock_in_place(&wanted));
        });
        let timeout = Duration::from_secs(30);
        assert_eq!(receiver.recv_timeout(timeout), Ok("waits"));
        runtime.spawn(async move { sender.send("runs") });
        assert_eq!(receiver.recv_timeout(timeout), Ok("runs"));
        drop(held);
        runtime.block_on(waits).unwrap();
    }

    /// Each task ends only when all of them run, and they are more than the workers.
    #[test]
    fn brief_work_never_blocks_all_workers() {
        let runtime = Builder::new_multi_thread()
            .worker_threads(2)
            .build()
            .unwrap();
        let all = Arc::new(std::sync::Barrier::new(4));
        let (sender, receiver) = mpsc::sync_channel(4);
        for _ in 0..4 {
            let (all, sender) = (Arc::clone(&all), sender.clone());
            runtime.spawn(async move { sender.send(run_briefly(|| all.wait())) });
        }
        let ended = receiver.recv_timeout(Duration::from_secs(30));
        runtime.shutdown_background();
        ended.unwrap();
    }

    #[test]
    fn slow_work_is_recent_until_many_calls_were_fast() {
        let slow_work = SlowWork::new();
        slow_work.note(Duration::ZERO);
        assert!(!slow_work.is_recent());
        slow_work.note(2 * TIMEOUT);
        for _ in 0..SlowWork::FAST_CALLS_NEEDED {
            assert!(slow_work.is_recent());
            slow_work.note(Duration::ZERO);
        }
        assert!(!slow_work.is_recent());
    }

    #[test]
    fn any_thread_can_run_blocking_work() {
        assert_eq!(run_in_place(|| 1), 1);
        let alone = Builder::new_current_thread().build().unwrap();
        assert_eq!(alone.block_on(async { run_in_place(|| 2) }), 2);
        let many = Builder::new_multi_thread().build().unwrap();
        assert_eq!(
            many.block_on(async { run_in_place(|| run_in_place(|| 3)) }),
            3
        );
        let on_its_threads = many.spawn_blocking(|| run_in_place(|| 4));
        assert_eq!(many.block_on(on_its_threads).unwrap(), 4);
    }
}

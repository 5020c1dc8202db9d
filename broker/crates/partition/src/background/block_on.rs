//! Waits for a future on a thread for blocking work.

use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::Duration,
};

use tokio::task::coop::unconstrained;

use super::pace;

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Blocks the thread until the future is ready. Returns `None` if it is not ready within `timeout`. Works with and without a runtime.
pub fn block_on<T>(timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
    let until = pace::now() + timeout;
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut context = Context::from_waker(&waker);
    // A caller on a thread of the runtime may have used up its task's share, and tokio's futures would never become ready.
    let mut future = pin!(unconstrained(future));
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
            return Some(output);
        }
        let left = until.saturating_duration_since(pace::now());
        if left.is_zero() {
            return None;
        }
        thread::park_timeout(left);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;

    #[test]
    fn returns_when_another_thread_wakes_it_or_time_is_up() {
        let (sender, mut receiver) = watch::channel(0);
        let timeout = Duration::from_millis(1);
        assert!(block_on(timeout, receiver.wait_for(|n| *n == 1_000)).is_none());
        let counts = thread::spawn(move || {
            for n in 1..=1_000 {
                sender.send_replace(n);
            }
        });
        let timeout = Duration::from_mins(1);
        let found = block_on(timeout, receiver.wait_for(|n| *n == 1_000));
        assert_eq!(found.map(|found| *found.unwrap()), Some(1_000));
        counts.join().unwrap();
    }
}

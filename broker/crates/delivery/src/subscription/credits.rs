//! Shares the credits of a subscription between its leaders. The *turn* is a lock that lets one of them acquire records at a time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit},
    time::{Instant, timeout_at},
};

/// How long a last try waits for the other records of its stream. The stream gets none meanwhile, so a slow one must not delay it for long.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The turn, and since when a poll has it.
pub(super) type Turn = (OwnedSemaphorePermit, Instant);

#[derive(Debug)]
pub(super) struct Credits {
    pub(super) total: usize,
    free: Semaphore,
    /// Allows one acquisition at a time. Held from the wait for credits until its records are sent, and at the start of a last try.
    turn: Arc<Semaphore>,
    /// The number of credits that did not return within `DRAIN_TIMEOUT`. Later last tries do not wait for them.
    slow: AtomicUsize,
}

impl Credits {
    pub(super) fn new(total: usize) -> Self {
        Self {
            total,
            free: Semaphore::new(total),
            turn: Arc::new(Semaphore::new(1)),
            slow: AtomicUsize::new(0),
        }
    }

    /// Returns a permit for no credit, to which others can be added.
    pub(super) fn none(&self) -> Option<SemaphorePermit<'_>> {
        self.free.try_acquire_many(0).ok()
    }

    /// Waits for the turn and for a credit, or for all credits before a last try. Returns the free credits. If it is canceled, `turn` keeps the turn.
    pub(super) async fn reserve(
        &self,
        is_for_last_try: bool,
        turn: &mut Option<Turn>,
    ) -> Option<(SemaphorePermit<'_>, OwnedSemaphorePermit)> {
        if turn.is_none() {
            let permit = Arc::clone(&self.turn).acquire_owned().await.ok()?;
            *turn = Some((permit, Instant::now()));
        }
        if is_for_last_try {
            let needed = (self.total - self.slow.load(Relaxed)).try_into().ok()?;
            let deadline = turn.as_ref()?.1 + DRAIN_TIMEOUT;
            if timeout_at(deadline, self.free.acquire_many(needed))
                .await
                .is_err()
            {
                self.slow.store(self.total, Relaxed);
            }
        }
        let mut free = self.free.acquire().await.ok()?;
        let more = self.free.available_permits().try_into().ok()?;
        free.merge(self.free.try_acquire_many(more).ok()?);
        self.slow
            .fetch_min(self.total - free.num_permits(), Relaxed);
        Some((free, turn.take()?.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reserves credits for a last try. Returns their number, and how long that took.
    async fn last_try(credits: &Credits) -> (usize, Duration) {
        let began = Instant::now();
        let (free, _turn) = credits.reserve(true, &mut None).await.unwrap();
        (free.num_permits(), began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn last_tries_wait_only_once_for_a_slow_record() {
        let credits = Credits::new(3);
        for _ in 0..2 {
            let slow = credits.free.acquire().await.unwrap();
            assert_eq!(last_try(&credits).await, (2, DRAIN_TIMEOUT));
            assert_eq!(last_try(&credits).await, (2, Duration::ZERO));
            drop(slow);
            assert_eq!(last_try(&credits).await, (3, Duration::ZERO));
        }
    }
}

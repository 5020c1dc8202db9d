//! Decides how long to pause between two attempts, and when to give up.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// The pauses between the attempts of one operation.
#[derive(Clone, Copy, Debug)]
pub struct Retry {
    next: Duration,
    max: Duration,
    deadline: Option<Instant>,
}

impl Retry {
    /// Returns pauses of the same length.
    pub const fn every(pause: Duration) -> Self {
        Self::doubling(pause, pause)
    }

    /// Returns pauses that double from `first` up to `max`.
    pub const fn doubling(first: Duration, max: Duration) -> Self {
        Self {
            next: first,
            max,
            deadline: None,
        }
    }

    /// Gives up when `timeout` has passed from now on.
    #[must_use]
    pub fn within(self, timeout: Duration) -> Self {
        Self {
            deadline: Some(Instant::now() + timeout),
            ..self
        }
    }

    /// Returns whether the pauses do not grow any more.
    pub fn is_at_max(&self) -> bool {
        self.next >= self.max
    }

    /// Counts a failed attempt. Returns the pause before the next one.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.next.min(self.max);
        self.next = pause.saturating_mul(2);
        pause
    }

    /// Pauses before the next attempt. Returns false at once if the time for attempts is over.
    pub async fn pause(&mut self) -> bool {
        if self.deadline.is_some_and(|at| Instant::now() >= at) {
            return false;
        }
        sleep(self.next_pause()).await;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn pauses_double_up_to_their_limit() {
        let mut retry = Retry::doubling(SECOND, 5 * SECOND);
        let pauses = [(); 5].map(|()| (retry.is_at_max(), retry.next_pause().as_secs()));
        let expected = [(false, 1), (false, 2), (false, 4), (true, 5), (true, 5)];
        assert_eq!(pauses, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_attempt_follows_the_deadline() {
        let began = Instant::now();
        let mut retry = Retry::every(2 * SECOND).within(5 * SECOND);
        while retry.pause().await {}
        assert_eq!(began.elapsed(), 6 * SECOND);
    }
}

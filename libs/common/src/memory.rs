//! Limits the bytes that the work of clients takes at the same time.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A number of bytes that can be reserved. All clones share them.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    free: Arc<Semaphore>,
    max: usize,
    /// The free bytes of the budget of which this one is a part.
    free_of_whole: Option<Arc<Semaphore>>,
}

/// Counts bytes against a budget until it is dropped.
#[derive(Debug, Default)]
pub struct Reservation {
    own: Option<OwnedSemaphorePermit>,
    of_whole: Option<OwnedSemaphorePermit>,
}

impl MemoryBudget {
    /// Returns a budget of `max` bytes.
    pub fn new(max: usize) -> Self {
        let max = max.min(Semaphore::MAX_PERMITS);
        Self {
            free: Arc::new(Semaphore::new(max)),
            max,
            free_of_whole: None,
        }
    }

    /// Returns a budget of `max` bytes whose reservations also count against this one. While it waits for its own bytes, it delays no other part.
    #[must_use]
    pub fn part(&self, max: usize) -> Self {
        assert!(self.free_of_whole.is_none(), "a part has no parts");
        Self {
            free_of_whole: Some(Arc::clone(&self.free)),
            ..Self::new(max.min(self.max))
        }
    }

    /// Returns the size of the budget.
    pub fn max(&self) -> usize {
        self.max
    }

    /// Waits until `bytes` are free. More than the budget has takes all of it.
    pub async fn reserve(&self, bytes: usize) -> Reservation {
        let permits = u32::try_from(bytes.min(self.max)).unwrap_or(u32::MAX);
        let take = |free: &Arc<Semaphore>| Arc::clone(free).acquire_many_owned(permits);
        // The semaphores are never closed.
        let own = take(&self.free).await.ok();
        let of_whole = match &self.free_of_whole {
            Some(free) => take(free).await.ok(),
            None => None,
        };
        Reservation { own, of_whole }
    }

    /// Returns `None` if `bytes` are not free.
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let permits = u32::try_from(bytes).ok()?;
        let take = |free: &Arc<Semaphore>| Arc::clone(free).try_acquire_many_owned(permits);
        let own = Some(take(&self.free).ok()?);
        let of_whole = self.free_of_whole.as_ref().map(take).transpose().ok()?;
        Some(Reservation { own, of_whole })
    }

    /// Like [`Self::try_reserve`], but more than the budget has takes all of it.
    pub fn try_reserve_up_to_all(&self, bytes: usize) -> Option<Reservation> {
        self.try_reserve(bytes.min(self.max))
    }

    /// Changes a reservation of this budget to `bytes`. Returns false, and changes nothing, if they are not free.
    pub fn try_resize(&self, reservation: &mut Reservation, bytes: usize) -> bool {
        let before = reservation.bytes();
        let Some(more) = self.try_reserve(bytes.saturating_sub(before)) else {
            return false;
        };
        let permits = [
            (&mut reservation.own, more.own),
            (&mut reservation.of_whole, more.of_whole),
        ];
        for (permit, more) in permits {
            if let Some(mut more) = more {
                if let Some(earlier) = permit.take() {
                    more.merge(earlier);
                }
                *permit = more.split(bytes);
            }
        }
        true
    }
}

impl Reservation {
    /// Returns the reserved bytes.
    pub fn bytes(&self) -> usize {
        let own = self.own.as_ref();
        own.map_or(0, OwnedSemaphorePermit::num_permits)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_part_that_waits_for_its_own_bytes_does_not_delay_another() {
        let whole = MemoryBudget::new(100);
        let [greedy, app, late] = [(); 3].map(|()| whole.part(50));
        assert!(greedy.try_reserve(1_000).is_none());
        let large = greedy.try_reserve_up_to_all(1_000).unwrap();
        let mut waiting = greedy.reserve(1).boxed();
        assert!((&mut waiting).now_or_never().is_none());
        let _half = app.reserve(50).now_or_never().unwrap();
        assert!(late.try_reserve(1).is_none());
        drop(large);
        assert_eq!(waiting.now_or_never().unwrap().bytes(), 1);
        assert!(late.try_reserve(50).is_some());
    }

    #[test]
    fn a_resized_reservation_counts_in_the_whole_too() {
        let whole = MemoryBudget::new(100);
        let (part, mut reservation) = (whole.part(80), Reservation::default());
        assert!(part.try_resize(&mut reservation, 70));
        assert!(!part.try_resize(&mut reservation, 81));
        assert!(whole.try_reserve(31).is_none());
        assert!(part.try_resize(&mut reservation, 10));
        assert_eq!(reservation.bytes(), 10);
        assert!(whole.try_reserve(90).is_some());
    }
}

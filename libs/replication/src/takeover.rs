//! A new leader withholds the records that a leader of release 0.4.0 may have fired ahead of their due time.

use crate::{Millis, Offset};

/// How long before the due time release 0.4.0 appends the frame that delivers a held record, at most.
pub const FIRE_AHEAD_MS_MAX: Millis = 250;

/// The first moments of a leader. Times are of the monotonic clock: the clocks of two nodes are not compared.
#[derive(Clone, Copy, Debug)]
pub struct Takeover {
    first_fire: Option<Offset>,
    ends_at: Millis,
}

impl Takeover {
    /// Begins to lead. `first_fire` is the first FIRE frame above the high watermark.
    pub const fn begin(first_fire: Option<Offset>, now: Millis) -> Self {
        Self {
            first_fire,
            // `now` is rounded down.
            ends_at: now + FIRE_AHEAD_MS_MAX + 1,
        }
    }

    /// Returns how far the log may commit.
    pub fn commit_limit(&self, now: Millis) -> Offset {
        let withheld = self.first_fire.filter(|_| now < self.ends_at);
        withheld.unwrap_or(Offset::MAX)
    }

    /// Returns the time at which [`Self::commit_limit`] rises; `None` if nothing is withheld.
    pub fn withholds_until(&self) -> Option<Millis> {
        self.first_fire.map(|_| self.ends_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record was delivered early, because only the old leader knew that it had to be withheld.
    #[test]
    fn fires_that_were_written_ahead_stay_withheld() {
        let takeover = Takeover::begin(Some(105), 1_000);
        assert_eq!(takeover.withholds_until(), Some(1_251));
        assert_eq!(takeover.commit_limit(1_250), 105);
        assert_eq!(takeover.commit_limit(1_251), Offset::MAX);
        let without_fires = Takeover::begin(None, 1_000);
        assert_eq!(without_fires.commit_limit(1_000), Offset::MAX);
    }
}

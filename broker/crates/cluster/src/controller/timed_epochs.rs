//! Lets leader epochs follow the clock. Clients ignore an epoch below one that they know, and restored metadata lacks the latest ones (ADR 30).

use metadata::{ClusterChange, Image, level::Level};
use storage::units::TimestampMs;

/// Epochs count the seconds from the start of 2026.
const ZERO_MS: i64 = 1_767_225_600_000;
/// A wrong clock must leave epochs for later elections.
const TIMED_EPOCH_MAX: i32 = 2_000_000_000;

/// Raises the new leader epochs of a change to that of the current time.
pub(super) fn raise(change: &mut ClusterChange, image: &Image, now: TimestampMs) {
    if image.level < Level::TIMED_IDS {
        return;
    }
    let seconds = (now.0 - ZERO_MS).max(0) / 1_000;
    let lowest = i32::try_from(seconds)
        .unwrap_or(i32::MAX)
        .min(TIMED_EPOCH_MAX);
    for change in &mut change.partitions {
        let (before, state) = (
            image.partition((change.topic_id, change.partition)),
            &mut change.state,
        );
        if before.is_some_and(|before| before.leader_epoch < state.leader_epoch) {
            let step = (lowest - state.leader_epoch).max(0);
            // The mark of an unclean election can name this epoch or the next one.
            if let Some(unclean) = state
                .unclean_epoch
                .as_mut()
                .filter(|unclean| **unclean >= state.leader_epoch)
            {
                *unclean += step;
            }
            state.leader_epoch += step;
        }
    }
}

//! Lets leader epochs follow the clock. Clients ignore an epoch below one that they know, and restored metadata lacks the latest ones (ADR 30).

use common::units::TimestampMs;
use metadata::{ClusterChange, Image, leader_epochs};

/// Raises the new leader epochs of a change to that of the current time.
pub(super) fn raise(change: &mut ClusterChange, image: &Image, now: TimestampMs) {
    let lowest = leader_epochs::of_time(now);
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

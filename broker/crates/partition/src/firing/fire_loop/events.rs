//! The events that a fire loop waits for besides due times: commits, and the ends of pauses.

use std::{sync::Arc, time::Duration};

use common::units::DueTime;
use futures::FutureExt;
use tracing::error;

use super::{EpochKey, FireLoop, epoch_key};
use crate::{OffsetAndEpoch, Partition, held::RecoveryError};

/// A partition that could not append (disk full, too few replicas, no lease) is tried again after this.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The longest wait of a change with [`super::Urgency::Soon`].
const POLL_AFTER: Duration = Duration::from_millis(20);

/// Records that lie on a bad sector are read again after this time.
const READ_AGAIN_AFTER: Duration = Duration::from_mins(1);

/// A FIRE frame that is appended.
pub(super) struct FiredFrame {
    pub(super) partition: Arc<Partition>,
    /// The end of the frame in the log.
    pub(super) end: OffsetAndEpoch,
    /// The due times of its records.
    pub(super) dues: Vec<DueTime>,
}

/// An event that the loop waits for, besides due times.
pub(super) enum Event {
    /// The oldest uncommitted records of a partition are committed, or never will be (false).
    Committed(Arc<Partition>, EpochKey, bool),
    /// A FIRE frame is committed, so its records are visible; or it never will be (false).
    Fired(FiredFrame, bool),
    /// It is time to try a partition again.
    Retry(Arc<Partition>, EpochKey),
    /// It is time to read records again that the disk did not return.
    RetryUnreadable(Arc<Partition>, EpochKey),
    /// The poll interval has passed.
    Poll,
}

impl FireLoop {
    pub(super) fn await_commit(&mut self, frame: FiredFrame) {
        self.firing.insert((frame.partition.key, frame.end.epoch));
        self.events.push(
            async move {
                let committed = frame.partition.committed(frame.end).await.is_ok();
                Event::Fired(frame, committed)
            }
            .boxed(),
        );
    }

    pub(super) fn on_event(&mut self, event: Event) {
        match event {
            Event::Committed(partition, key, committed) => {
                self.awaited.remove(&key);
                if committed {
                    self.track(&partition);
                }
            }
            Event::Fired(frame, committed) => {
                let partition = &frame.partition;
                self.firing.remove(&(partition.key, frame.end.epoch));
                self.track(partition);
                if committed {
                    let now = self.clock.earliest();
                    let late = frame.dues.iter().map(|due| now.0 - due.0);
                    partition.metrics.fired(late);
                }
            }
            Event::RetryUnreadable(partition, key) => {
                self.unreadable.remove(&key);
                partition.held().retry_unreadable();
                self.track(&partition);
            }
            Event::Poll => {
                self.is_polling = false;
                if let Some(inbox) = self.handle.inboxes.get(self.number) {
                    inbox.end_polling();
                }
            }
            Event::Retry(partition, key) => {
                self.retrying.remove(&key);
                self.track(&partition);
            }
        }
    }

    /// Lets the loop take its inbox again soon.
    pub(super) fn poll_soon(&mut self) {
        if !std::mem::replace(&mut self.is_polling, true) {
            self.send_after(POLL_AFTER, Event::Poll);
        }
    }

    pub(super) fn retry_after(&mut self, partition: &Arc<Partition>, error: &RecoveryError) {
        error!(topic = %partition.topic, partition = partition.key.index, %error,
               "the held records of a partition cannot be read now");
        self.retry(partition);
    }

    pub(super) fn retry_unreadable(&mut self, partition: &Arc<Partition>) {
        let key = epoch_key(partition);
        if self.unreadable.insert(key) {
            let event = Event::RetryUnreadable(Arc::clone(partition), key);
            self.send_after(READ_AGAIN_AFTER, event);
        }
    }

    /// Tries a partition again after a while.
    pub(super) fn retry(&mut self, partition: &Arc<Partition>) {
        self.queue_for_limit(partition, None, self.clock.earliest());
        let key = epoch_key(partition);
        if self.retrying.insert(key) {
            self.send_after(RETRY_AFTER, Event::Retry(Arc::clone(partition), key));
        }
    }

    fn send_after(&mut self, span: Duration, event: Event) {
        let later = async move {
            tokio::time::sleep(span).await;
            event
        };
        self.events.push(later.boxed());
    }
}

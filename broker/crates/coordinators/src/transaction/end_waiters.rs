//! Keeps the clients that have ended a transaction and wait until its markers are written.

use std::collections::HashMap;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The waiting clients of each transactional id.
#[derive(Debug, Default)]
pub(super) struct EndWaiters(Mutex<HashMap<String, Vec<oneshot::Sender<()>>>>);

impl EndWaiters {
    /// Adds a client. The caller calls [`Self::remove_closed`] when the client stops waiting.
    pub(super) fn add(&self, id: &str) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        let mut waiting = self.0.lock();
        waiting.entry(id.to_owned()).or_default().push(sender);
        receiver
    }

    /// Removes clients that no longer wait.
    pub(super) fn remove_closed(&self, id: &str) {
        let mut waiting = self.0.lock();
        if let Some(of_id) = waiting.get_mut(id) {
            of_id.retain(|sender| !sender.is_closed());
            if of_id.is_empty() {
                waiting.remove(id);
            }
        }
    }

    /// Wakes all clients of an id: its transaction has ended.
    pub(super) fn notify(&self, id: &str) {
        let waiting = self.0.lock().remove(id);
        for sender in waiting.into_iter().flatten() {
            // The client may have given up.
            let _ = sender.send(()).is_ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_stop_waiting_are_removed() {
        let waiters = EndWaiters::default();
        let (first, mut second) = (waiters.add("a"), waiters.add("a"));
        drop(first);
        waiters.remove_closed("a");
        waiters.notify("a");
        assert_eq!(second.try_recv(), Ok(()));
        drop(waiters.add("b"));
        waiters.remove_closed("b");
        assert!(waiters.0.lock().is_empty());
    }
}

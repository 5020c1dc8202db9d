//! Knows the records whose commands run, so that a worker never runs a record beside itself. A record comes again while it runs if its lock is
//! lost, for example in a restart of the node.

use std::{collections::HashMap, sync::Arc};

use proto::admin::v1 as pb;
use tokio::sync::{Mutex, Notify, watch};

/// How a command has ended.
#[derive(Clone, Default)]
pub(super) struct Outcome {
    /// Its exit code, if it has ended by itself.
    pub(super) code: Option<i32>,
    pub(super) cause: String,
    pub(super) last_errors: String,
}

/// A try of a record.
pub(super) struct Try {
    pub(super) delivery: Arc<pb::Delivery>,
    /// Tells the try that it has lost its lock.
    pub(super) lost: Arc<Notify>,
    /// Gets the outcome of the command. Closes without one if no command has run.
    pub(super) outcome: watch::Receiver<Option<Outcome>>,
}

impl Try {
    fn is_running(&self) -> bool {
        self.outcome.has_changed().is_ok() && self.outcome.borrow().is_none()
    }

    /// Returns whether a delivery at the same offset has the same record. The topic can have been created again.
    pub(super) fn is_of(&self, other: &pb::Delivery) -> bool {
        let own = &self.delivery;
        (&own.key, &own.value, &own.headers) == (&other.key, &other.value, &other.headers)
    }

    /// Waits for the end of the try. Returns the outcome of its command, if one has run.
    pub(super) async fn end(mut self) -> Option<Outcome> {
        self.outcome.wait_for(Option::is_some).await.ok()?.clone()
    }
}

/// The latest try of each running record, by partition and offset.
#[derive(Default)]
pub(super) struct Tries(Mutex<HashMap<(i32, i64), Try>>);

impl Tries {
    /// Adds a try. Returns the earlier one of its record that still runs.
    pub(super) async fn replace(&self, new: Try) -> Option<Try> {
        let mut all = self.0.lock().await;
        all.retain(|_, known| known.is_running());
        all.insert((new.delivery.partition, new.delivery.offset), new)
    }

    /// Returns whether the record of a delivery has come again.
    pub(super) async fn has_later(&self, delivery: &pb::Delivery) -> bool {
        let all = self.0.lock().await;
        let latest = all.get(&(delivery.partition, delivery.offset));
        latest.is_some_and(|latest| latest.delivery.token != delivery.token)
    }
}

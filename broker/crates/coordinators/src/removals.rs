//! Removals that a shard's state has and its log lacks.
//!
//! When a topic is deleted, the shards forget its offsets at once: a new topic of that name must not begin at them. The records that
//! remove them from the log may have to wait, for example until a full disk has free space again.

use std::collections::HashSet;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::KeyValue;

/// Removals of one partition that are still to be written.
#[derive(Debug, Default)]
pub(super) struct UnwrittenRemovals(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    records: Vec<KeyValue>,
    /// The last write failed.
    is_failing: bool,
}

impl UnwrittenRemovals {
    /// Adds removals.
    pub(super) fn add(&self, removals: Vec<KeyValue>) {
        self.0.lock().records.extend(removals);
    }

    /// Takes all removals out, to write them.
    pub(super) fn take(&self) -> Vec<KeyValue> {
        std::mem::take(&mut self.0.lock().records)
    }

    /// Notes that removals were written.
    pub(super) fn on_written(&self) {
        self.0.lock().is_failing = false;
    }

    /// Puts removals back that could not be written. Returns whether this is the first failure in a row, which is worth a log line.
    pub(super) fn on_failed(&self, removals: Vec<KeyValue>) -> bool {
        let mut state = self.0.lock();
        state.records.extend(removals);
        !std::mem::replace(&mut state.is_failing, true)
    }

    /// Drops the removals of keys that later records were written for: they would remove those.
    pub(super) fn drop_replaced(&self, written: &[KeyValue]) {
        let mut state = self.0.lock();
        if !state.records.is_empty() {
            let written: HashSet<&Bytes> = written.iter().map(|record| &record.key).collect();
            state
                .records
                .retain(|removal| !written.contains(&removal.key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_does_not_outlive_a_later_record_of_its_key() {
        let record = |key: &'static str, value: Option<&'static str>| KeyValue {
            key: key.into(),
            value: value.map(Into::into),
        };
        let unwritten = UnwrittenRemovals::default();
        unwritten.add(vec![record("a", None), record("b", None)]);
        unwritten.drop_replaced(&[record("a", Some("new")), record("c", Some("new"))]);
        let removals = unwritten.take();
        assert_eq!(removals, [record("b", None)]);
        assert!(unwritten.on_failed(removals.clone()), "to be logged");
        assert!(!unwritten.on_failed(Vec::new()), "it was logged");
        assert_eq!(unwritten.take(), removals);
    }
}

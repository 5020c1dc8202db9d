//! Knows the changes that this node has accepted and the metadata does not have yet. Limits count them, so that requests at the same time cannot
//! exceed a limit together.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

/// The changes of one kind, by the name of what they create or change.
#[derive(Debug, Default)]
pub struct InFlight<T>(Mutex<Vec<Weak<(String, T)>>>);

/// Counts a change until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct Accepted<T> {
    _change: Arc<(String, T)>,
}

impl<T: Ord + Clone> InFlight<T> {
    /// Accepts a change if `check` allows it. `check` gets the largest value of each name, with the new one, and must read the metadata itself.
    pub fn accept<E>(
        &self,
        name: &str,
        value: T,
        check: impl FnOnce(BTreeMap<String, T>) -> Result<(), E>,
    ) -> Result<Accepted<T>, E> {
        let change = Arc::new((name.to_owned(), value));
        let mut all = self.0.lock();
        all.retain(|change| change.strong_count() > 0);
        let others = all.iter().filter_map(Weak::upgrade);
        let mut changes: Vec<_> = others.chain([Arc::clone(&change)]).collect();
        changes.sort_unstable();
        check(changes.into_iter().map(Arc::unwrap_or_clone).collect())?;
        all.push(Arc::downgrade(&change));
        Ok(Accepted { _change: change })
    }
}

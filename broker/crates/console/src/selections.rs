//! Keeps the ids of the records that reviews have shown. A confirmation acts on these, and does not evaluate its filter again.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use parking_lot::Mutex;
use uuid::Uuid;

/// The oldest selection is dropped above either limit. A record takes 16 bytes.
const SELECTIONS_MAX: usize = 256;
const RECORDS_MAX: usize = 1_000_000;

/// A held record of a selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Selected {
    pub(crate) due: i64,
    pub(crate) id: i64,
}

/// Records by partition, in due order.
pub(crate) type Selection = BTreeMap<i32, Vec<Selected>>;

pub(crate) fn len(selection: &Selection) -> usize {
    selection.values().map(Vec::len).sum()
}

#[derive(Debug, Default)]
pub(crate) struct Selections(Mutex<VecDeque<(String, Arc<Selection>)>>);

impl Selections {
    /// Returns a name for the selection that nobody can guess.
    pub(crate) fn keep(&self, selection: Arc<Selection>) -> String {
        let (name, mut all) = (Uuid::new_v4().to_string(), self.0.lock());
        all.push_back((name.clone(), selection));
        while all.len() > SELECTIONS_MAX
            || all
                .iter()
                .map(|(_, selection)| len(selection))
                .sum::<usize>()
                > RECORDS_MAX
        {
            all.pop_front();
        }
        name
    }

    pub(crate) fn find(&self, name: &str) -> Option<Arc<Selection>> {
        self.0
            .lock()
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, selection)| Arc::clone(selection))
    }
}

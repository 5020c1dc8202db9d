//! Finds out whether a partition still holds a keyed record from before its topic got more partitions. The cancel of such a record can reach another one.

use common::units::TimestampMs;
use parking_lot::Mutex;
use storage::log::Log;

use crate::held::{HeldError, HeldRecords, read::Loader};

/// The most entries of the key index, and the most records, that one call reads.
const KEYS_PER_CALL: usize = 20_000;
const RECORDS_PER_CALL: usize = 200;

/// The progress of the search. A key that has no earlier record never gets one, so the search passes each key once.
#[derive(Debug, Default)]
pub(super) struct EarlierKeys(Mutex<Search>);

#[derive(Debug, Default)]
struct Search {
    grown_ms: i64,
    /// The first key that may have an earlier record; `None` if none has.
    next: Option<Vec<u8>>,
}

impl EarlierKeys {
    /// Continues the search, and returns whether it has found a record. Blocks on the disk.
    pub(super) fn has_key_from_before(
        &self,
        held: &HeldRecords,
        log: &Log,
        grown: TimestampMs,
    ) -> Result<bool, HeldError> {
        let mut search = self.0.lock();
        if std::mem::replace(&mut search.grown_ms, grown.0) != grown.0 {
            search.next = Some(Vec::new());
        }
        let Some(from) = &search.next else {
            return Ok(false);
        };
        let keys = held.keys_from(from, KEYS_PER_CALL)?;
        if keys.is_empty() {
            search.next = None;
            return Ok(false);
        }
        // Without the times of the appends, the timestamps of the records decide alone.
        let later_from = (log.appended_between(None, Some(grown.0)).ok()).and_then(|(_, end)| end);
        let (mut loader, mut read) = (Loader::new(held), 0);
        for (key, keyed) in &keys {
            // Each occurrence of a schedule has a new id.
            if keyed.repeats || later_from.is_none_or(|later| keyed.id.0 < later.0) {
                if loader
                    .load_by_key(key)?
                    .is_some_and(|held| held.created < grown)
                {
                    search.next = Some(key.to_vec());
                    return Ok(true);
                }
                read += 1;
            }
            search.next = Some([key, &[0][..]].concat());
            if read == RECORDS_PER_CALL {
                break;
            }
        }
        Ok(false)
    }
}

//! Lists held records in the order of their schedule keys.

use bytes::Bytes;
use partition::held::{HeldError, read::Loader};
use proto::admin::v1 as pb;

use super::{filter::Filter, recurrence::to_message};
use crate::pages::{self, PAGE_BYTES_MAX, Place};

/// The number of keys that all partitions read together in one round, and the fewest of each.
const KEYS_PER_ROUND: usize = 4_000;
const KEYS_PER_PARTITION_MIN: usize = 16;
/// A page ends after this many rounds, even if few keys have matched.
const ROUNDS_MAX: usize = 25;

/// A schedule key in a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyPosition(Bytes, i32);

impl KeyPosition {
    /// Returns the position of an entry of a list.
    pub(crate) fn of(schedule: &pb::Schedule) -> Self {
        let partition = schedule.message.as_ref().map_or(0, |held| held.partition);
        Self(schedule.schedule_key.clone(), partition)
    }
}

impl Place for KeyPosition {
    fn write(&self) -> String {
        let key: String = self.0.iter().copied().map(char::from).collect();
        (key, self.1).write()
    }

    fn read(text: &str) -> Option<Self> {
        let (key, partition) = <(String, i32)>::read(text)?;
        let key: Result<Vec<u8>, _> = key.chars().map(u8::try_from).collect();
        Some(Self(key.ok()?.into(), partition))
    }
}

/// Returns the entries from `from` on that match the filter, and the start of the next page. Blocks on the disk.
pub(super) fn page(
    filter: &Filter,
    mut from: KeyPosition,
    size: usize,
) -> Result<(Vec<pb::Schedule>, Option<KeyPosition>), HeldError> {
    let partitions = &filter.partitions;
    let at_once = (KEYS_PER_ROUND / partitions.len().max(1)).max(KEYS_PER_PARTITION_MIN);
    let (mut found, mut bytes) = (Vec::new(), 0);
    for _ in 0..ROUNDS_MAX {
        // A partition may have keys from `next` on that were not read.
        let (mut keys, mut next) = (Vec::new(), None::<KeyPosition>);
        for partition in partitions {
            let mut read = partition.held().keys_from(&from.0, at_once)?;
            let position = |key| KeyPosition(key, partition.key.index);
            if read.len() == at_once {
                let last = read.pop().map(|(key, _)| position(key));
                next = next.into_iter().chain(last).min();
            }
            read.retain(|(_, keyed)| keyed.repeats || !filter.is_recurring);
            keys.extend(read.into_iter().map(|(key, _)| (position(key), partition)));
        }
        keys.retain(|(at, _)| *at >= from && next.as_ref().is_none_or(|next| at < next));
        keys.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        for (at, partition) in keys {
            let held = Loader::new(partition.held()).load_by_key(&at.0)?;
            let Some(held) = held.filter(|held| filter.fits(held)) else {
                continue;
            };
            let entry = to_message(partition, &held, None);
            if entry.ended {
                continue;
            }
            bytes += pages::entry_len(&entry);
            if found.len() == size || bytes > PAGE_BYTES_MAX && !found.is_empty() {
                return Ok((found, Some(at)));
            }
            found.push(entry);
        }
        let Some(next) = next else {
            return Ok((found, None));
        };
        from = next;
    }
    Ok((found, Some(from)))
}

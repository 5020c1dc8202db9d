//! Decides which stock partitioners a producer uses.
//!
//! A key agrees with a partitioner by chance once in as many times as there are partitions. So a producer uses a partitioner if it has so many different
//! keys which only that one explains that chance is ruled out, and hardly any which none explains. A producer that chooses partitions itself uses none.
//! One client id can use several: programs share the default id of their library, and a pull job stands for all producers of its inbox.

use std::{cmp::Reverse, time::Duration};

use common::partitioner::Partitioner;
use kafka_compat::records::Placement;
use tokio::time::Instant;

/// The number of sets of partitioners. A set is a number with a bit for each.
const SETS: usize = 1 << Partitioner::ALL.len();
/// The most keys that are kept for a set.
const KEYS_MAX: usize = 64;
/// The keys that are needed for each unexplained one. With fewer, a producer with [`KEYS_MAX`] keys in each set would seem to use a partitioner.
const NEEDED_MIN: u32 = 4;
/// A wrong result has a probability of about 2 to the power of minus this.
const CERTAINTY_BITS: u32 = 20;
/// The keys of a set are forgotten after this time without another record. Some programs hold in the morning, and cancel at night.
const KEPT_FOR: Duration = Duration::from_hours(24);

/// The number of different keys that agree with exactly each set of partitioners.
pub type KeyCounts = [u32; SETS];

/// The keys that agree with one set of partitioners.
#[derive(Debug, Default)]
struct Keys {
    hashes: Vec<u32>,
    seen_at: Option<Instant>,
}

impl Keys {
    fn is_recent(&self, now: Instant) -> bool {
        self.seen_at
            .is_some_and(|at| now.duration_since(at) < KEPT_FOR)
    }
}

/// The recent keys of a client id in a topic.
#[derive(Debug, Default)]
pub(super) struct Evidence([Keys; SETS]);

impl Evidence {
    pub(super) fn add(&mut self, placement: Placement, now: Instant) {
        let Some(keys) = self.0.get_mut(placement.agreeing) else {
            return;
        };
        if !keys.is_recent(now) {
            keys.hashes.clear();
        }
        keys.seen_at = Some(now);
        if keys.hashes.len() < KEYS_MAX && !keys.hashes.contains(&placement.key_hash) {
            keys.hashes.push(placement.key_hash);
        }
    }

    pub(super) fn seen_at(&self) -> Option<Instant> {
        self.0.iter().filter_map(|keys| keys.seen_at).max()
    }

    pub(super) fn counts(&self, now: Instant) -> KeyCounts {
        let count = |keys: &Keys| {
            u32::try_from(keys.hashes.len())
                .ok()
                .filter(|_| keys.is_recent(now))
        };
        self.0.each_ref().map(|keys| count(keys).unwrap_or(0))
    }
}

/// Returns the partitioners that a producer with these keys uses, in a topic with so many partitions.
pub fn partitioners(counts: &KeyCounts, partitions: usize) -> Vec<Partitioner> {
    let needed = CERTAINTY_BITS
        .div_ceil(partitions.max(2).ilog2())
        .max(NEEDED_MIN);
    let members = |set: usize| {
        let all = Partitioner::ALL.into_iter().enumerate();
        all.map(|(bit, of)| (1 << bit, of))
            .filter(move |(member, _)| set & member != 0)
    };
    // The number of keys that agree with exactly these members of a set.
    let explained_by = |members: usize, set: usize| -> u32 {
        let all = counts.iter().enumerate();
        all.filter(|(agreeing, _)| agreeing & set == members)
            .map(|(_, count)| count)
            .sum()
    };
    let is_used = |set: &usize| {
        let unexplained = explained_by(0, *set);
        members(*set).all(|(member, _)| explained_by(member, *set) >= needed * (1 + unexplained))
    };
    let used = (1..SETS)
        .filter(is_used)
        .min_by_key(|set| (Reverse(set.count_ones()), explained_by(0, *set)));
    members(used.unwrap_or(0)).map(|(_, of)| of).collect()
}

#[cfg(test)]
mod tests {
    use Partitioner::{Java, Librdkafka, Sarama};

    use super::*;

    /// Returns the result after each of 2,000 records. `place` gets the number and the key of a record, and returns its partition.
    fn results(
        count: usize,
        keys: usize,
        place: impl Fn(usize, &[u8]) -> usize,
    ) -> Vec<Vec<Partitioner>> {
        let (mut evidence, now) = (Evidence::default(), Instant::now());
        let add = |number: usize| {
            let key = format!("order-{}", number % keys);
            let index = place(number, key.as_bytes()) % count;
            evidence.add(Placement::of(key.as_bytes(), index, count), now);
            partitioners(&evidence.counts(now), count)
        };
        (0..2_000).map(add).collect()
    }

    const COUNTS: [usize; 6] = [2, 3, 4, 6, 12, 100];

    #[test]
    fn a_stock_client_is_recognized_after_twenty_keys_and_never_taken_for_another() {
        for (count, of) in COUNTS
            .into_iter()
            .flat_map(|count| Partitioner::ALL.map(|of| (count, of)))
        {
            let found = results(count, usize::MAX, |_, key| of.partition(key, count));
            assert!(
                found.iter().all(|found| found.is_empty() || *found == [of]),
                "{count} {of:?}"
            );
            assert!(
                found[19..].iter().all(|found| *found == [of]),
                "{count} {of:?}"
            );
        }
    }

    #[test]
    fn a_producer_that_chooses_its_partitions_uses_no_partitioner() {
        for count in COUNTS {
            for keys in [1, 7, usize::MAX] {
                for (number, found) in [
                    results(count, keys, |_, _| 0),
                    results(count, keys, |number, _| number % keys),
                    results(count, keys, |number, _| number % keys / 50),
                ]
                .into_iter()
                .enumerate()
                {
                    assert!(found.iter().all(Vec::is_empty), "{count} {keys} {number}");
                }
            }
        }
    }

    #[test]
    fn two_programs_with_one_client_id_are_told_apart() {
        for count in COUNTS {
            for other in [Librdkafka, Sarama] {
                // The second program begins late, and sends a seventh of the records.
                let found = results(count, usize::MAX, |number, key| {
                    let of = if number > 1_000 && number % 7 == 0 {
                        other
                    } else {
                        Java
                    };
                    of.partition(key, count)
                });
                assert_eq!(found.last().unwrap(), &[Java, other], "{count}");
            }
        }
    }

    #[test]
    fn keys_are_forgotten_after_a_day() {
        let (mut evidence, now) = (Evidence::default(), Instant::now());
        evidence.add(Placement::of(b"a", 0, 2), now);
        assert_eq!(evidence.counts(now).iter().sum::<u32>(), 1);
        assert_eq!(evidence.counts(now + KEPT_FOR), KeyCounts::default());
    }
}

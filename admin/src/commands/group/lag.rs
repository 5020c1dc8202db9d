//! Committed offsets and lag of groups.
//!
//! Lag is the end offset returned by ListOffsets minus the committed offset. It counts offsets, not records. The end offset is one past the
//! last record that a consumer can read, so held records do not add to the lag.

use std::collections::BTreeMap;

use admin_client::wire::{self, Cluster, Code, CoordinatorKind, TopicPartition};
use anyhow::ensure;
use kafka_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};

/// The last version of OffsetFetch with one group per request, which every broker supports.
const OFFSET_FETCH_MAX: i16 = 7;

/// Returns all committed offsets of a group.
pub(super) async fn committed(
    cluster: &mut Cluster,
    group: &str,
) -> anyhow::Result<BTreeMap<TopicPartition, i64>> {
    let request = OffsetFetchRequest::default()
        .with_group_id(wire::group(group))
        .with_topics(None);
    let code = |answer: &OffsetFetchResponse| Code(answer.error_code);
    let key = (CoordinatorKind::Group, group);
    let answer = cluster
        .ask_coordinator(key, (&request, OFFSET_FETCH_MAX), code)
        .await?;
    code(&answer).ok()?;
    let mut committed = BTreeMap::new();
    for reported in answer.topics {
        for partition in reported.partitions {
            let place = TopicPartition {
                topic: reported.name.to_string(),
                partition: partition.partition_index,
            };
            let code = Code(partition.error_code);
            ensure!(
                code.is_ok() || code.is_denied(),
                "cannot read the committed offset of {place}: {code}"
            );
            // -1 means that there is no committed offset.
            if code.is_ok() && partition.committed_offset >= 0 {
                committed.insert(place, partition.committed_offset);
            }
        }
    }
    Ok(committed)
}

/// Returns the lag of a partition. The committed offset can be larger than the end if the topic was deleted and created again.
pub(super) fn of_partition(committed: Option<i64>, end: Option<i64>) -> Option<i64> {
    Some(end?.saturating_sub(committed?).max(0))
}

/// The lag of a group, summed over its partitions.
#[derive(Default)]
pub(super) struct Total {
    sum: Option<i64>,
    /// The partitions whose end is not known now.
    unknown: Vec<String>,
}

impl Total {
    /// Adds a partition that exists. It has no lag if the group has no offset in it.
    pub(super) fn add(&mut self, place: &TopicPartition, end: Option<i64>, lag: Option<i64>) {
        if end.is_none() {
            self.unknown.push(place.to_string());
        }
        self.sum = self.sum.into_iter().chain(lag).reduce(i64::saturating_add);
    }

    /// Returns the sum; `None` if no partition has a lag, or if the sum would be too low.
    pub(super) fn sum(&self) -> Option<i64> {
        self.sum.filter(|_| self.unknown.is_empty())
    }

    /// Returns the sentence about the partitions whose lag is not known, if there are any.
    pub(super) fn unknown(&self, group: &str) -> Option<String> {
        let places = output::first_of(&self.unknown);
        (!self.unknown.is_empty()).then(|| {
            format!("the lag of {group} is not known, because no leader answers for {places}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_the_end_minus_what_was_committed() {
        assert_eq!(of_partition(Some(3), Some(10)), Some(7));
        assert_eq!(of_partition(Some(12), Some(10)), Some(0));
        assert_eq!(of_partition(None, Some(10)), None);
        assert_eq!(of_partition(Some(3), None), None);
    }

    #[test]
    fn a_groups_lag_is_known_only_if_each_end_is() {
        let place = |partition| TopicPartition {
            topic: "t".into(),
            partition,
        };
        let mut total = Total::default();
        total.add(&place(0), Some(10), None);
        assert_eq!((total.sum(), total.unknown("g")), (None, None));
        total.add(&place(1), Some(10), Some(7));
        total.add(&place(2), Some(6), Some(1));
        assert_eq!((total.sum(), total.unknown("g")), (Some(8), None));
        total.add(&place(3), None, None);
        assert_eq!(total.sum(), None);
        assert!(total.unknown("g").unwrap().ends_with("for t-3"));
    }
}

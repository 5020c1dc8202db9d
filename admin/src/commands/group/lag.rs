//! Committed offsets and lag of groups.
//!
//! Lag is the end offset returned by ListOffsets minus the committed offset. It counts offsets, not records. The end offset is one past the
//! last record that a consumer can read, so held records do not add to the lag.

use std::collections::{BTreeMap, BTreeSet};

use admin_client::wire::{self, Cluster, Code, CoordinatorKind, LATEST, TopicPartition};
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
            // -1 means that there is no committed offset.
            if partition.error_code == 0 && partition.committed_offset >= 0 {
                committed.insert(place, partition.committed_offset);
            }
        }
    }
    Ok(committed)
}

/// Returns the end offsets of partitions. Leaves out partitions that do not exist or have no leader.
pub(super) async fn ends(
    cluster: &mut Cluster,
    places: impl IntoIterator<Item = &TopicPartition>,
) -> anyhow::Result<BTreeMap<TopicPartition, i64>> {
    let places: BTreeSet<&TopicPartition> = places.into_iter().collect();
    let asked: Vec<_> = places.into_iter().map(|p| (p.clone(), LATEST)).collect();
    let reported = cluster.offsets(&asked).await?;
    let ends = reported
        .into_iter()
        .filter_map(|(place, end)| Some((place, end.ok()?)));
    Ok(ends.collect())
}

/// Returns the lag of a partition. The committed offset can be larger than the end if the topic was deleted and created again.
pub(super) fn of_partition(committed: Option<i64>, end: Option<i64>) -> Option<i64> {
    Some(end?.saturating_sub(committed?).max(0))
}

/// Returns the sum over all partitions whose lag is known, or `None` if there is no such partition.
pub(super) fn of_group(
    committed: &BTreeMap<TopicPartition, i64>,
    ends: &BTreeMap<TopicPartition, i64>,
) -> Option<i64> {
    let known = committed
        .iter()
        .filter_map(|(place, offset)| of_partition(Some(*offset), ends.get(place).copied()));
    known.reduce(i64::saturating_add)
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
    fn a_groups_lag_is_a_sum_of_what_is_known() {
        let place = |partition| TopicPartition {
            topic: "t".into(),
            partition,
        };
        let committed = BTreeMap::from([(place(0), 3), (place(1), 5), (place(2), 9)]);
        let ends = BTreeMap::from([(place(0), 10), (place(1), 6)]);
        assert_eq!(of_group(&committed, &ends), Some(8));
        assert_eq!(of_group(&committed, &BTreeMap::new()), None);
        assert_eq!(of_group(&BTreeMap::new(), &ends), None);
    }
}

//! Finds and counts the open dead letters of a topic.

use std::{collections::BTreeMap, ops::Range};

use proto::admin::v1 as pb;

use crate::{Result, Visit, browse};

pub(crate) const GROUP_HEADER: &str = "__dlq.errors.group";

/// Selects the dead letters of a group, or of all if it is empty.
pub(crate) fn of_group(group: &str) -> pb::ReplayFilter {
    let value = (!group.is_empty()).then(|| group.to_owned().into());
    pb::ReplayFilter {
        header: Some(pb::Header {
            key: GROUP_HEADER.into(),
            value,
        }),
        ..Default::default()
    }
}

/// Returns how many dead letters at these offsets are not redriven. It reads no record, so it counts those of all groups.
pub(crate) async fn count_open(
    visit: &Visit,
    topic: &str,
    offsets: &BTreeMap<i32, Range<i64>>,
) -> Result<i64> {
    let mut open = browse::count(visit, topic, offsets).await?;
    for block in browse::letter_states(&visit.api, topic).await?.redriven {
        let range = offsets.get(&block.partition).cloned().unwrap_or_default();
        let bits = block
            .bits
            .iter()
            .flat_map(|byte| (0..8).map(move |bit| i64::from(byte >> bit & 1)));
        open -= (block.first_offset..)
            .zip(bits)
            .filter(|(offset, _)| range.contains(offset))
            .map(|(_, bit)| bit)
            .sum::<i64>();
    }
    Ok(open)
}

//! Reads and sets the start offsets of a share group.

use std::collections::{BTreeMap, HashMap};

use admin_client::wire::{self, Cluster, Code, CoordinatorKind, TopicPartition};
use anyhow::ensure;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
    alter_share_group_offsets_request::{
        AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
    },
    describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup,
};
use security::acl::{Operation, Resource};

/// Returns the offset of the first unfinished record in each partition that the group has begun.
pub(super) async fn read(
    cluster: &mut Cluster,
    group: &str,
) -> anyhow::Result<BTreeMap<TopicPartition, i64>> {
    let all_topics = DescribeShareGroupOffsetsRequestGroup::default()
        .with_group_id(wire::group(group))
        .with_topics(None);
    let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![all_topics]);
    let code = |answer: &DescribeShareGroupOffsetsResponse| {
        Code(answer.groups.first().map_or(0, |group| group.error_code))
    };
    let key = (CoordinatorKind::Group, group);
    let answer = cluster.ask_coordinator(key, (&request, 0), code).await?;
    code(&answer).check(None, Operation::Describe, Resource::group(group))?;
    let mut starts = BTreeMap::new();
    for reported in answer.groups.iter().flat_map(|group| &group.topics) {
        for at in &reported.partitions {
            let place = TopicPartition {
                topic: reported.topic_name.to_string(),
                partition: at.partition_index,
            };
            let code = Code(at.error_code);
            ensure!(
                code.is_ok() || code.is_denied(),
                "cannot read the start offset of {place}: {code}"
            );
            if at.start_offset >= 0 {
                starts.insert(place, at.start_offset);
            }
        }
    }
    Ok(starts)
}

/// Sets the offsets of partitions, by topic. Returns the result of each.
pub(super) async fn set(
    cluster: &mut Cluster,
    group: &str,
    offsets: &BTreeMap<&str, Vec<(i32, i64)>>,
) -> anyhow::Result<HashMap<(String, i32), Code>> {
    let topics = offsets.iter().map(|(name, partitions)| {
        let partitions = partitions.iter().map(|(index, offset)| {
            AlterShareGroupOffsetsRequestPartition::default()
                .with_partition_index(*index)
                .with_start_offset(*offset)
        });
        AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(wire::topic(name))
            .with_partitions(partitions.collect())
    });
    let request = AlterShareGroupOffsetsRequest::default()
        .with_group_id(wire::group(group))
        .with_topics(topics.collect());
    let code = |answer: &AlterShareGroupOffsetsResponse| Code(answer.error_code);
    let key = (CoordinatorKind::Group, group);
    let answer = cluster.ask_coordinator(key, (&request, 0), code).await?;
    let message = answer.error_message.as_ref();
    code(&answer).check(message, Operation::Read, Resource::group(group))?;
    let codes = answer.responses.iter().flat_map(|reported| {
        reported.partitions.iter().map(|at| {
            let place = (reported.topic_name.to_string(), at.partition_index);
            (place, Code(at.error_code))
        })
    });
    Ok(codes.collect())
}

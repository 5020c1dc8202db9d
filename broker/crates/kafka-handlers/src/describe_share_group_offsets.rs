//! DescribeShareGroupOffsets (key 90): versions 0 and 1 (KIP-932). v1 adds the lag (KIP-1226), which the codec lacks.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use common::units::{PartitionKey, TopicId};
use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use delivery::PartitionLag;
use kafka_compat::{
    fields::FieldWriter,
    protocol::messages::{
        DescribeShareGroupOffsetsRequest,
        describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as GroupRequest,
    },
    response::Response,
};
use security::acl::{Operation, Resource};

use super::{authorized, group_id};

const WITH_LAG: i16 = 1;

#[derive(Default)]
struct TopicOffsets {
    id: TopicId,
    partitions: Vec<(i32, PartitionLag)>,
    error: Option<Kafka>,
}

impl TopicOffsets {
    fn write(&self, out: FieldWriter, version: i16) -> FieldWriter {
        let message = self.error.and_then(authorized::message);
        let partition = |mut out: FieldWriter, (index, at): &(i32, PartitionLag)| {
            out = out
                .i32(*index)
                .i64(at.start.unwrap_or(-1))
                .i32(at.leader_epoch);
            if version >= WITH_LAG {
                out = out.i64(at.lag.unwrap_or(-1));
            }
            out.error(self.error, message.as_deref()).tags([])
        };
        out.uuid(self.id)
            .array(self.partitions.iter(), partition)
            .tags([])
    }
}

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    version: i16,
    request: DescribeShareGroupOffsetsRequest,
) -> Response {
    let (mut groups, mut seen) = (Vec::new(), HashSet::new());
    for group in &request.groups {
        if seen.insert(&group.group_id) {
            groups.push((&group.group_id, describe(&broker, &caller, group).await));
        }
    }
    let first_error = groups
        .iter()
        .find_map(|(_, topics)| topics.as_ref().err().copied());
    let out = FieldWriter::flexible().array(groups.into_iter(), |out, (id, topics)| {
        let error = topics.as_ref().err().copied();
        let topics = topics.unwrap_or_default().into_iter();
        let out = out.string(id).array(topics, |out, (name, topic)| {
            topic.write(out.string(&name), version)
        });
        out.error(error, None).tags([])
    });
    Response::encoded(out.tags([]).finish(), first_error)
}

async fn describe(
    broker: &Broker,
    caller: &Caller,
    request: &GroupRequest,
) -> Result<BTreeMap<String, TopicOffsets>, Kafka> {
    caller.check(Operation::Describe, Resource::group(&request.group_id))?;
    group_id::refuse_empty(&request.group_id)?;
    let lags = broker.share_state().lag(&request.group_id).await?;
    let (image, mut topics) = (broker.metadata.image(), BTreeMap::<_, TopicOffsets>::new());
    let Some(wanted) = &request.topics else {
        for (key, lag) in lags {
            if let Some(topic) = image
                .topic_by_id(key.topic)
                .filter(|topic| caller.sees_topic(&topic.name))
            {
                let offsets = topics.entry(topic.name.clone()).or_default();
                offsets.id = topic.id;
                offsets.partitions.push((key.index, lag));
            }
        }
        return Ok(topics);
    };
    for wanted in wanted {
        let name = wanted.topic_name.as_str();
        let offsets = topics.entry(name.to_owned()).or_default();
        offsets.error = caller
            .check(Operation::Describe, Resource::topic(name))
            .err();
        if let (Some(topic), None) = (image.topics.get(name), offsets.error) {
            offsets.id = topic.id;
        }
        for &index in &wanted.partitions {
            let lag = lags.get(&PartitionKey {
                topic: offsets.id,
                index,
            });
            offsets
                .partitions
                .push((index, lag.cloned().unwrap_or_default()));
        }
    }
    Ok(topics)
}

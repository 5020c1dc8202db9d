//! AlterShareGroupOffsets (key 91): version 0 (KIP-932). Sets the start offsets of a share group without members, and creates a missing group.

use std::{collections::BTreeMap, sync::Arc};

use common::units::PartitionKey;
use data_plane::{Broker, api::lookup, auth::Caller};
use delivery::StateChange;
use kafka_compat::protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
    alter_share_group_offsets_response::{
        AlterShareGroupOffsetsResponsePartition as PartitionResult,
        AlterShareGroupOffsetsResponseTopic as TopicResult,
    },
};
use security::acl::Operation;

use super::{
    group_id,
    share_state::{self, message},
};

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    broker
        .catch_up_unless(|image| {
            request
                .topics
                .iter()
                .all(|topic| image.topics.contains_key(topic.topic_name.as_str()))
        })
        .await;
    let (image, mut offsets) = (broker.metadata.image(), BTreeMap::new());
    let results = request.topics.into_iter().map(|wanted| {
        let topic = lookup::topic_by_name(&image, (&caller, Operation::Read), &wanted.topic_name);
        let id = topic.map_or_default(|topic| topic.id);
        let partitions = wanted.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            let found = topic.and_then(|topic| lookup::is_there(topic, index));
            offsets.extend(
                found.map(|()| (PartitionKey { topic: id, index }, partition.start_offset)),
            );
            PartitionResult::default()
                .with_partition_index(index)
                .with_error_code(group_id::code(&found))
                .with_error_message(found.err().map(message))
        });
        TopicResult::default()
            .with_partitions(partitions.collect())
            .with_topic_name(wanted.topic_name)
            .with_topic_id(id)
    });
    let (results, response) = (results.collect(), AlterShareGroupOffsetsResponse::default());
    match share_state::change(
        &broker,
        &caller,
        &request.group_id,
        StateChange::Reset(offsets),
    )
    .await
    {
        Ok(_) => response.with_responses(results),
        Err(refused) => response
            .with_error_code(refused.code.code())
            .with_error_message(Some(message(refused))),
    }
}

impl super::ErrorCodes for AlterShareGroupOffsetsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        let partitions = self.responses.iter().flat_map(|topic| &topic.partitions);
        std::iter::once(self.error_code).chain(partitions.map(|partition| partition.error_code))
    }
}

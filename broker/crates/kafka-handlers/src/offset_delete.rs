//! OffsetDelete (key 47): version 0. Deletes the committed offsets of topics that the group is not subscribed to (KIP-496).

use std::sync::Arc;

use data_plane::{Broker, api::lookup, auth::Caller};
use kafka_compat::protocol::messages::{
    OffsetDeleteRequest, OffsetDeleteResponse,
    offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic},
};
use security::acl::{Operation, Resource};

use super::{group_id, partitions_by_topic::PartitionsByTopic};

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let allowed = caller.check(Operation::Delete, Resource::group(&request.group_id));
    if let Err(code) = allowed.and_then(|()| group_id::refuse_empty(&request.group_id)) {
        return OffsetDeleteResponse::default().with_error_code(code.code());
    }
    let image = broker.metadata.image();
    let mut partitions = PartitionsByTopic::new();
    for topic in &request.topics {
        let indexes = topic.partitions.iter().map(|p| (p.partition_index, ()));
        let existing = lookup::topic_by_name(&image, (&caller, Operation::Read), &topic.name);
        partitions.add(&topic.name, existing, indexes);
    }
    let existing = partitions.existing();
    let existing: Vec<(String, i32)> = existing
        .map(|(topic, index, ())| (topic.to_string(), index))
        .collect();
    let deleted = broker.groups.delete_offsets(&request.group_id, &existing);
    let mut deleted = match deleted.await {
        Ok(deleted) => deleted.into_iter(),
        Err(code) => return OffsetDeleteResponse::default().with_error_code(code.code()),
    };
    let topics = partitions.respond(|()| deleted.next().unwrap_or(Ok(())));
    let topics = topics.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(index, code)| {
            OffsetDeleteResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(code)
        });
        OffsetDeleteResponseTopic::default()
            .with_name(name)
            .with_partitions(partitions.collect())
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}

impl super::ErrorCodes for OffsetDeleteResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}

//! DeleteShareGroupOffsets (key 92): version 0 (KIP-932). Deletes the progress of a share group without members in some topics.

use std::sync::Arc;

use coordinators::group::Refused;
use data_plane::{
    Broker,
    api::{error_code::Kafka, lookup},
    auth::Caller,
};
use delivery::StateChange;
use kafka_compat::protocol::messages::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as TopicResult,
};
use security::acl::Operation;

use super::share_state::{self, message};

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let image = broker.metadata.image();
    let ids = request.topics.iter().map(|wanted| {
        lookup::topic_by_name(&image, (&caller, Operation::Read), &wanted.topic_name)
            .map(|topic| topic.id)
    });
    let ids: Vec<_> = ids.collect();
    let change = StateChange::DeleteTopics(ids.iter().flatten().copied().collect());
    let response = DeleteShareGroupOffsetsResponse::default();
    let deleted = match share_state::change(&broker, &caller, &request.group_id, change).await {
        Ok(deleted) => deleted,
        Err(refused) => {
            return response
                .with_error_code(refused.code.code())
                .with_error_message(Some(message(refused)));
        }
    };
    let results = request.topics.into_iter().zip(ids).map(|(wanted, id)| {
        let result = TopicResult::default().with_topic_name(wanted.topic_name);
        let refused = match id {
            Ok(id) if deleted.contains(&id) => return result.with_topic_id(id),
            Ok(_) => Refused::new(
                Kafka::UnknownTopicOrPartition,
                "The group has no offsets in the topic.".into(),
            ),
            Err(code) => code.into(),
        };
        result
            .with_error_code(refused.code.code())
            .with_error_message(Some(message(refused)))
    });
    response.with_responses(results.collect())
}

impl super::ErrorCodes for DeleteShareGroupOffsetsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code).chain(self.responses.iter().map(|topic| topic.error_code))
    }
}

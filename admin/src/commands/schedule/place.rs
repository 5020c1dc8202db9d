//! Finds the partition of a held record. Schedule ids are offsets, so the same id can exist in several partitions.

use admin_client::grpc::{self, Channel};
use anyhow::{bail, ensure};
use proto::admin::v1::{self as pb, topic_service_client::TopicServiceClient};
use tonic::Code;

use super::Client;

/// The largest number of partitions that are searched for an id.
const LOOKED_INTO_MAX: i32 = 256;

/// A held record that is chosen by its schedule id.
#[derive(Debug)]
pub(super) struct RecordChoice {
    pub(super) topic: String,
    /// It is required if the topic has several.
    pub(super) partition: Option<i32>,
    pub(super) id: i64,
}

/// Parses a schedule id. Other commands take a topic in this position, so the error says how to give it here.
pub(super) fn schedule_id(word: &str) -> Result<i64, String> {
    let id = word.parse();
    id.map_err(|_| {
        "a schedule id is a number; give the topic with -t, and a schedule key with --schedule-key"
            .to_owned()
    })
}

impl RecordChoice {
    /// Returns the record's resource name in the admin API.
    pub(super) async fn name(&self, channel: &Channel) -> anyhow::Result<String> {
        Ok(name(&self.topic, self.partition(channel).await?, self.id))
    }

    /// Returns the record's partition.
    pub(super) async fn partition(&self, channel: &Channel) -> anyhow::Result<i32> {
        match self.partition {
            Some(partition) => Ok(partition),
            None => only_partition(channel, &self.topic, self.id).await,
        }
    }
}

/// Returns partition 0 if the topic has no other partition, and else an error with the partitions that hold a record with this id. Does not
/// guess: the intended record may be delivered while another partition holds one with the same id.
pub(super) async fn only_partition(channel: &Channel, topic: &str, id: i64) -> anyhow::Result<i32> {
    let partitions = self::topic(channel, topic).await?.partition_count;
    if partitions == 1 {
        return Ok(0);
    }
    let mut client = Client::new(channel.clone());
    let mut found = Vec::new();
    for partition in 0..partitions.min(LOOKED_INTO_MAX) {
        let name = name(topic, partition, id);
        match client
            .get_scheduled_message(pb::GetScheduledMessageRequest { name })
            .await
        {
            Ok(_) => found.push(format!("-p {partition}")),
            Err(status) if matches!(status.code(), Code::NotFound | Code::FailedPrecondition) => {}
            Err(status) => return Err(grpc::to_error(status)),
        }
    }
    let found = match found.as_slice() {
        [] => "no partition holds a record with this id".to_owned(),
        found => format!("a record with this id is held in {}", found.join(", ")),
    };
    bail!(
        "{topic} has {partitions} partitions, and each has its own schedule ids: choose one with -p ({found})"
    )
}

pub(super) fn name(topic: &str, partition: i32, id: i64) -> String {
    format!("topics/{topic}/partitions/{partition}/scheduledMessages/{id}")
}

/// Returns the partitions of a topic that a filter chooses.
pub(super) fn chosen_partitions(
    filter: &pb::ScheduleFilter,
    topic: &pb::Topic,
) -> anyhow::Result<Vec<i32>> {
    let (all, chosen) = (0..topic.partition_count, &filter.partitions);
    ensure!(
        chosen.iter().all(|index| all.contains(index)),
        "{} has only the partitions 0 to {}",
        topic.name,
        all.end - 1
    );
    Ok(all
        .filter(|index| chosen.is_empty() || chosen.contains(index))
        .collect())
}

pub(super) async fn topic(channel: &Channel, name: &str) -> anyhow::Result<pb::Topic> {
    let request = pb::GetTopicRequest {
        topic: name.to_owned(),
    };
    let answer = TopicServiceClient::new(channel.clone())
        .get_topic(request)
        .await;
    Ok(answer
        .map_err(grpc::to_error)?
        .into_inner()
        .topic
        .unwrap_or_default())
}

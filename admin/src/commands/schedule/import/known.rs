//! Finds the partitions that know the message id of a timer, or hold its schedule key.
//!
//! A partition recognizes only its own ids and keys. An earlier import may have used another partitioner or another number of partitions, and so
//! may a producer. A timer therefore goes to the partition that knows it, and is left out there.

use std::collections::{HashMap, HashSet};

use admin_client::{
    grpc::Channel,
    record_headers::{MESSAGE_ID, SCHEDULE_KEY},
};
use bytes::Bytes;
use output::timer_line::last_header;
use prost::Message;
use proto::admin::v1::{self as pb, topic_service_client::TopicServiceClient};

use super::{Import, placement::Choice};
use crate::commands::schedule::{
    Client, digest::Digest, other_node::owners_of, progress::Progress, retry::call_retried,
};

/// The most message ids of a request.
const IDS_AT_ONCE: usize = 10_000;

impl Import {
    /// Names the partition of each timer that the topic knows.
    pub(super) async fn follow_known(&mut self, channel: &Channel) -> anyhow::Result<()> {
        let used = used_partitions(channel, &self.topic).await?;
        if used.is_empty() {
            return Ok(());
        }
        let mut progress = Progress::begin();
        let mut by_key = HashMap::new();
        let mut by_id = HashMap::new();
        // A file that names partitions can have a key in each. Such timers stay in their partitions.
        let mut in_several = HashSet::new();
        for (chunk, records) in self.records.chunks(IDS_AT_ONCE).enumerate() {
            let mut ids = HashMap::new();
            for (index, (place, _)) in (chunk * IDS_AT_ONCE..).zip(records) {
                let record = pb::ImportedRecord::decode(self.spool.read(*place)?.as_slice())?;
                let header = |name| last_header(&record.headers, name);
                ids.extend(header(MESSAGE_ID).map(|id| (Bytes::copy_from_slice(id), index)));
                if let Some(key) = header(SCHEDULE_KEY).map(|key| Digest::of(0, key))
                    && by_key.insert(key, index).is_some()
                {
                    in_several.insert(key);
                }
            }
            for partition in used.iter().copied() {
                let asked = ids.keys().map(AsRef::as_ref);
                let taken = owners_of(channel, (&self.topic, partition), asked).await?;
                by_id.extend(
                    taken
                        .keys()
                        .filter_map(|id| Some((*ids.get(id)?, partition))),
                );
            }
            progress.show(&format!("{} records are looked up", chunk * IDS_AT_ONCE));
        }
        by_key.retain(|key, index| !by_id.contains_key(index) && !in_several.contains(key));
        let held = held_keys(channel, &self.topic, &by_key).await?;
        for (index, partition) in by_id.into_iter().chain(held) {
            if let Some((_, choice)) = self.records.get_mut(index) {
                *choice = Choice::Named(partition);
            }
        }
        Ok(())
    }
}

/// Returns the partitions that have ever had a record; none if the topic has only one.
async fn used_partitions(channel: &Channel, topic: &pb::Topic) -> anyhow::Result<Vec<i32>> {
    let client = TopicServiceClient::new(channel.clone());
    let mut used = Vec::new();
    for partition in (0..topic.partition_count).filter(|_| topic.partition_count > 1) {
        let request = pb::GetPartitionRequest {
            topic: topic.name.clone(),
            partition,
        };
        let found = call_retried!(client, get_partition, request)
            .await?
            .partition;
        used.extend((found.unwrap_or_default().log_end_offset > 0).then_some(partition));
    }
    Ok(used)
}

/// Returns the index and the partition of each wanted schedule key that is held.
async fn held_keys(
    channel: &Channel,
    topic: &pb::Topic,
    wanted: &HashMap<Digest, usize>,
) -> anyhow::Result<HashMap<usize, i32>> {
    let client = Client::new(channel.clone());
    let mut found = HashMap::new();
    let mut request = pb::ListSchedulesRequest {
        filter: Some(pb::ScheduleFilter {
            topic: topic.name.clone(),
            ..pb::ScheduleFilter::default()
        }),
        page_size: 1_000,
        page_token: String::new(),
    };
    while found.len() < wanted.len() {
        let page = call_retried!(client, list_schedules, request).await?;
        found.extend(page.schedules.iter().filter_map(|held| {
            let index = wanted.get(&Digest::of(0, &held.schedule_key))?;
            Some((*index, held.message.as_ref()?.partition))
        }));
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    Ok(found)
}

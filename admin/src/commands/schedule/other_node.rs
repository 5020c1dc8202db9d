//! Reads the held records of the node that `schedule copy --source` names.

use std::{
    collections::{HashMap, HashSet},
    path::PathBuf,
};

use admin_client::{
    address::{self, ADMIN_PORT},
    contexts::Node,
    grpc,
    record_headers::{ID_LEN_MAX, MESSAGE_ID},
    target::{Named, Target},
};
use bytes::Bytes;
use proto::admin::v1::{
    self as pb, dedup_service_client::DedupServiceClient, topic_service_client::TopicServiceClient,
};

use super::{client::Client, place, retry::call_retried};

/// With these values, a topic keeps no message ids, and so takes no copies of held records.
pub(in crate::commands) const WITHOUT_IDS: [(&str, &str); 2] = [
    ("chronos.dedup.window.ms", "0"),
    ("chronos.schedule.enable", "false"),
];

pub(super) fn keeps_ids(topic: &pb::Topic) -> bool {
    let mut settings = topic.settings.iter();
    !settings.any(|setting| WITHOUT_IDS.contains(&(&setting.name, setting.value().trim())))
}

/// Returns those of up to 10,000 message ids that are taken in a partition, each with the offset or the schedule id of its record.
pub(super) async fn owners_of(
    channel: &grpc::Channel,
    (topic, partition): (&pb::Topic, i32),
    ids: impl Iterator<Item = &[u8]>,
) -> anyhow::Result<HashMap<Bytes, i64>> {
    let message_ids: Vec<_> = ids
        .filter(|id| (1..=ID_LEN_MAX).contains(&id.len()))
        .map(Bytes::copy_from_slice)
        .collect();
    if message_ids.is_empty() || !keeps_ids(topic) {
        return Ok(HashMap::new());
    }
    let request = pb::CheckMessageIdsRequest {
        topic: topic.name.clone(),
        partition,
        message_ids,
    };
    let found = call_retried!(
        DedupServiceClient::new(channel.clone()),
        check_message_ids,
        request
    )
    .await?;
    let uses = found.uses.into_iter();
    let taken = uses.filter(|found| found.state() == pb::MessageIdState::Taken);
    Ok(taken
        .filter_map(|found| Some((found.message_id, found.offset?)))
        .collect())
}

/// A topic on another node.
pub(in crate::commands) struct OtherNode {
    client: Client,
    channel: grpc::Channel,
    pub(in crate::commands) topic: pb::Topic,
}

impl OtherNode {
    pub(in crate::commands) async fn connect(
        address: &str,
        command_config: Option<PathBuf>,
        topic: &str,
    ) -> anyhow::Result<Self> {
        let node = Node {
            admin: Some(address::complete_list(address, ADMIN_PORT)?),
            command_config,
            ..Node::default()
        };
        let target = Target::new(
            Named {
                node,
                context: None,
            },
            Named::default(),
        );
        let channel = grpc::connect(&target.admin().await?, None).await?;
        Ok(Self {
            topic: place::topic(&channel, topic).await?,
            client: Client::new(channel.clone()),
            channel,
        })
    }

    pub(in crate::commands) fn channel(&self) -> &grpc::Channel {
        &self.channel
    }

    pub(super) fn all_of(&self, partition: i32) -> pb::ScheduleFilter {
        pb::ScheduleFilter {
            topic: self.topic.name.clone(),
            partitions: vec![partition],
            ..pb::ScheduleFilter::default()
        }
    }

    pub(super) fn list(&self, filter: pb::ScheduleFilter) -> Pages {
        Pages::new(self.client.clone(), filter)
    }

    pub(super) fn with_topic(&self, records: Vec<pb::ScheduledMessage>) -> pb::HeldRecords {
        pb::HeldRecords {
            topic_id: self.topic.topic_id.clone(),
            records,
            ..pb::HeldRecords::default()
        }
    }

    pub(in crate::commands) fn keeps_ids(&self) -> bool {
        keeps_ids(&self.topic)
    }

    /// Calls [`owners_of`] for a partition of the topic.
    pub(in crate::commands) async fn owners_of(
        &self,
        partition: i32,
        ids: impl Iterator<Item = &[u8]>,
    ) -> anyhow::Result<HashMap<Bytes, i64>> {
        owners_of(&self.channel, (&self.topic, partition), ids).await
    }

    /// Returns the schedule ids of the held records of a partition.
    pub(in crate::commands) async fn held_ids(
        &self,
        partition: i32,
    ) -> anyhow::Result<HashSet<i64>> {
        let mut pages = self.list(self.all_of(partition));
        if let Some(request) = &mut pages.request {
            request.with_values = false;
        }
        let mut ids = HashSet::new();
        while let Some(page) = pages.next().await? {
            ids.extend(page.iter().map(|record| record.schedule_id));
        }
        Ok(ids)
    }

    /// Returns the end of a partition's log. All its schedule ids are lower.
    pub(super) async fn log_end(&self, partition: i32) -> anyhow::Result<i64> {
        let request = pb::GetPartitionRequest {
            topic: self.topic.name.clone(),
            partition,
        };
        let response = TopicServiceClient::new(self.channel.clone())
            .get_partition(request)
            .await;
        let found = response.map_err(grpc::to_error)?.into_inner().partition;
        Ok(found.unwrap_or_default().log_end_offset)
    }

    /// Returns the schedule ids of the records whose copies the target holds. Their message ids are free after the window.
    pub(super) async fn copied_to(
        &self,
        target: Client,
        partition: i32,
    ) -> anyhow::Result<HashSet<i64>> {
        let (mut pages, mut ids) = (Pages::new(target, self.all_of(partition)), HashSet::new());
        let prefix = format!("copy/{}/{partition}/", self.topic.topic_id);
        while let Some(page) = pages.next().await? {
            let headers = page
                .iter()
                .flat_map(|record| &record.headers)
                .filter(|header| header.key == MESSAGE_ID);
            ids.extend(headers.filter_map(|header| {
                str::from_utf8(header.value.as_deref()?)
                    .ok()?
                    .strip_prefix(&prefix)?
                    .parse::<i64>()
                    .ok()
            }));
        }
        Ok(ids)
    }
}

/// Lists held records with their values, 1,000 at a time.
pub(super) struct Pages {
    client: Client,
    request: Option<pb::ListScheduledMessagesRequest>,
}

impl Pages {
    fn new(client: Client, filter: pb::ScheduleFilter) -> Self {
        let request = pb::ListScheduledMessagesRequest {
            filter: Some(filter),
            page_size: 1_000,
            page_token: String::new(),
            with_values: true,
        };
        Self {
            client: client.max_decoding_message_size(usize::MAX),
            request: Some(request),
        }
    }

    pub(super) async fn next(&mut self) -> anyhow::Result<Option<Vec<pb::ScheduledMessage>>> {
        let Some(request) = self.request.take() else {
            return Ok(None);
        };
        let page = self
            .client
            .list_scheduled_messages(request.clone())
            .await
            .map_err(grpc::to_error)?
            .into_inner();
        if !page.next_page_token.is_empty() {
            self.request = Some(pb::ListScheduledMessagesRequest {
                page_token: page.next_page_token,
                ..request
            });
        }
        Ok(Some(page.messages))
    }
}

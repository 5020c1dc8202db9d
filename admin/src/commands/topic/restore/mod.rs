//! `chronosctl topic restore`: brings a deleted topic back from the backup (ADR 41).
//!
//! A [`side_node`] serves the old topic. After its [`checks`], the command copies the [`settings`], the delivered [`records`], the places of the [`groups`], and the held
//! records, in that order. Each step can be repeated.

mod args;
mod checks;
mod groups;
mod records;
mod settings;
mod side_node;

use std::{collections::BTreeMap, process::ExitCode};

use admin_client::{
    command_config::Api,
    endpoint::Endpoint,
    grpc::{self, Channel},
    producer::Producer,
    target::Target,
    time::now_ms,
};
use anyhow::{Context, bail, ensure};
use output::Format;
use proto::admin::v1::{
    self as pb, group_service_client::GroupServiceClient, topic_service_client::TopicServiceClient,
};
use rdkafka::Message;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};
use tonic::Code;

pub use self::args::RestoreArgs;
use self::{
    groups::{Groups, read_groups},
    records::Originals,
    settings::{Raised, Values},
    side_node::SideNode,
};
use crate::commands::{
    schedule::{BULK_TIMEOUT, Copies, OtherNode},
    settings::DEAD_LETTER_ENABLE,
    topic_reader::{Isolation, TopicReader},
};

#[derive(Debug, Serialize)]
struct Restored {
    topic: String,
    /// The delivered records that this run has copied.
    delivered: usize,
    held: i64,
    /// The held records that the topic has already, or whose schedule keys have newer records.
    skipped: i64,
    groups: usize,
}

/// The old topic on the side node, and the cluster that gets it.
struct Restore<'a> {
    args: &'a RestoreArgs,
    admin: Channel,
    bootstrap: Endpoint,
    source: OtherNode,
    source_records: TopicReader,
    /// The groups that had a place in the old topic.
    groups: Groups,
}

pub(super) async fn run(
    target: &Target,
    format: Format,
    args: RestoreArgs,
) -> anyhow::Result<ExitCode> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = crate::commands::hangup::signal()?;
    // The side node and its folder are removed when the work is dropped.
    tokio::select! {
        biased;
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        Some(()) = async { hangup.as_mut()?.recv().await } => {}
        result = Box::pin(restore(target, format, &args)) => return result,
    }
    bail!("interrupted; to continue, repeat the command with --merge")
}

async fn restore(target: &Target, format: Format, args: &RestoreArgs) -> anyhow::Result<ExitCode> {
    let name = &args.name;
    let bootstrap = target.bootstrap().await?;
    let admin = grpc::connect(&target.admin().await?, Some(BULK_TIMEOUT)).await?;
    let existing = find_topic(&admin, name).await?;
    ensure!(
        existing.is_none() || args.merge,
        "the topic {name} exists; to add the records of a deleted topic of that name to it, or to continue an interrupted restore, add --merge"
    );
    let options = args.options_of_restore(&admin, existing.as_ref()).await?;
    let side = SideNode::start(&args.work_dir(), &options).await?;
    let source = Box::pin(OtherNode::connect(&side.admin, None, name)).await?;
    let side_kafka = Endpoint::plaintext(Api::Kafka, &side.kafka);
    let mut groups = read_groups(source.channel(), name).await?;
    groups.retain(|_, places| !places.offsets.is_empty());
    let restore = Restore {
        args,
        admin,
        bootstrap,
        source,
        source_records: TopicReader::open(&side_kafka, name, Isolation::Committed).await?,
        groups,
    };
    let copied_to = Box::pin(restore.check(existing.as_ref())).await?;
    let copied = Box::pin(restore.copy(format, existing.as_ref(), &copied_to)).await;
    copied.context("the restore has not finished; to continue, repeat the command with --merge")
}

async fn find_topic(admin: &Channel, name: &str) -> anyhow::Result<Option<pb::Topic>> {
    let request = pb::GetTopicRequest { topic: name.into() };
    match TopicServiceClient::new(admin.clone())
        .get_topic(request)
        .await
    {
        Err(status) if status.code() == Code::NotFound => Ok(None),
        found => Ok(found.map_err(grpc::to_error)?.into_inner().topic),
    }
}

impl Restore<'_> {
    fn partitions(&self) -> impl Iterator<Item = i32> + use<> {
        0..self.source.topic.partition_count
    }

    async fn partition_states(&self, topic: &pb::Topic) -> anyhow::Result<Vec<pb::Partition>> {
        let mut client = TopicServiceClient::new(self.admin.clone());
        let mut all = Vec::new();
        for partition in 0..topic.partition_count {
            let request = pb::GetPartitionRequest {
                topic: topic.name.clone(),
                partition,
            };
            let found = client
                .get_partition(request)
                .await
                .map_err(grpc::to_error)?;
            all.push(found.into_inner().partition.unwrap_or_default());
        }
        Ok(all)
    }

    async fn copy(
        &self,
        format: Format,
        existing: Option<&pb::Topic>,
        copied_to: &BTreeMap<i32, i64>,
    ) -> anyhow::Result<ExitCode> {
        let name = &self.args.name;
        let old = &self.source.topic;
        let mut wanted = settings::wanted(
            settings::of_backup(old),
            existing.map_or_default(settings::own),
        );
        let oldest_unread = self.oldest_unread(existing.is_some()).await?;
        let unread_ms = oldest_unread.map(|ms| now_ms().saturating_sub(ms));
        let by_time = unread_ms.and_then(|age_ms| settings::keep_by_time(&mut wanted, old, age_ms));
        let topic = self
            .prepare_topic(existing, settings::during_copy(&wanted, old.held > 0))
            .await?;
        let mut copies = Copies::of_restored_topic(self.admin.clone(), name, self.args.overdue);
        if old.held > 0 {
            copies.skip_offsets(&self.source).await?;
        }
        let delivered = self.copy_delivered(&topic, copied_to).await?;
        self.place_groups().await?;
        if old.held > 0 {
            copies.copy_held(&self.source, &topic).await?;
        }
        let partitions = self.partition_states(&topic).await?;
        let bytes = partitions.iter().map(|partition| partition.bytes).max();
        let by_size = unread_ms
            .and(bytes)
            .and_then(|bytes| settings::keep_by_size(&mut wanted, old, bytes));
        self.replace_settings(&topic, wanted).await?;
        let restored = Restored {
            topic: name.clone(),
            delivered,
            held: copies.copied(),
            skipped: copies.skipped(),
            groups: self.groups.len(),
        };
        output::rows(format, &[restored])?;
        for Raised {
            name: setting,
            usual,
        } in by_time.into_iter().chain(by_size)
        {
            output::warn(&format!(
                "{setting} is raised, so that consumers can read the records that they had left; afterwards, run chronosctl topic alter {name} -c {setting}={usual}"
            ));
        }
        Ok(copies.warn_of_left_out())
    }

    /// Copies the delivered records from these offsets on. Returns their number.
    async fn copy_delivered(
        &self,
        topic: &pb::Topic,
        from: &BTreeMap<i32, i64>,
    ) -> anyhow::Result<usize> {
        if self.args.held_only {
            return Ok(0);
        }
        let old = &self.source.topic;
        let mut originals = Originals {
            node: &self.source,
            records: &self.source_records,
            redriven: pb::GetDeadLetterTopicResponse::default(),
            reads_headers: topic.setting(settings::SCHEDULE_ENABLE) != Some("false"),
        };
        if old
            .setting(DEAD_LETTER_ENABLE)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
        {
            let mut client = GroupServiceClient::new(self.source.channel().clone())
                .max_decoding_message_size(usize::MAX);
            let states = client
                .get_dead_letter_topic(pb::GetDeadLetterTopicRequest {
                    topic: old.name.clone(),
                })
                .await;
            originals.redriven = states.map_err(grpc::to_error)?.into_inner();
        }
        let mut producer = Producer::open(&self.bootstrap, &topic.name, None).await?;
        let mut count = 0;
        for partition in self.partitions() {
            let from = from.get(&partition).copied().unwrap_or(0);
            count += records::copy(&originals, &mut producer, partition, from).await?;
        }
        Ok(count)
    }

    /// Returns the lowest timestamp of an unread record, among those to copy and those that the topic has.
    async fn oldest_unread(&self, has_topic: bool) -> anyhow::Result<Option<i64>> {
        let mut times = Vec::new();
        if !self.args.held_only {
            times.extend(self.next_times(&self.source_records, &self.groups)?);
        }
        if has_topic {
            let name = &self.args.name;
            let topic = TopicReader::open(&self.bootstrap, name, Isolation::Uncommitted).await?;
            times.extend(self.next_times(&topic, &read_groups(&self.admin, name).await?)?);
        }
        Ok(times.into_iter().min())
    }

    /// Returns the timestamp of the first unread record of each partition. Without a group, each record is unread.
    fn next_times(&self, topic: &TopicReader, groups: &Groups) -> anyhow::Result<Vec<i64>> {
        let mut times = Vec::new();
        for partition in self.partitions() {
            let places = groups
                .values()
                .filter_map(|places| places.offsets.get(&partition));
            let next = topic
                .read_from(partition, places.min().copied().unwrap_or(0))
                .next();
            times.extend(
                next.transpose()?
                    .and_then(|record| record.timestamp().to_millis()),
            );
        }
        Ok(times)
    }

    /// Creates the topic with these settings, or changes it.
    async fn prepare_topic(
        &self,
        existing: Option<&pb::Topic>,
        mut settings: Values,
    ) -> anyhow::Result<pb::Topic> {
        let topic = self.args.name.clone();
        let partition_count = self.source.topic.partition_count;
        let mut client = TopicServiceClient::new(self.admin.clone());
        if let Some(existing) = existing {
            self.replace_settings(existing, settings).await?;
        } else {
            settings.extend(settings::learned(&self.source.topic));
            let request = pb::CreateTopicRequest {
                topic,
                partition_count: Some(partition_count),
                settings,
                ..pb::CreateTopicRequest::default()
            };
            client.create_topic(request).await.map_err(grpc::to_error)?;
        }
        find_topic(&self.admin, &self.args.name)
            .await?
            .context("the topic was deleted again")
    }

    /// Lets a topic have only these settings of its own.
    async fn replace_settings(&self, topic: &pb::Topic, set: Values) -> anyhow::Result<()> {
        let own = settings::own(topic).into_keys();
        let reset = own.filter(|name| !set.contains_key(name)).collect();
        let request = pb::UpdateTopicConfigRequest {
            topic: self.args.name.clone(),
            set,
            reset,
            validate_only: false,
        };
        let updated = TopicServiceClient::new(self.admin.clone())
            .update_topic_config(request)
            .await;
        updated.map(drop).map_err(grpc::to_error)
    }
}

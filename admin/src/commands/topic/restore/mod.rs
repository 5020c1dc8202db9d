//! `chronosctl topic restore`: brings a deleted topic back from the backup (ADR 41).
//!
//! A [`side_node`] serves the old topic. The command copies its [`settings`], its delivered [`records`], the places of its groups, and its held
//! records, in that order. Each step can be repeated.

mod args;
mod records;
mod settings;
mod side_node;

use std::{collections::BTreeMap, process::ExitCode};

use anyhow::{Context, bail, ensure};
use common::{Retry, topic_patterns::matches_any};
use output::{Format, escape};
use proto::admin::v1::{
    self as pb, forward_service_client::ForwardServiceClient,
    topic_service_client::TopicServiceClient,
};
use rdkafka::Message;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};
use tonic::Code;

pub use self::args::RestoreArgs;
use self::{
    records::{Contents, Place},
    settings::Values,
    side_node::SideNode,
};
use crate::{
    command_config::Api,
    commands::{
        group::places::{self, Places},
        schedule::{BULK_TIMEOUT, Copies, OtherNode},
        topic_reader::{Isolation, TopicReader},
    },
    endpoint::Endpoint,
    grpc::{self, Channel},
    kafka::TIMEOUT,
    producer::Producer,
    target::Target,
    time::now_ms,
    wire::Cluster,
};

const HELD_ONLY: &str = "add --held-only to leave the delivered records out";

/// Groups by id.
type Groups = BTreeMap<String, Places>;

#[derive(Debug, Serialize)]
struct Restored {
    topic: String,
    /// The delivered records that this run has copied.
    delivered: usize,
    held: i64,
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
    let (mut interrupt, mut terminate) = (
        signal(SignalKind::interrupt())?,
        signal(SignalKind::terminate())?,
    );
    // The side node and its folder are removed when the work is dropped.
    tokio::select! {
        biased;
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        result = Box::pin(restore(target, format, &args)) => return result,
    }
    bail!("interrupted; to continue, repeat the command with --merge")
}

async fn restore(target: &Target, format: Format, args: &RestoreArgs) -> anyhow::Result<ExitCode> {
    let (name, bootstrap) = (&args.name, target.bootstrap().await?);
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

/// Reads the groups, and waits while their coordinators load them.
async fn read_groups(admin: &Channel, topic: &str) -> anyhow::Result<Groups> {
    let mut retry = Retry::doubling(TIMEOUT / 100, TIMEOUT / 10).within(6 * TIMEOUT);
    loop {
        match places::read(admin, topic).await {
            Err(_) if retry.pause().await => {}
            result => return result.context("cannot read the groups"),
        }
    }
}

impl Restore<'_> {
    fn partitions(&self) -> impl Iterator<Item = i32> + use<> {
        0..self.source.topic.partition_count
    }

    /// Returns the groups that had a place in a partition, and those places. `now` has the groups of the cluster.
    fn places_in(&self, partition: i32, now: &Groups) -> (Vec<&String>, Vec<Place>) {
        let found = self.groups.iter().filter_map(|(id, places)| {
            let now = now
                .get(id)
                .and_then(|places| places.offsets.get(&partition));
            let place = Place {
                in_backup: *places.offsets.get(&partition)?,
                now: now.copied().unwrap_or(0),
                unread: None,
            };
            Some((id, place))
        });
        found.unzip()
    }

    /// Fails if the copy would double records. Returns for each partition where the copy of delivered records continues.
    async fn check(&self, existing: Option<&pb::Topic>) -> anyhow::Result<BTreeMap<i32, i64>> {
        let (name, old) = (&self.args.name, &self.source.topic);
        ensure!(
            !old.internal,
            "{name} has the state of groups or transactions; only chronosdb restore brings it back"
        );
        let now = read_groups(&self.admin, name).await?;
        let running = now
            .iter()
            .filter(|(id, places)| places.has_members && self.groups.contains_key(*id));
        let running = running
            .map(|(id, _)| escape::line(id).to_string())
            .collect::<Vec<_>>();
        ensure!(
            running.is_empty(),
            "stop the members of these groups, so that they can get their places in the topic: {}",
            running.join(", ")
        );
        let copies_records = !self.args.held_only && !self.source_records.is_empty();
        if copies_records && let Some(job) = self.forward_job().await? {
            bail!(
                "the forward job {job} would send the delivered records again; stop it, or {HELD_ONLY}"
            );
        }
        let mut copied_to = BTreeMap::new();
        let Some(existing) = existing else {
            return Ok(copied_to);
        };
        ensure!(
            existing.partition_count <= old.partition_count,
            "the topic has {} partitions, and had {}, so its keys belong to other partitions; delete it first",
            existing.partition_count,
            old.partition_count
        );
        self.check_committed(existing).await?;
        let topic = TopicReader::open(&self.bootstrap, name, Isolation::Uncommitted).await?;
        for partition in self.partitions().filter(|_| copies_records) {
            let (ids, mut places) = self.places_in(partition, &now);
            let contents = Contents::read(&topic, partition, &old.topic_id, &mut places).await?;
            let next = self
                .source_records
                .read_from(partition, contents.copied_to)
                .next()
                .transpose()?;
            let would_repeat = |place: &Place| {
                place.unread.is_some()
                    && next
                        .as_ref()
                        .is_some_and(|next| next.offset() < place.in_backup)
            };
            if let Some((id, _)) = ids
                .iter()
                .zip(&places)
                .find(|(_, place)| would_repeat(place))
            {
                bail!(
                    "the group {} has not read the new records of {name}-{partition}, so it could not pass over those that it had finished; stop the producers and let it read them, or {HELD_ONLY}",
                    escape::line(id)
                );
            }
            copied_to.insert(partition, contents.copied_to);
        }
        Ok(copied_to)
    }

    /// Waits until the last batch of an interrupted run can be read.
    async fn check_committed(&self, topic: &pb::Topic) -> anyhow::Result<()> {
        let mut client = TopicServiceClient::new(self.admin.clone());
        for partition in 0..topic.partition_count {
            let (mut retry, mut end) = (Retry::every(TIMEOUT / 100).within(TIMEOUT), None);
            loop {
                let request = pb::GetPartitionRequest {
                    topic: topic.name.clone(),
                    partition,
                };
                let found = client
                    .get_partition(request)
                    .await
                    .map_err(grpc::to_error)?;
                let found = found.into_inner().partition.unwrap_or_default();
                if found.high_watermark >= *end.get_or_insert(found.log_end_offset) {
                    break;
                }
                ensure!(
                    retry.pause().await,
                    "the replicas of {}-{partition} are behind; see chronosctl cluster health",
                    topic.name
                );
            }
        }
        Ok(())
    }

    /// Returns the id of a job that forwards the topic.
    async fn forward_job(&self) -> anyhow::Result<Option<String>> {
        let (mut client, mut request) = (
            ForwardServiceClient::new(self.admin.clone()),
            pb::ListForwardJobsRequest::default(),
        );
        loop {
            let page = client
                .list_forward_jobs(request.clone())
                .await
                .map_err(grpc::to_error)?
                .into_inner();
            let forwards = |job: &pb::ForwardJob| {
                job.options
                    .as_ref()
                    .is_some_and(|options| matches_any(&options.topics, &self.args.name))
            };
            let job = page.jobs.into_iter().find(forwards);
            if job.is_some() || page.next_page_token.is_empty() {
                return Ok(job.map(|job| job.job_id));
            }
            request.page_token = page.next_page_token;
        }
    }

    async fn copy(
        &self,
        format: Format,
        existing: Option<&pb::Topic>,
        copied_to: &BTreeMap<i32, i64>,
    ) -> anyhow::Result<ExitCode> {
        let (name, old) = (&self.args.name, &self.source.topic);
        let mut wanted = settings::wanted(
            settings::own(old),
            existing.map(settings::own).unwrap_or_default(),
        );
        let longer = self
            .oldest_unread()?
            .and_then(|ms| settings::longer_retention(old, now_ms().saturating_sub(ms)));
        wanted.extend(longer.map(|(_, ms)| (settings::RETENTION.into(), ms.to_string())));
        let topic = self
            .prepare_topic(existing, settings::during_copy(&wanted))
            .await?;
        let mut copies = Copies::of_topic(self.admin.clone(), name, self.args.overdue);
        if old.held > 0 {
            copies.skip_offsets(&self.source).await?;
        }
        let (mut producer, mut delivered) = (Producer::open(&self.bootstrap, name, None).await?, 0);
        for partition in self.partitions().filter(|_| !self.args.held_only) {
            let from = copied_to.get(&partition).copied().unwrap_or(0);
            delivered += records::copy(
                (&self.source_records, &old.topic_id),
                &mut producer,
                partition,
                from,
            )
            .await?;
        }
        self.place_groups().await?;
        copies.copy_held(&self.source, &topic).await?;
        self.set(settings::to_reset(&wanted), wanted).await?;
        let restored = Restored {
            topic: name.clone(),
            delivered,
            held: copies.copied(),
            groups: self.groups.len(),
        };
        output::rows(format, &[restored])?;
        if let Some((ms, _)) = longer {
            output::warn(&format!(
                "retention.ms is raised, so that the groups can read the records that they had left; afterwards, run chronosctl topic alter {name} -c retention.ms={ms}"
            ));
        }
        Ok(copies.warn_of_left_out())
    }

    /// Returns the lowest timestamp of the next records of the groups.
    fn oldest_unread(&self) -> anyhow::Result<Option<i64>> {
        let mut times = Vec::new();
        for partition in self.partitions().filter(|_| !self.args.held_only) {
            let places = self
                .groups
                .values()
                .filter_map(|places| places.offsets.get(&partition));
            let next = places
                .min()
                .and_then(|from| self.source_records.read_from(partition, *from).next());
            times.extend(
                next.transpose()?
                    .and_then(|record| record.timestamp().to_millis()),
            );
        }
        Ok(times.into_iter().min())
    }

    /// Creates or changes the topic, so that it has the old partitions and these settings.
    async fn prepare_topic(
        &self,
        existing: Option<&pb::Topic>,
        settings: Values,
    ) -> anyhow::Result<pb::Topic> {
        let (topic, partition_count) = (self.args.name.clone(), self.source.topic.partition_count);
        let mut client = TopicServiceClient::new(self.admin.clone());
        if let Some(existing) = existing {
            if existing.partition_count < partition_count {
                let request = pb::AddPartitionsRequest {
                    topic,
                    partition_count,
                    validate_only: false,
                };
                client
                    .add_partitions(request)
                    .await
                    .map_err(grpc::to_error)?;
            }
            self.set(Vec::new(), settings).await?;
        } else {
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

    async fn set(&self, reset: Vec<String>, set: Values) -> anyhow::Result<()> {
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

    /// Moves each group to its first unread record. No group moves back, and none passes a record that is no copy of a finished one.
    async fn place_groups(&self) -> anyhow::Result<()> {
        if self.groups.is_empty() {
            return Ok(());
        }
        let name = &self.args.name;
        let now = read_groups(&self.admin, name).await?;
        let topic = TopicReader::open(&self.bootstrap, name, Isolation::Uncommitted).await?;
        let mut moved = Groups::new();
        for partition in self.partitions() {
            let (ids, mut places) = self.places_in(partition, &now);
            let contents =
                Contents::read(&topic, partition, &self.source.topic.topic_id, &mut places).await?;
            for (id, place) in ids.into_iter().zip(places) {
                let offset = place.unread.unwrap_or(contents.end).max(place.now);
                let has_place = now
                    .get(id)
                    .is_some_and(|places| places.offsets.contains_key(&partition));
                // A share group forgets its finished records in a partition whose place is set.
                if !has_place || offset > place.now {
                    moved
                        .entry(id.clone())
                        .or_default()
                        .offsets
                        .insert(partition, offset);
                }
            }
        }
        let mut cluster = Cluster::connect(&self.bootstrap).await?;
        for (id, mut places) in moved {
            places.is_share_group = self.groups.get(&id).is_some_and(|old| old.is_share_group);
            places::set(&mut cluster, &id, name, &places).await?;
        }
        Ok(())
    }
}

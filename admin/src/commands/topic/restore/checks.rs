//! Refuses a restore that would double records, before it changes anything.

use std::collections::BTreeMap;

use admin_client::{grpc, kafka::TIMEOUT};
use anyhow::{bail, ensure};
use common::{Retry, topic_patterns::matches_any};
use output::escape;
use proto::admin::v1::{self as pb, forward_service_client::ForwardServiceClient};
use rdkafka::Message;

use super::{
    Restore,
    groups::read_groups,
    records::{Contents, GroupPosition},
};
use crate::commands::topic_reader::{Isolation, TopicReader};

const HELD_ONLY: &str = "add --held-only to leave the delivered records out";

impl Restore<'_> {
    /// Fails if the copy would double records. Returns for each partition where the copy of delivered records continues.
    pub(super) async fn check(
        &self,
        existing: Option<&pb::Topic>,
    ) -> anyhow::Result<BTreeMap<i32, i64>> {
        let name = &self.args.name;
        let old = &self.source.topic;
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
        let count = existing.partition_count;
        let old_count = old.partition_count;
        ensure!(
            count <= old_count,
            "the topic has {count} partitions, and had {old_count}, so its keys belong to other partitions; delete it first"
        );
        ensure!(
            count == old_count,
            "the topic has {count} partitions, and had {old_count}; run chronosctl topic grow {name} {old_count} first. The keys of its new records then move: cancels can miss them, and records that were sent again are held twice"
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
            let would_repeat = |place: &GroupPosition| {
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
                    "the group {} has not read the new records of {name}-{partition}, so it could not pass over those that it had finished; stop the producers and let it read them, or give them up with chronosctl group seek, or {HELD_ONLY}",
                    escape::line(id)
                );
            }
            copied_to.insert(partition, contents.copied_to);
        }
        Ok(copied_to)
    }

    /// Waits until the last batch of an interrupted run can be read.
    async fn check_committed(&self, topic: &pb::Topic) -> anyhow::Result<()> {
        let before = self.partition_states(topic).await?;
        let mut retry = Retry::every(TIMEOUT / 100).within(TIMEOUT);
        loop {
            let now = self.partition_states(topic).await?;
            if now
                .iter()
                .zip(&before)
                .all(|(now, before)| now.high_watermark >= before.log_end_offset)
            {
                return Ok(());
            }
            ensure!(
                retry.pause().await,
                "replicas of {} are behind; see chronosctl cluster health",
                topic.name
            );
        }
    }

    /// Returns the id of a job that forwards the topic.
    async fn forward_job(&self) -> anyhow::Result<Option<String>> {
        let mut client = ForwardServiceClient::new(self.admin.clone());
        let mut request = pb::ListForwardJobsRequest::default();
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
}

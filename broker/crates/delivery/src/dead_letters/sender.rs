//! Sends the dead letters of a share partition, one batch at a time.

use std::{convert::Infallible, fmt::Display, sync::Arc};

use common::units::PartitionKey;
use metadata::Topic;
use settings::share_groups::dead_letter_topic;
use tokio::task::spawn_blocking;
use tracing::warn;

use super::{
    letters::{Content, Letters, RECORDS_MAX, Template},
    target::{Failure, Request},
    topic::topic_for,
};
use crate::{
    context::DeliveryContext,
    share_partition::SharePartition,
    state::{ParkedRecord, Plan, Reason},
    window::Window,
    writer::RETRY,
};

/// A producer id is replaced at this sequence, so that sequences never wrap.
const SEQUENCE_MAX: i32 = 1 << 30;

pub(crate) struct Sender<'a> {
    share: &'a SharePartition,
    context: &'a DeliveryContext,
    /// The producer id and the first sequence of the next plan. No other leader makes plans with this id.
    producer: Option<(i64, i32)>,
}

impl<'a> Sender<'a> {
    pub(crate) fn new(share: &'a SharePartition) -> Self {
        Self {
            share,
            context: &share.context,
            producer: None,
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(mut self) -> Infallible {
        let (share, mut retry) = (self.share, RETRY);
        let mut stored = share.stored.subscribe();
        loop {
            let next = self.with_window(|window| window.next_dead_letters(RECORDS_MAX));
            let Some((plan, records)) = next.filter(|(_, records)| !records.is_empty()) else {
                // The share partition has the other end of the channel, so this does not fail.
                let _ = stored.changed().await;
                continue;
            };
            let why = match self.send(plan, records).await {
                Ok(()) => {
                    retry = RETRY;
                    continue;
                }
                Err(Failure::Unknown(why) | Failure::Refused(why)) => why,
                Err(Failure::TooLarge) => {
                    "dead letters do not fit a segment of their topic; raise its segment.bytes"
                        .into()
                }
            };
            // A leader election ends before the longest pause, so it is not reported.
            if retry.is_at_max()
                && self.with_window(|window| window.set_problem(&why)) == Some(true)
            {
                warn!(
                    group = &*share.group,
                    topic = &*share.topic,
                    partition = share.key.index,
                    why,
                    "dead letters wait"
                );
            }
            retry.pause().await;
        }
    }

    fn with_window<R>(&self, work: impl FnOnce(&mut Window) -> R) -> Option<R> {
        self.share
            .with_window(self.share.config(), |window, _| work(window))
    }

    /// Sends the records of a plan. Without one, plans and sends the first of the records.
    async fn send(
        &mut self,
        plan: Option<Plan>,
        mut records: Vec<ParkedRecord>,
    ) -> Result<(), Failure> {
        let config = self.share.config();
        // The target of a plan may never respond again.
        if !config.has_dead_letters {
            self.finish(&records);
            return Ok(());
        }
        let content = if config.copies_records {
            Content::Whole
        } else {
            Content::Nothing
        };
        let (plan, letters) = if let Some(plan) = plan {
            (plan, self.read(&records, content, true).await?)
        } else if let Some(topic) = topic_for(self.context, &self.share.group, &self.share.topic)
            .map_err(Failure::Refused)?
        {
            let letters = self.read(&records, content, false).await?;
            records.truncate(letters.count.into());
            (self.plan(&topic, &records, letters.count).await?, letters)
        } else {
            self.finish(&records);
            return Ok(());
        };
        let version = self.with_window(|window| window.set_plan(Some(plan.clone())));
        let committed = self
            .share
            .commit_of(version.unwrap_or(u64::MAX))
            .wait()
            .await;
        committed
            .map_err(|_| Failure::Unknown("the progress of the group cannot be stored".into()))?;
        let sent = self.call(plan.target, Some((plan.clone(), letters))).await;
        match sent {
            Ok(_) => self.finish(&records),
            Err(failure) if self.is_outdated(&plan, &failure) => {
                self.with_window(|window| window.set_plan(None));
            }
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    async fn plan(
        &mut self,
        topic: &Topic,
        records: &[ParkedRecord],
        count: u16,
    ) -> Result<Plan, Failure> {
        let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let target = PartitionKey {
            topic: topic.id,
            index: self.share.key.index % partitions.max(1),
        };
        let from = self.call(target, None).await?;
        let (producer_id, sequence) = if let Some(next @ (_, ..SEQUENCE_MAX)) = self.producer {
            next
        } else {
            let id = self
                .context
                .producer_ids
                .next(&self.context.store.metadata)
                .await;
            (
                id.map_err(|why| Failure::Unknown(format!("cannot get a producer id: {why}")))?,
                0,
            )
        };
        self.producer = Some((producer_id, sequence + i32::from(count)));
        Ok(Plan {
            target,
            from,
            producer_id,
            sequence,
            offsets: records.iter().map(|record| record.offset).collect(),
        })
    }

    /// Returns whether the topic of a plan is deleted, or does not have the batch and is no longer that of the group.
    fn is_outdated(&self, plan: &Plan, failure: &Failure) -> bool {
        let image = self.context.store.metadata.image();
        let named = dead_letter_topic(image.group_configs.get(&*self.share.group));
        image.topic_by_id(plan.target.topic).is_none_or(|topic| {
            matches!(failure, Failure::Refused(_) | Failure::TooLarge) && named != Some(&topic.name)
        })
    }

    async fn read(
        &self,
        records: &[ParkedRecord],
        content: Content,
        are_planned: bool,
    ) -> Result<Letters, Failure> {
        let unreadable = |why: &dyn Display| {
            Failure::Unknown(format!("the source records cannot be read: {why:#}"))
        };
        let template = Template {
            source: self
                .share
                .source()
                .ok_or_else(|| unreadable(&"another node leads"))?,
            group: Arc::clone(&self.share.group),
            aliases: Arc::clone(&self.context.config.get().schedule_header_aliases),
            content,
        };
        let records = records.to_vec();
        spawn_blocking(move || template.read(&records, are_planned))
            .await
            .map_err(|error| unreadable(&error))?
            .map_err(|error| unreadable(&error))
    }

    async fn call(
        &self,
        target: PartitionKey,
        batch: Option<(Plan, Letters)>,
    ) -> Result<i64, Failure> {
        let request = Request {
            group: self.share.group.to_string(),
            source: self.share.topic.to_string(),
            sender: (self.share.key, self.share.epoch.0),
            target,
            batch,
        };
        let failure = match self.context.call_target(&request).await {
            Err(Failure::Unknown(why)) => why,
            decided => return decided,
        };
        // The topic of a plan need not be the one that the group names now.
        let image = self.context.store.metadata.image();
        let topic = image.topic_by_id(target.topic);
        let name = topic.map_or("a deleted topic", |topic| &topic.name);
        Err(Failure::Unknown(format!(
            "cannot write to partition {} of {name}: {failure}",
            target.index
        )))
    }

    fn finish(&self, records: &[ParkedRecord]) {
        self.with_window(|window| window.finish_dead_letters(records));
        let mut removed = records
            .iter()
            .filter(|record| record.given_up == Some(Reason::Removed));
        if let Some(first) = removed.next() {
            let (share, count) = (self.share, 1 + removed.count() as u64);
            self.context.metrics.shares().removed.inc_by(count);
            warn!(
                group = &*share.group,
                topic = &*share.topic,
                partition = share.key.index,
                first_offset = first.offset,
                count,
                "records were removed from their topic before their next try"
            );
        }
    }
}

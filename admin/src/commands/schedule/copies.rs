//! Sends the requests of `CopyScheduledMessages`, and adds up their results.

use std::{collections::HashMap, process::ExitCode};

use admin_client::{
    grpc,
    record_headers::{COPIED_ID, MESSAGE_ID},
    time::millis,
};
use anyhow::{Context, ensure};
use clap::ValueEnum;
use output::Format;
use prost::Message;
use proto::admin::v1::{self as pb, copy_scheduled_messages_request::Source};
use serde::Serialize;

use super::{
    client::Client, other_node::OtherNode, place::chosen_partitions, request_limits::Size,
    retry::call_retried,
};

/// The node keeps the cancels of so many pages in memory, so their removed records are taken from one listing of the source.
const PAGES_PER_LISTING: usize = 10;
pub(super) const SOURCE_FAILED: &str = "cannot read the source";

/// The treatment of held records whose time has passed.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(in crate::commands) enum Overdue {
    /// Deliver them at once
    Deliver,
    /// Leave them out; schedules continue with their next occurrences
    Drop,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
struct Counts {
    copied: i64,
    duplicate: i64,
    key_changed: i64,
    overdue: i64,
    gone: i64,
    too_old: i64,
    invalid: i64,
    dry_run: bool,
}

/// The copies of one command.
pub(in crate::commands) struct Copies {
    pub(super) client: Client,
    pub(super) filter: pb::ScheduleFilter,
    overdue: pb::OverdueAction,
    counts: Counts,
    problem: Option<String>,
    pub(super) is_dry_run: bool,
    /// The earliest time of the wanted cancels, if it is known.
    pub(super) since_ms: Option<i64>,
    /// Whether the log of a partition begins after that time.
    is_log_short: bool,
    /// The number of schedule ids that the user has named.
    pub(super) named: i64,
    /// See [`pb::HeldRecords::follow_delivered`].
    follow_delivered: bool,
}

impl Copies {
    pub(super) fn new(
        channel: grpc::Channel,
        filter: pb::ScheduleFilter,
        overdue: Option<Overdue>,
    ) -> Self {
        Self {
            client: Client::new(channel),
            filter,
            overdue: match overdue {
                None => pb::OverdueAction::Unspecified,
                Some(Overdue::Deliver) => pb::OverdueAction::Deliver,
                Some(Overdue::Drop) => pb::OverdueAction::Drop,
            },
            counts: Counts::default(),
            problem: None,
            is_dry_run: false,
            since_ms: None,
            is_log_short: false,
            named: 0,
            follow_delivered: false,
        }
    }

    /// Prepares copies of all held records of a topic whose delivered records are copied first.
    pub(in crate::commands) fn of_restored_topic(
        channel: grpc::Channel,
        topic: &str,
        overdue: Overdue,
    ) -> Self {
        let filter = pb::ScheduleFilter {
            topic: topic.into(),
            ..pb::ScheduleFilter::default()
        };
        Self {
            follow_delivered: true,
            ..Self::new(channel, filter, Some(overdue))
        }
    }

    pub(in crate::commands) fn copied(&self) -> i64 {
        self.counts.copied
    }

    pub(super) fn key_changed(&self) -> i64 {
        self.counts.key_changed
    }

    pub(in crate::commands) fn skipped(&self) -> i64 {
        self.counts.duplicate + self.counts.key_changed
    }

    /// Lets each partition leave the offsets of the source unused, so that no new record gets an old schedule id.
    pub(in crate::commands) async fn skip_offsets(
        &mut self,
        source: &OtherNode,
    ) -> anyhow::Result<()> {
        for partition in 0..source.topic.partition_count {
            self.filter.partitions = vec![partition];
            let held = pb::HeldRecords {
                log_end_offset: source.log_end(partition).await.context(SOURCE_FAILED)?,
                ..source.with_topic(Vec::new())
            };
            self.send(Source::Held(held)).await?;
        }
        self.filter.partitions.clear();
        Ok(())
    }

    pub(super) async fn undo(
        &mut self,
        cancelled: &pb::CancelledRecords,
        topic: &pb::Topic,
        source: Option<&OtherNode>,
    ) -> anyhow::Result<()> {
        ensure!(
            source.is_none_or(|source| source.topic.topic_id == topic.topic_id),
            "the source has another topic of this name; to copy its held records, name no cancels"
        );
        let mut result = Ok(());
        for partition in chosen_partitions(&self.filter, topic)? {
            let source = source.filter(|source| partition < source.topic.partition_count);
            let undone = self.undo_in(partition, cancelled, source).await;
            // Retention may be about to remove the records of the other partitions.
            result = result.and(undone.with_context(|| format!("partition {partition}")));
        }
        result
    }

    /// Takes the records from the log, and those that it lacks from the source.
    async fn undo_in(
        &mut self,
        partition: i32,
        cancelled: &pb::CancelledRecords,
        source: Option<&OtherNode>,
    ) -> anyhow::Result<()> {
        self.filter.partitions = vec![partition];
        let mut next = Some(0);
        while let Some(first_id) = next {
            let mut removed = HashMap::new();
            for _ in 0..PAGES_PER_LISTING {
                let Some(from_schedule_id) = next else { break };
                let page = pb::CancelledRecords {
                    from_schedule_id,
                    ..cancelled.clone()
                };
                let done = self.send(Source::Cancelled(page)).await?;
                next = done.next_schedule_id;
                removed.extend(done.removed);
            }
            if let Some(source) = source.filter(|_| !removed.is_empty()) {
                let cancelled = pb::CancelledRecords {
                    from_schedule_id: first_id,
                    ..cancelled.clone()
                };
                self.undo_removed(partition, &cancelled, source, removed)
                    .await?;
            }
        }
        Ok(())
    }

    /// Takes the records with these schedule ids from the source. `removed` says whether each is counted as gone.
    async fn undo_removed(
        &mut self,
        partition: i32,
        cancelled: &pb::CancelledRecords,
        source: &OtherNode,
        mut removed: HashMap<i64, bool>,
    ) -> anyhow::Result<()> {
        // A record can have another time there.
        let mut pages = source.list(source.all_of(partition));
        while let Some(mut page) = pages.next().await.context(SOURCE_FAILED)? {
            page.retain(|record| {
                removed
                    .remove(&record.schedule_id)
                    .inspect(|is_gone| self.counts.gone -= i64::from(*is_gone))
                    .is_some()
            });
            for records in self
                .requests(page)
                .into_iter()
                .filter(|records| !records.is_empty())
            {
                let originals = Some(source.with_topic(records));
                self.send(Source::Cancelled(pb::CancelledRecords {
                    originals,
                    ..cancelled.clone()
                }))
                .await?;
            }
        }
        Ok(())
    }

    pub(in crate::commands) async fn copy_held(
        &mut self,
        source: &OtherNode,
        target: &pb::Topic,
    ) -> anyhow::Result<()> {
        let count = source.topic.partition_count;
        let own = target.partition_count;
        ensure!(
            count == own,
            "the topic has {count} partitions on the source and {own} here, so keys belong to other partitions; add partitions to the smaller one"
        );
        for partition in chosen_partitions(&self.filter, target)? {
            self.filter.partitions = vec![partition];
            let copied = source.copied_to(self.client.clone(), partition).await?;
            let log_end_offset = source.log_end(partition).await.context(SOURCE_FAILED)?;
            let mut pages = source.list(self.filter.clone());
            while let Some(mut page) = pages.next().await.context(SOURCE_FAILED)? {
                let duplicates = page
                    .extract_if(.., |record| copied.contains(&record.schedule_id))
                    .count();
                self.counts.duplicate += i64::try_from(duplicates)?;
                for mut records in self.requests(page) {
                    let held = pb::HeldRecords {
                        id_owners: self.id_owners(source, partition, &mut records).await?,
                        log_end_offset,
                        follow_delivered: self.follow_delivered,
                        ..source.with_topic(records)
                    };
                    self.send(Source::Held(held)).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns the schedule ids of the records whose copies keep their message ids, so that a restored topic knows them if they are sent again.
    /// The copy that an undo has made gets the id of its cancelled original back.
    async fn id_owners(
        &self,
        source: &OtherNode,
        partition: i32,
        records: &mut [pb::ScheduledMessage],
    ) -> anyhow::Result<Vec<i64>> {
        if !self.follow_delivered {
            return Ok(Vec::new());
        }
        let value = |record: &pb::ScheduledMessage, name: &str| {
            record
                .headers
                .iter()
                .rfind(|header| header.key == name)?
                .value
                .clone()
        };
        let ids = records
            .iter()
            .flat_map(|record| [MESSAGE_ID, COPIED_ID].map(|name| value(record, name)));
        let ids: Vec<_> = ids.flatten().collect();
        let owners = source
            .owners_of(partition, ids.iter().map(AsRef::as_ref))
            .await;
        let owners = owners.context(SOURCE_FAILED)?;
        let mut found = Vec::new();
        for record in records {
            let Some(id) = value(record, MESSAGE_ID) else {
                continue;
            };
            let cancelled = value(record, COPIED_ID).and_then(|first| owners.get(&first));
            if cancelled.is_some_and(|original| {
                id == format!("copy/{}/{partition}/{original}", source.topic.topic_id)
            }) {
                let first = value(record, COPIED_ID);
                record
                    .headers
                    .retain(|header| ![MESSAGE_ID, COPIED_ID].contains(&header.key.as_str()));
                record.headers.push(pb::Header {
                    key: MESSAGE_ID.into(),
                    value: first,
                });
                found.push(record.schedule_id);
            } else if owners.get(&id) == Some(&record.schedule_id) {
                found.push(record.schedule_id);
            }
        }
        Ok(found)
    }

    /// Divides a page into the records of requests. Counts those that no request can have.
    fn requests(&mut self, page: Vec<pb::ScheduledMessage>) -> Vec<Vec<pb::ScheduledMessage>> {
        let mut requests = Vec::new();
        let mut records = Vec::new();
        let mut size = Size::default();
        for record in page {
            let content = [&record.key, &record.value];
            let is_cut = record.value.is_none() && record.value_bytes > 0;
            let bytes = if is_cut {
                usize::MAX
            } else {
                record.encoded_len()
            };
            match Size::of(bytes, content, &record.headers) {
                _ if record.create_time.is_none() => self.counts.gone += 1,
                Err(why) => {
                    self.counts.invalid += 1;
                    (self.problem).get_or_insert_with(|| format!("{} {why}", record.name));
                }
                Ok(own) => {
                    size = size.with(own).unwrap_or_else(|| {
                        requests.push(std::mem::take(&mut records));
                        own
                    });
                    records.push(record);
                }
            }
        }
        requests.push(records);
        requests
    }

    pub(super) async fn send(
        &mut self,
        source: Source,
    ) -> anyhow::Result<pb::CopyScheduledMessagesResponse> {
        let request = pb::CopyScheduledMessagesRequest {
            filter: Some(self.filter.clone()),
            source: Some(source),
            overdue: self.overdue.into(),
            dry_run: self.is_dry_run,
        };
        let done = call_retried!(self.client, copy_scheduled_messages, request).await?;
        self.is_log_short |= self
            .since_ms
            .is_some_and(|since| since < millis(done.log_start_time.as_ref()));
        let counts = &mut self.counts;
        counts.copied += done.copied;
        counts.duplicate += done.duplicate;
        counts.key_changed += done.key_changed;
        counts.overdue += done.overdue;
        counts.gone += done.gone;
        counts.too_old += done.too_old;
        counts.invalid += done.invalid;
        if done.invalid > 0 {
            self.problem.get_or_insert_with(|| done.problem.clone());
        }
        Ok(done)
    }

    pub(super) fn report(
        self,
        format: Format,
        done: anyhow::Result<()>,
    ) -> anyhow::Result<ExitCode> {
        let is_empty = self.counts == Counts::default();
        let counts = Counts {
            dry_run: self.is_dry_run,
            ..self.counts.clone()
        };
        if done.is_ok() || !is_empty {
            output::rows(format, std::slice::from_ref(&counts))?;
        }
        done?;
        let code = self.warn_of_left_out();
        if is_empty {
            output::warn("no record matches; check the topic and the options");
            return Ok(ExitCode::FAILURE);
        }
        Ok(code)
    }

    /// Explains the records that an import has skipped, which is no failure.
    pub(super) fn warn_of_skipped(&self) {
        if self.counts.duplicate > 0 {
            output::warn(
                "duplicates are skipped: the topic has had their message ids, probably from an earlier import; if you have cancelled them to import them again, add --as-new with a new label",
            );
        }
        if self.counts.key_changed > 0 {
            output::warn(
                "the topic holds some of the schedule keys already, and keeps its own records for them",
            );
        }
    }

    /// Prints why records are left out, and fails if there are such records.
    pub(in crate::commands) fn warn_of_left_out(self) -> ExitCode {
        let counts = self.counts;
        let invalid = format!(
            "the topic does not accept some records, for example: {}",
            self.problem.unwrap_or_default()
        );
        let found = counts.copied
            + counts.duplicate
            + counts.key_changed
            + counts.overdue
            + counts.gone
            + counts.too_old;
        let problems = [
            (
                self.is_log_short,
                "retention has removed a part of the log from that time, so more records may be gone than are counted",
            ),
            (
                found < self.named,
                "the log has no matching cancel for some of the schedule ids",
            ),
            (
                counts.overdue > 0 && self.overdue == pb::OverdueAction::Unspecified,
                "overdue records are left out; repeat the command with --overdue deliver or --overdue drop",
            ),
            (
                counts.gone > 0,
                "some records are gone: retention, compaction or damage has removed them, or the history of their schedule keys; for removed records, --source can name a restore that holds them",
            ),
            (
                counts.too_old > 0,
                "some cancels are older than chronos.dedup.window.ms; if they were never undone, raise it and repeat the command",
            ),
            (counts.invalid > 0, invalid.as_str()),
        ];
        let mut code = ExitCode::SUCCESS;
        for (_, text) in problems.into_iter().filter(|(is_there, _)| *is_there) {
            output::warn(text);
            code = ExitCode::FAILURE;
        }
        code
    }
}

//! `chronosctl schedule export`: prints the held records of a topic as JSON lines, in the order of their due times.
//!
//! The records are read in the order of the log. A list by due time would miss a record that is moved to an earlier time meanwhile.

use std::{
    cmp::Reverse,
    io::{IsTerminal, stdout},
    process::ExitCode,
};

use admin_client::{
    grpc::{self, Channel},
    record_headers::SCHEDULE_KEY,
    time::millis,
};
use anyhow::{Context, ensure};
use output::timer_line::{TimerLine, last_header};
use proto::admin::v1 as pb;

use super::{
    Client, Filter,
    digest::Digest,
    filter::only_paused,
    place,
    progress::Progress,
    retry::call_retried,
    spool::{Spool, Spooled},
};

/// So many bytes are printed at once.
const PRINTED_BYTES: usize = 256 << 10;

/// A record that was found. The fields are in the order of the output.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    due_ms: i64,
    partition: i32,
    schedule_id: i64,
    /// The hash of the partition with the schedule key, or else of the record's name. A record that changes can be found twice.
    identity: Digest,
    line: Spooled,
}

struct Export {
    client: Client,
    topic: pb::Topic,
    spool: Spool,
    entries: Vec<Entry>,
}

pub(super) async fn run(channel: &Channel, filter: Filter) -> anyhow::Result<ExitCode> {
    let is_by_time = filter.is_by_time();
    let filter = filter.into_message();
    let mut export = Export {
        client: Client::new(channel.clone()).max_decoding_message_size(usize::MAX),
        topic: place::topic(channel, &filter.topic).await?,
        spool: Spool::create()?,
        entries: Vec::new(),
    };
    let mut progress = Progress::begin();
    for partition in place::chosen_partitions(&filter, &export.topic)? {
        let read = export.read(&filter, partition, &mut progress).await;
        read.with_context(|| format!("nothing is exported: cannot read partition {partition}"))?;
    }
    drop(progress);
    if is_by_time {
        let paused = export.count(only_paused(filter)).await;
        let paused = paused.context("nothing is exported: cannot count the paused schedules")?;
        if paused > 0 {
            output::warn(&format!(
                "paused schedules that are left out, because they have no due time: {paused}; export them with --paused"
            ));
        }
    }
    export.print()
}

impl Export {
    async fn read(
        &mut self,
        filter: &pb::ScheduleFilter,
        partition: i32,
        progress: &mut Progress,
    ) -> anyhow::Result<()> {
        let mut request = pb::SearchScheduledMessagesRequest {
            filter: Some(pb::ScheduleFilter {
                partitions: vec![partition],
                ..filter.clone()
            }),
            page_size: 1_000,
            include_ended: filter.deliver_after.is_none(),
            ..Default::default()
        };
        loop {
            let page = call_retried!(self.client, search_scheduled_messages, request).await?;
            ensure!(page.problem.is_empty(), "{}", page.problem);
            for found in page.messages {
                if let Some(held) = self.whole(found).await? {
                    self.add(&held)?;
                }
            }
            progress.show(&format!("{} records are read", self.entries.len()));
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                return Ok(());
            }
        }
    }

    /// Returns the number of records that match a filter.
    async fn count(&self, filter: pb::ScheduleFilter) -> anyhow::Result<usize> {
        let mut request = pb::ListScheduledMessagesRequest {
            filter: Some(filter),
            page_size: 1_000,
            ..Default::default()
        };
        let mut count = 0;
        loop {
            let page = call_retried!(self.client, list_scheduled_messages, request).await?;
            count += page.messages.len();
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                return Ok(count);
            }
        }
    }

    /// Returns a record with the parts that were too large for its page; `None` if it is not held any more.
    async fn whole(
        &self,
        found: pb::ScheduledMessage,
    ) -> anyhow::Result<Option<pb::ScheduledMessage>> {
        if found.value.is_some() || found.value_bytes == 0 && !found.headers.is_empty() {
            return Ok(Some(found));
        }
        let request = pb::GetScheduledMessageRequest { name: found.name };
        let is_gone = |error: &anyhow::Error| {
            let mut reasons = ["NOT_FOUND", "ALREADY_DELIVERED", "EXPIRED"].into_iter();
            reasons.any(|reason| grpc::has_reason(error, reason))
        };
        match call_retried!(self.client, get_scheduled_message, request).await {
            Err(error) if is_gone(&error) => Ok(None),
            response => Ok(response?.message),
        }
    }

    fn add(&mut self, held: &pb::ScheduledMessage) -> anyhow::Result<()> {
        let line = serde_json::to_vec(&TimerLine::new(held, &self.topic))?;
        self.entries.push(Entry {
            due_ms: millis(held.deliver_time.as_ref()),
            partition: held.partition,
            schedule_id: held.schedule_id,
            identity: match last_header(&held.headers, SCHEDULE_KEY) {
                Some(key) => Digest::of(held.partition.into(), key),
                None => Digest::of(-1, held.name.as_bytes()),
            },
            line: self.spool.push(&line)?,
        });
        Ok(())
    }

    /// Prints the last state of each record that was found.
    fn print(mut self) -> anyhow::Result<ExitCode> {
        let entries = &mut self.entries;
        entries.sort_unstable_by_key(|entry| (entry.identity, Reverse(entry.line)));
        entries.dedup_by_key(|entry| entry.identity);
        entries.sort_unstable();
        let mut lines = Vec::new();
        for entry in entries.iter() {
            lines.extend(self.spool.read(entry.line)?);
            lines.push(b'\n');
            if lines.len() >= PRINTED_BYTES {
                print(&std::mem::take(&mut lines));
            }
        }
        print(&lines);
        output::warn(&format!("exported records: {}", entries.len()));
        Ok(ExitCode::SUCCESS)
    }
}

fn print(lines: &[u8]) {
    if stdout().is_terminal() && !lines.is_empty() {
        output::text(&String::from_utf8_lossy(lines));
    } else {
        output::bytes(lines);
    }
}

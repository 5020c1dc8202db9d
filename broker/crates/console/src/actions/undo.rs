//! Holds copies of cancelled records again: of one, of those of one action, or of those of a time range.

use maud::{Markup, html};
use proto::{
    admin::v1::{self as pb, copy_scheduled_messages_request::Source},
    time::{millis, timestamp},
};

use super::plan::{Done, Plan};
use crate::{
    Api, Error, Link, Result, Visit,
    command::Command,
    times::utc,
    view::{
        comparison::Comparison,
        form,
        numbers::{count, counted},
        parts::{sentence, topic_link},
        payload::preview,
    },
};

/// The parameter that a confirmation has.
const REVIEWED: &str = "reviewed";

pub(super) fn form(visit: &Visit) -> Markup {
    html! {
        div.row { (form::text(visit, "topic", "Topic", "")) (form::text(visit, "key", "Only this key", "")) }
        div.row { (form::time(visit, "since", "Cancelled from")) (form::time(visit, "until", "Cancelled before (empty: now)")) }
        (form::select(visit, "overdue", "Records whose due time has passed", &[("", "Leave them out"), ("deliver", "Deliver them at once")]))
    }
}

/// The cancels to undo.
struct Undo {
    api: Api,
    filter: pb::ScheduleFilter,
    cancelled: pb::CancelledRecords,
    overdue: pb::OverdueAction,
}

impl Undo {
    /// Shows the topic before and after. The API counts cancelled records without naming them, so only one with a known id has details.
    async fn comparison(&self, visit: &Visit, copied: i64) -> Markup {
        // A confirmation shows nothing.
        if visit.params.has(REVIEWED) {
            return html! {};
        }
        let mut comparison = Comparison::default();
        if let Ok(topic) = visit.topic(&self.filter.topic).await {
            let [before, after] =
                [topic.held, topic.held + copied].map(|held| html! { (count(held)) });
            comparison.row("Held records of the topic", before, after);
        }
        if let Some(history) = self.history().await {
            if !history.schedule_key.is_empty() {
                comparison.bytes("Schedule key", [Some(&history.schedule_key[..]); 2]);
            }
            if let Some(due) = history
                .events
                .iter()
                .rev()
                .find_map(|event| event.deliver_time)
            {
                comparison.row(
                    "Due",
                    html! { "cancelled" },
                    visit.times.show_relative(millis(Some(&due))),
                );
            }
        }
        comparison.table()
    }

    /// Returns the history of the only record, if the undo has its id.
    async fn history(&self) -> Option<pb::GetScheduleHistoryResponse> {
        let request = pb::GetScheduleHistoryRequest {
            topic: self.filter.topic.clone(),
            partitions: self.filter.partitions.clone(),
            schedule_id: Some(*self.cancelled.schedule_ids.first()?),
            ..Default::default()
        };
        let history = self.api.schedule().get_schedule_history(request).await;
        Some(history.ok()?.into_inner())
    }

    /// Returns the number of copies, and sentences about the other records.
    async fn run(&self, dry_run: bool) -> Result<(i64, String)> {
        let mut pages = Vec::new();
        for partition in &self.filter.partitions {
            let mut next = Some(0);
            while let Some(from_schedule_id) = next {
                let request = pb::CopyScheduledMessagesRequest {
                    filter: Some(pb::ScheduleFilter {
                        partitions: vec![*partition],
                        ..self.filter.clone()
                    }),
                    source: Some(Source::Cancelled(pb::CancelledRecords {
                        from_schedule_id,
                        ..self.cancelled.clone()
                    })),
                    overdue: self.overdue.into(),
                    dry_run,
                };
                let mut page = self
                    .api
                    .schedule()
                    .copy_scheduled_messages(request)
                    .await?
                    .into_inner();
                next = page.next_schedule_id;
                page.removed.clear();
                pages.push(page);
            }
        }
        let sum =
            |of: fn(&pb::CopyScheduledMessagesResponse) -> i64| pages.iter().map(of).sum::<i64>();
        let mut others = Done::counts([
            ("Undone before", sum(|page| page.duplicate)),
            (
                "With a newer record of their schedule key",
                sum(|page| page.key_changed),
            ),
            (
                "Not delivered, because their due time has passed",
                sum(|page| page.overdue),
            ),
            ("Gone from the log", sum(|page| page.gone)),
            (
                "Cancelled before chronos.dedup.window.ms",
                sum(|page| page.too_old),
            ),
            ("Refused by the topic", sum(|page| page.invalid)),
        ]);
        if sum(|page| page.overdue) > 0 {
            others += " The form \"Undo cancels\" can deliver those whose due time has passed.";
        }
        if self.cancelled.start_time.is_some_and(|since| {
            pages.iter().any(|page| {
                page.log_start_time
                    .is_some_and(|start| start.seconds >= since.seconds)
            })
        }) {
            others += " Retention may have removed further cancels.";
        }
        Ok((sum(|page| page.copied), others))
    }
}

pub(super) async fn plan(visit: &Visit) -> Result<Plan> {
    let Visit { params, times, .. } = visit;
    let (topic, partition, id) = (
        params.required("topic")?,
        params.number::<i32>("partition")?,
        params.number::<i64>("id")?,
    );
    let since = times.read(params, "since")?;
    // Later cancels are not in the review.
    let until = since.and(Some(
        times
            .read(params, "until")?
            .map_or(times.now, |until| until.min(times.now)),
    ));
    if since.is_none() && !params.has("request") && partition.zip(id).is_none() {
        return Err(Error::invalid(
            "enter the time from which cancels are undone",
        ));
    }
    let delivers = params.word("overdue") == "deliver";
    let partitions = (0..visit.topic(&topic).await?.partition_count)
        .filter(|index| partition.is_none_or(|only| only == *index));
    let undo = Undo {
        api: visit.api.clone(),
        filter: pb::ScheduleFilter {
            topic: topic.clone(),
            partitions: partitions.collect(),
            key: params.optional("key"),
            ..Default::default()
        },
        cancelled: pb::CancelledRecords {
            start_time: since.map(timestamp),
            end_time: until.map(timestamp),
            request_id: params.word("request"),
            schedule_ids: Vec::from_iter(id),
            ..Default::default()
        },
        overdue: if delivers {
            pb::OverdueAction::Deliver
        } else {
            pb::OverdueAction::Drop
        },
    };
    let (copied, others) = undo.run(true).await?;
    if copied == 0 {
        return Err(Error::invalid(format!("No cancel can be undone.{others}")));
    }
    let summary = html! {
        p { "This holds " strong { (counted(copied, "record")) } " of " (topic_link(&topic)) " again, with the same times and new schedule ids." }
        @if let Some((since, until)) = since.zip(until) { p {
            "They were cancelled from " (times.show(since)) " until " (times.show(until))
            @if params.has("key") { ", and have the key " (preview(Some(params.bytes("key")))) } "."
        } }
        (undo.comparison(visit, copied).await)
        @if delivers { p { "Records whose due time has passed are delivered at once." } }
        @if !others.is_empty() { p.notice.warning { "Others are left out." (sentence(&others)) } }
    };
    let command = id
        .iter()
        .map(i64::to_string)
        .fold(Command::new("schedule copy"), Command::argument)
        .option("topic", &topic);
    let command = ["partition", "request", "key"]
        .iter()
        .fold(command, |command, name| {
            command.options(name, params.optional(name))
        });
    let [since, until] = [since, until].map(|time| time.map_or_default(utc));
    let command = command
        .options(
            "cancelled",
            (!since.is_empty()).then(|| format!("{since}..{until}")),
        )
        .option("overdue", if delivers { "deliver" } else { "drop" });
    // The page of a cancelled record does not show its copy.
    let page = params
        .word("back")
        .contains("held-record")
        .then(|| Link::to("held").with("topic", topic));
    let plan = Plan::new(
        summary,
        command,
        &format!("Hold {} again", counted(copied, "record")),
        async move {
            let (copied, others) = undo.run(false).await?;
            Ok(Done {
                page,
                ..Done::new(format!("Held again: {}.", counted(copied, "record"))).except(&others)
            })
        },
    );
    Ok(plan
        .pin("since", since)
        .pin("until", until)
        .pin(REVIEWED, "yes"))
}

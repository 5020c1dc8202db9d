//! Produces a record for now, for later or repeatedly: a new one, a copy of a stored one, or the next version of a schedule.
//!
//! `source` reads the copied record, `fields` and `header_lines` turn it into a form and back, `placement` chooses the partition, and `replaced`
//! shows what the schedule key replaces.

mod fields;
mod header_lines;
mod placement;
mod replaced;
mod source;

use bytes::Bytes;
use common::effect::Effect;
use common::headers::{
    CANCEL, DELIVER_AT, DELIVER_BY, DELIVER_SPREAD, MESSAGE_ID, REPEAT, SCHEDULE_KEY,
};
use maud::{Markup, html};
use proto::{admin::v1 as pb, time::millis};

pub use self::fields::EDITED_BYTES_MAX;
use self::{
    fields::SCHEDULE_FIELDS,
    replaced::{REPLACED, Replaced, Successor},
    source::Source,
};
pub(super) use self::{
    fields::{fill_from_source, form},
    source::is_edit,
};
use super::plan::{Done, Plan};
use crate::{
    Error, Link, Params, Result, Visit,
    command::Command,
    pages::{
        held_record::{self, last_header},
        schedules,
    },
    times::utc,
    view::{
        numbers::{self, counted},
        parts::topic_link,
        payload::preview,
    },
};

/// The longest value that the command has. A longer one is taken from a file.
const COMMAND_VALUE_MAX: usize = 4_000;
/// The headers whose effect a dry run does not show.
const DECIDING_HEADERS: [&str; 4] = [CANCEL, DELIVER_BY, DELIVER_SPREAD, MESSAGE_ID];

fn header(key: &str, value: impl Into<Bytes>) -> pb::Header {
    pb::Header {
        key: key.to_owned(),
        value: Some(value.into()),
    }
}

pub(super) async fn plan(visit: &Visit) -> Result<Plan> {
    let Visit { params, times, .. } = visit;
    let at = times.read(params, "at")?;
    if params.has("repeat") && !params.has("schedule-key") {
        return Err(Error::invalid(
            "a rule needs a schedule key, which names the schedule",
        ));
    }
    let source = Source::of(visit).await?;
    let mut request = fields::read(params, source.as_ref())?;
    if let Some(source) = &source {
        placement::follow_source(visit, source, &mut request)?;
    }
    let typed = request.headers.clone();
    let own = SCHEDULE_FIELDS
        .iter()
        .filter_map(|(field, name)| Some(header(name, params.optional(field)?)));
    request
        .headers
        .extend(own.chain(at.map(|at| header(DELIVER_AT, at.to_string()))));
    let checked = visit.api.topics().produce_record(request.clone()).await?;
    let checked = checked.into_inner();
    let (partition, has_header) = (checked.partition, |name| {
        last_header(&request.headers, name).is_some()
    });
    let first = checked
        .deliver_times
        .first()
        .map(|first| millis(Some(first)));
    let new = Successor {
        request: &request,
        repeats: first.is_some() && has_header(REPEAT) && !checked.ended,
        due: first.filter(|first| *first > times.now && !checked.ended),
    };
    let topic = visit.topic(&request.topic).await?;
    let replaced = Replaced::find(visit, &topic, &request, partition).await;
    let reviewed = replaced.reviewed(visit)?;
    let summary = html! {
        p {
            "This writes " strong { "1 record" } " to partition " (partition) " of " (topic_link(&request.topic)) ", with "
            @if let Some(key) = &request.key { "the key " (preview(Some(key))) ", " }
            @if let Some(value) = &request.value { "a value of " (numbers::bytes(value.len())) } @else { "a null value" }
            " and " (counted(request.headers.len(), "header")) "."
        }
        (fields::left_out(&source.map_or_default(|source| source.left_out.join(", "))))
        (placement::explain(&request, partition, topic.partition_count))
        (replaced.explain(visit, &new).await)
        @if !replaced.cancels() { (when(visit, &new, &checked, at)) }
    };
    let is_upsert = replaced.is_schedule() && new.repeats;
    let button = match (replaced.is_schedule(), new.repeats) {
        (true, true) => "Change the schedule",
        (true, false) => "End the schedule",
        (false, _) if replaced.cancels() => "Send the cancel",
        (false, _) if replaced.is_held() => "Replace the record",
        (false, true) => "Create the schedule",
        (false, false) => "Produce",
    };
    let schedule_key = last_header(&request.headers, SCHEDULE_KEY).filter(|_| new.repeats);
    let schedule_key = schedule_key.map(Bytes::copy_from_slice);
    let command = command(params, &request, &typed, partition, at);
    let mut client = visit.api.topics();
    let plan = Plan::new(summary, command, button, async move {
        let topic = request.topic.clone();
        let request = pb::ProduceRecordRequest {
            partition: Some(partition),
            dry_run: false,
            ..request
        };
        let response = client.produce_record(request).await?.into_inner();
        Ok(done(&topic, &response, schedule_key.as_ref()))
    });
    Ok(plan
        .destructive(replaced.is_held() && !is_upsert)
        .pin("partition", partition.to_string())
        .pin("at", at.map_or_default(|at| at.to_string()))
        .pin(REPLACED, reviewed))
}

/// Says when consumers get a record. `checked` is the result of its dry run, and `at` the time in the form.
fn when(
    visit: &Visit,
    new: &Successor<'_>,
    checked: &pb::ProduceRecordResponse,
    at: Option<i64>,
) -> Markup {
    let (times, has_header) = (&visit.times, |name| {
        last_header(&new.request.headers, name).is_some()
    });
    html! {
        @if checked.ended { p.notice.warning { "The schedule has no further occurrence, so nothing is delivered." } }
        @else if new.repeats { p { "The next times of its rule:" } (schedules::next_times(visit, &checked.deliver_times)) }
        @else if DECIDING_HEADERS.into_iter().any(has_header) { p { "Its headers decide whether and when it is delivered." } }
        @else if let Some(due) = new.due { p { "It is held until " strong { (times.show_relative(due)) } "." } }
        @else if let Some(past) = at.filter(|at| *at <= times.now) {
            p.notice.warning { "Its due time has passed: " (times.show_relative(past)) ". Consumers get it at once." }
        } @else if at.is_some() || visit.params.has("repeat") {
            p.notice.warning { "The topic does not hold records (" code { "chronos.schedule.enable" } "). Consumers get it at once." }
        } @else { p { "Consumers get it at once." } }
    }
}

/// Says what has happened to a record. It has a `schedule_key` if it is a schedule.
fn done(topic: &str, response: &pb::ProduceRecordResponse, schedule_key: Option<&Bytes>) -> Done {
    let (partition, offset) = (response.partition, response.offset);
    let effect = Effect::from_name(&response.effect);
    let of_topic = Link::to("topic").with("topic", topic);
    if let Some(text) = effect.and_then(without_delivery) {
        Done::new(text).on(of_topic)
    } else if let Some(key) = schedule_key {
        Done::new("The schedule is stored.").on(schedules::address("schedule", topic, key))
    } else if effect == Some(Effect::Held) {
        Done::new("The record is stored.").on(held_record::address(
            "held-record",
            topic,
            partition,
            offset,
        ))
    } else {
        Done::new(format!("The record is stored at {partition}:{offset}.")).on(of_topic)
    }
}

/// Returns what has happened to a record that consumers will not get.
fn without_delivery(effect: Effect) -> Option<&'static str> {
    match effect {
        Effect::Duplicate => {
            Some("The record is a duplicate: its message id was known, so nothing has changed.")
        }
        Effect::Dropped => Some("The record is dropped, because it cannot meet its deadline."),
        Effect::Ended => Some("The schedule has ended, and has no further occurrence."),
        Effect::Cancelled => Some("The held record is cancelled."),
        Effect::NotFound => Some("The cancel has found no held record in this partition."),
        Effect::Delivered | Effect::Held | Effect::SetAside | Effect::Replaced => None,
    }
}

fn command(
    params: &Params,
    request: &pb::ProduceRecordRequest,
    typed_headers: &[pb::Header],
    partition: i32,
    at: Option<i64>,
) -> Command {
    let command = Command::new("produce")
        .argument(&request.topic)
        .option("partition", partition.to_string());
    // An argument cannot have the byte 0.
    let value = request.value();
    let schedule_key = params.optional("schedule-key");
    let command = command
        .options("key", &request.key)
        .impossible_if(request.value.is_none(), "it cannot send a null value")
        .impossible_if(
            request.key.is_none() && schedule_key.is_some(),
            "it would use the schedule key as the key",
        )
        .impossible_if(
            schedule_key.is_some_and(|key| str::from_utf8(&key).is_err()),
            "it needs a schedule key that is text",
        );
    let command = if value.len() <= COMMAND_VALUE_MAX && !value.contains(&0) {
        command.option("value", value)
    } else {
        command.option("file", "FILE")
    };
    let command = command
        .headers(typed_headers)
        .options("deliver-at", at.map(utc));
    SCHEDULE_FIELDS.iter().fold(command, |command, (field, _)| {
        command.options(field, params.optional(field))
    })
}

//! Produces a record for now, for later or repeatedly: a new one, or an edited copy.

use bytes::Bytes;
use common::effect::Effect;
use common::headers::{
    CANCEL, DELIVER_AFTER, DELIVER_AT, DELIVER_BY, DELIVER_SPREAD, MESSAGE_ID, PREFIX, REPEAT,
    REPEAT_STATE, REPEAT_ZONE, SCHEDULE_KEY,
};
use maud::{Markup, html};
use proto::{admin::v1 as pb, time::millis};

use super::{
    placement,
    plan::{Done, Plan},
};
use crate::{
    Error, Link, Params, Result, Visit,
    command::Command,
    pages::{held_record, record, schedules},
    times::utc,
    view::{
        form,
        numbers::{self, counted},
        parts::topic_link,
        payload::{hex, name, preview},
    },
};

/// The largest value that the form is filled with.
const EDITED_BYTES_MAX: usize = 256_000;
/// The longest value that the command has. A longer one is taken from a file.
const COMMAND_VALUE_MAX: usize = 4_000;
const FORMS: [(&str, &str); 2] = [("text", "Text"), ("hex", "Hex")];
/// The headers whose effect a dry run does not show.
const DECIDING_HEADERS: [&str; 4] = [CANCEL, DELIVER_BY, DELIVER_SPREAD, MESSAGE_ID];
/// The fields of a schedule, which are also options of `chronosctl produce`, and their headers.
const SCHEDULE_FIELDS: [(&str, &str); 3] = [
    ("repeat", REPEAT),
    ("zone", REPEAT_ZONE),
    ("schedule-key", SCHEDULE_KEY),
];

pub(super) fn form(visit: &Visit) -> Markup {
    html! {
        @if visit.params.has("left-out") { p.notice.warning { "The copy lacks these headers: " (name(&visit.params.text("left-out"))) } }
        div.row { (form::text(visit, "topic", "Topic", "")) div.narrow { (form::text(visit, "partition", "Partition", "automatic")) } }
        div.row { (form::text(visit, "key", "Key", "none")) div.narrow { (form::select(visit, "key-as", "Key is", &FORMS)) } }
        div.row { (form::lines(visit, "value", "Value", 7, "")) div.narrow { (form::select(visit, "value-as", "Value is", &FORMS)) } }
        (form::lines(visit, "headers", "Headers", 2, "NAME=VALUE, one on each line"))
        fieldset {
            legend { "When" }
            (form::time(visit, "at", "Deliver at (empty: now)"))
            div.row {
                (form::text(visit, "repeat", "Repeat (empty: once)", "0 9 * * MON-FRI, or @every 90m"))
                (form::text(visit, "zone", "Zone of the rule", "UTC"))
            }
            (form::text(visit, "schedule-key", "Schedule key (replaces the held record that has it)", "required with a rule"))
        }
    }
}

/// Returns bytes as text, if a field of a form passes them on unchanged. `allowed` has the control characters that the field can have.
fn editable<'a>(bytes: &'a [u8], allowed: &[char]) -> Option<&'a str> {
    let text = std::str::from_utf8(bytes).ok();
    text.filter(|text| !text.contains(|c: char| c.is_control() && !allowed.contains(&c)))
}

/// Fills the form with the record or the schedule that the parameter `source` names.
pub(super) async fn fill_from_source(visit: &mut Visit) -> Result<()> {
    let is_schedule = visit.params.word("source") == "schedule";
    let mut has_begun = false;
    let (key, value, headers) = if is_schedule {
        let schedule = schedules::find(visit)
            .await?
            .into_iter()
            .next()
            .unwrap_or_default();
        has_begun = schedule.delivered > 0;
        let held = schedule.message.unwrap_or_default();
        (held.key, held.value, held.headers)
    } else if visit.params.has("source") {
        let record = record::find(visit).await?;
        (record.key, record.value, record.headers)
    } else {
        return Ok(());
    };
    let params = &mut visit.params;
    if !is_schedule {
        params.set("partition", "");
    }
    if value
        .as_ref()
        .is_none_or(|value| value.len() > EDITED_BYTES_MAX)
        || editable(params.bytes("schedule-key"), &[]).is_none()
    {
        let most = numbers::bytes(EDITED_BYTES_MAX);
        return Err(Error::invalid(format!(
            "the form cannot take this record: it needs a value that is not null and has at most {most}, and a schedule key that is text; use chronosctl produce"
        )));
    }
    for (field, content, allowed) in [("key", key, &[][..]), ("value", value, &['\n', '\t'])] {
        let content = content.unwrap_or_default();
        let text = editable(&content, allowed);
        params.set(field, text.map_or_else(|| hex(&content), str::to_owned));
        params.set(
            &format!("{field}-as"),
            if text.is_some() { "text" } else { "hex" },
        );
    }
    let (mut lines, mut left_out) = (Vec::new(), Vec::new());
    for header in headers.iter().filter(|header| header.key != REPEAT_STATE) {
        let value = header
            .value
            .as_deref()
            .and_then(|value| editable(value, &['\t']));
        // With these headers, a copy would be held, dropped as a duplicate, or taken for a dead letter.
        // A schedule that has begun would wait for its first delay again.
        let is_of_node = header.key == MESSAGE_ID
            || has_begun && header.key == DELIVER_AFTER
            || !is_schedule && (header.key.starts_with(PREFIX) || header.key.starts_with("__dlq."));
        let is_name = editable(header.key.as_bytes(), &[])
            .is_some_and(|key| !key.is_empty() && !key.contains('='));
        match (
            SCHEDULE_FIELDS.iter().find(|(_, name)| *name == header.key),
            value.filter(|_| is_name && !is_of_node),
        ) {
            (_, None) => left_out.push(header.key.as_str()),
            (Some((field, _)), Some(value)) => params.set(field, value),
            (None, Some(value)) => lines.push(format!("{}={value}", header.key)),
        }
    }
    params.set("headers", lines.join("\n"));
    params.set("left-out", left_out.join(", "));
    Ok(())
}

/// Returns the bytes of the field `key` or `value`.
fn content(params: &Params, field: &str) -> Result<Bytes> {
    let text = params.text(field);
    if params.word(&format!("{field}-as")) != "hex" {
        // Browsers send each line break as CR LF.
        return Ok(text.replace("\r\n", "\n").into());
    }
    let digits: Option<Vec<_>> = text
        .chars()
        .filter(|c| !c.is_whitespace())
        .map(|c| u8::try_from(c.to_digit(16)?).ok())
        .collect();
    match digits.as_deref().map(<[u8]>::as_chunks) {
        Some((pairs, [])) => Ok(pairs.iter().map(|[high, low]| high << 4 | low).collect()),
        _ => Err(Error::invalid(format!(
            "{field}: write pairs of hex digits, such as 00 ff 1a"
        ))),
    }
}

fn header(key: &str, value: impl Into<Bytes>) -> pb::Header {
    pb::Header {
        key: key.to_owned(),
        value: Some(value.into()),
    }
}

fn typed_headers(params: &Params) -> Result<Vec<pb::Header>> {
    let parse = |line: &str| match line.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok(header(key, value.to_owned())),
        _ => Err(Error::invalid(format!(
            "headers: '{line}' is not NAME=VALUE"
        ))),
    };
    params
        .text("headers")
        .trim_start_matches('\u{feff}')
        .lines()
        .filter(|line| !line.trim().is_empty())
        .map(parse)
        .collect()
}

pub(super) async fn plan(visit: &Visit) -> Result<Plan> {
    let Visit { params, times, .. } = visit;
    let (at, repeats) = (times.read(params, "at")?, params.has("repeat"));
    if repeats && !params.has("schedule-key") {
        return Err(Error::invalid(
            "a rule needs a schedule key, which names the schedule",
        ));
    }
    // An edited schedule keeps its key, also if it has none.
    let default_key = params
        .optional("schedule-key")
        .filter(|_| params.word("source") != "schedule");
    let mut request = pb::ProduceRecordRequest {
        topic: params.required("topic")?,
        partition: params.number("partition")?,
        key: Some(content(params, "key")?)
            .filter(|key| !key.is_empty())
            .or(default_key),
        value: Some(content(params, "value")?),
        headers: typed_headers(params)?,
        dry_run: true,
    };
    placement::follow_source(visit, &mut request).await?;
    let typed = request.headers.clone();
    let has_header = |name: &str| typed.iter().any(|header| header.key == name);
    let has_id = has_header(MESSAGE_ID);
    let own = SCHEDULE_FIELDS
        .iter()
        .filter_map(|(field, name)| Some(header(name, params.optional(field)?)));
    request
        .headers
        .extend(own.chain(at.map(|at| header(DELIVER_AT, at.to_string()))));
    let checked = visit.api.topics().produce_record(request.clone()).await?;
    let pb::ProduceRecordResponse {
        partition,
        deliver_times,
        ended,
        ..
    } = checked.into_inner();
    let command = command(params, &request, &typed, partition, at);
    let first = deliver_times.first().map(|first| millis(Some(first)));
    let (later, is_schedule) = (
        first.filter(|first| *first > times.now),
        first.is_some() && (repeats || has_header(REPEAT)),
    );
    let when = html! {
        @if ended { p.notice.warning { "Its last time has passed. It ends the schedule with this key, and plans no delivery." } }
        @else if is_schedule { p { "Its next deliveries, if its key is new. Otherwise it keeps its count, its pause, and possibly its next time." } (schedules::next_times(visit, &deliver_times)) }
        @else if DECIDING_HEADERS.into_iter().any(has_header) { p { "Its headers decide whether and when it is delivered." } }
        @else if let Some(later) = later { p { "It is held until " strong { (times.show_relative(later)) } "." } }
        @else if let Some(past) = at.filter(|at| *at <= times.now) {
            p.notice.warning { "Its time has passed: " (times.show_relative(past)) ". Consumers get it at once." }
        } @else if at.is_some() || repeats {
            p.notice.warning { "The topic does not hold records (" code { "chronos.schedule.enable" } "). Consumers get it at once." }
        } @else { p { "Consumers get it at once." } }
    };

    let summary = html! {
        p {
            "This writes " strong { "1 record" } " to partition " (partition) " of " (topic_link(&request.topic)) ", with "
            @if let Some(key) = &request.key { "the key " (preview(Some(key))) ", " }
            "a value of " (numbers::bytes(request.value().len())) " and " (counted(request.headers.len(), "header")) "."
        }
        (placement::explain(visit, &request, partition).await?)
        (when)
    };
    let (mut client, schedule_key) = (
        visit.api.topics(),
        params.optional("schedule-key").filter(|_| is_schedule),
    );
    let plan = Plan::new(summary, command, "Produce", async move {
        let topic = request.topic.clone();
        let request = pb::ProduceRecordRequest {
            partition: Some(partition),
            dry_run: false,
            ..request
        };
        let response = client.produce_record(request).await?.into_inner();
        Ok(done(
            &topic,
            &response,
            &Sent {
                schedule_key,
                has_id,
                is_for_later: later.is_some(),
            },
        ))
    });
    let at = at.map(|at| at.to_string()).unwrap_or_default();
    Ok(plan.pin("partition", partition.to_string()).pin("at", at))
}

/// What a request has asked for.
struct Sent {
    /// The key, if the record is a schedule.
    schedule_key: Option<Bytes>,
    has_id: bool,
    is_for_later: bool,
}

/// Says what has happened to a record. A leader of release 0.3.0 returns no effect.
fn done(topic: &str, response: &pb::ProduceRecordResponse, sent: &Sent) -> Done {
    let (partition, offset) = (response.partition, response.offset);
    let effect = Effect::from_name(&response.effect);
    let of_topic = Link::to("topic").with("topic", topic);
    if let Some(text) = effect.and_then(without_delivery) {
        Done::new(text).on(of_topic)
    } else if sent.has_id && effect.is_none() {
        Done::new("The record is stored, unless its message id was known.").on(of_topic)
    } else if let Some(key) = &sent.schedule_key {
        Done::new("The schedule is stored.").on(schedules::address("schedule", topic, key))
    } else if effect.map_or(sent.is_for_later, |effect| effect == Effect::Held) {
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
    let command = command.options("key", &request.key);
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

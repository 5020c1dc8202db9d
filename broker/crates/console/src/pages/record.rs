//! One record of a topic, and the download of a record.

use axum::{
    http::header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use maud::{Markup, html};
use output::{dead_letter::DeadLetter, record::Content};
use proto::{admin::v1 as pb, time::millis};

use super::held_record;
use crate::{
    Link, Page, Result, Section, Visit, browse,
    link::positions,
    view::{
        numbers::counted,
        parts::{self, group_link, sentence},
        payload::{self, name},
    },
};

/// Returns the address of a page or an action for a record.
pub(super) fn address(path: &str, topic: &str, partition: i32, offset: i64) -> Link {
    Link::to(path)
        .with("topic", topic)
        .with_number("partition", partition)
        .with_number("offset", offset)
}

/// Returns a link to the record that a dead letter stands for.
pub(super) fn source_of(letter: &DeadLetter) -> Markup {
    let (topic, partition, offset) = (
        name(&letter.source_topic),
        letter.source_partition,
        letter.source_offset,
    );
    html! { a href=(address("record", &topic, partition, offset)) { (topic) " " (partition) ":" (offset) } }
}

/// Returns the record that the parameters `topic`, `partition` and `offset` name.
pub(crate) async fn find(visit: &Visit) -> Result<pb::ReplayRecord> {
    let params = &visit.params;
    browse::record(
        &visit.api,
        &params.required("topic")?,
        params.required_number("partition")?,
        params.required_number("offset")?,
    )
    .await
}

pub(super) async fn page(visit: &Visit) -> Result<Page> {
    let (topic, record) = (visit.params.required("topic")?, find(visit).await?);
    let (partition, offset, time) = (
        record.partition,
        record.offset,
        millis(record.time.as_ref()),
    );
    let to = |path| address(path, &topic, partition, offset);
    let letter = browse::dead_letter(&record.headers);
    let body = html! {
        p.lead { (visit.times.show_relative(time)) }
        @if let Some(letter) = &letter {
            div.notice.warning {
                p {
                    strong { "Dead letter" } " The group " (group_link(&letter.group)) " gave up " (source_of(letter))
                    @if let Some(tries) = letter.tries { " after " (counted(tries, "attempt")) } "."
                }
                @if let Some(reason) = &letter.reason { p { (sentence(reason)) } }
            }
        }
        (payload::record(visit, record.clone(), &to("download")).await)
    };
    let redrive = Link::to("redrive")
        .with("topic", &topic)
        .with("positions", positions([(partition, offset)]));
    let buttons = html! {
        @if let Some(letter) = &letter { (parts::action(visit, "primary", "Redrive", redrive.with("group", &letter.group))) }
        (parts::action(visit, "", "Produce again", to("produce").with("source", "record")))
        (parts::action(visit, "", "Replay from here", Link::to("replay").with("topic", &topic).with_number("from", time)))
    };
    let page = Page::new(
        Section::Topics,
        &format!("Record {partition}:{offset}"),
        body,
    );
    Ok(page
        .with_parent(&topic, Link::to("topic").with("topic", &topic))
        .with_buttons(buttons))
}

/// Returns the value of a record or of a held record as a file; with `as=json`, also its key and its headers.
pub(crate) async fn download(visit: &Visit) -> Result<Response> {
    let (number, key, value, headers) = if visit.params.has("id") {
        let held = held_record::find(visit).await??;
        (held.schedule_id, held.key, held.value, held.headers)
    } else {
        let record = find(visit).await?;
        (record.offset, record.key, record.value, record.headers)
    };
    let (extension, bytes) = if visit.params.word("as") == "json" {
        let headers = headers
            .iter()
            .map(|header| (header.key.as_str(), header.value.as_deref()));
        let content = Content::new(key.as_deref(), value.as_deref(), headers);
        (
            "json",
            serde_json::to_vec(&content).unwrap_or_default().into(),
        )
    } else {
        ("bin", value.unwrap_or_default())
    };
    Ok(attachment(&format!("record-{number}.{extension}"), bytes))
}

/// Returns a file that no browser shows as a page.
pub(crate) fn attachment(name: &str, bytes: bytes::Bytes) -> Response {
    let file = format!("attachment; filename=\"{name}\"");
    (
        [
            (CONTENT_TYPE, "application/octet-stream".to_owned()),
            (CONTENT_DISPOSITION, file),
        ],
        bytes,
    )
        .into_response()
}

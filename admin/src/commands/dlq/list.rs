//! `chronosctl dlq list|show`: prints dead letters.

use anyhow::Context;
use output::{Format, dead_letter::DeadLetter, record::Content};
use rdkafka::{Message, message::BorrowedMessage};
use serde::Serialize;

use super::{Position, States, TopicReader, dead_letter, letter_at};
use crate::commands::consume;

const OPEN: &str = "open";

#[derive(Serialize)]
struct Row {
    position: String,
    state: Option<&'static str>,
    time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp_ms: Option<i64>,
    #[serde(flatten)]
    letter: DeadLetter,
    #[serde(flatten)]
    content: Option<Content>,
}

/// Returns a row without key, value and headers; `None` if the record is not a dead letter.
fn row(states: Option<&States>, format: Format, record: &BorrowedMessage<'_>) -> Option<Row> {
    let (partition, offset) = (record.partition(), record.offset());
    let timestamp_ms = record.timestamp().to_millis();
    Some(Row {
        letter: dead_letter(record)?,
        position: Position { partition, offset }.to_string(),
        state: states.map(|states| {
            if states.is_redriven(partition, offset) {
                "redriven"
            } else {
                OPEN
            }
        }),
        time: timestamp_ms.map(output::local_time),
        timestamp_ms: timestamp_ms.filter(|_| !format.is_for_people()),
        content: None,
    })
}

pub(super) fn run(
    reader: &TopicReader,
    states: Option<&States>,
    format: Format,
    (group, only_open): (Option<&str>, bool),
    limit: usize,
) -> anyhow::Result<()> {
    let (mut rows, mut skipped, mut has_more) = (Vec::new(), 0_u64, false);
    for record in reader.all() {
        match row(states, format, &record?) {
            None => skipped += 1,
            Some(row) if !row.letter.matches(group) || only_open && row.state != Some(OPEN) => {}
            Some(row) if rows.len() < limit => rows.push(row),
            Some(_) => {
                has_more = true;
                break;
            }
        }
    }
    output::rows(format, &rows)?;
    if skipped > 0 {
        output::warn(&format!(
            "skipped records without __dlq.errors headers: {skipped}"
        ));
    }
    if has_more {
        output::warn("there are more dead letters; raise --limit to list them");
    }
    Ok(())
}

pub(super) fn show(
    reader: &TopicReader,
    states: Option<&States>,
    format: Format,
    position: Position,
) -> anyhow::Result<()> {
    let record = letter_at(reader, position)?;
    let mut row = row(states, format, &record).with_context(|| {
        format!("the record at {position} has no __dlq.errors headers; chronosctl consume shows it")
    })?;
    let content = row.content.insert(consume::content(&record));
    if !format.is_for_people() {
        return output::fields(format, &row);
    }
    // A table would separate names and values by commas, too.
    let headers = content.headers.iter();
    let headers: Vec<_> = headers
        .map(|(name, value)| format!("{name}={}", value.as_deref().unwrap_or("-")))
        .collect();
    let mut fields = serde_json::to_value(row)?;
    if let Some(field) = fields.get_mut("headers") {
        *field = headers.into();
    }
    output::fields(format, &fields)
}

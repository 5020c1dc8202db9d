//! Exports all records that a list selects, as JSON lines or CSV. A file is complete, or there is none.

use axum::response::Response;
use output::{
    record::{Content, base64},
    timer_line::TimerLine,
};
use proto::{admin::v1 as pb, time::millis};
use serde_json::{Map, Value, json};

use crate::{
    Error, Result, Visit, browse, csv, decoding,
    held_search::{self, HeldSearch},
    pages::{record, records},
    times::utc,
};

/// The largest export.
pub const BYTES_MAX: usize = 16 << 20;
const CONTENT_COLUMNS: [&str; 6] = [
    "key",
    "value",
    "headers",
    "key_base64",
    "value_base64",
    "headers_base64",
];

struct File {
    is_csv: bool,
    /// The names of a record's partition, number and time.
    columns: [&'static str; 3],
    text: String,
}

impl File {
    fn new(is_csv: bool, columns: [&'static str; 3]) -> Self {
        // Without the byte order mark, Excel does not read UTF-8.
        let head = format!(
            "\u{feff}{},{}\r\n",
            columns.join(","),
            CONTENT_COLUMNS.join(",")
        );
        Self {
            is_csv,
            columns,
            text: if is_csv { head } else { String::new() },
        }
    }

    /// Adds the fields of a record. If a schema decodes its key or its value, that text takes their place, beside their bytes.
    async fn add(
        &mut self,
        visit: &Visit,
        mut row: Map<String, Value>,
        mut record: impl decoding::Content,
    ) -> Result<()> {
        let (key, value, _) = record.parts();
        let stored = [key.clone(), value.clone()];
        // The bytes are exported instead.
        let _ = decoding::decode(visit, &mut record).await;
        let (key, value, _) = record.parts();
        for ((name, shown), stored) in [("key", key), ("value", value)].into_iter().zip(stored) {
            if let Some((shown, stored)) = shown.take().zip(stored).filter(|(a, b)| a != b) {
                row.insert(name.into(), String::from_utf8_lossy(&shown).into());
                row.insert(format!("{name}_base64"), base64(&stored).into());
            }
        }
        self.text += &if self.is_csv {
            let cells =
                self.columns
                    .iter()
                    .chain(&CONTENT_COLUMNS)
                    .map(|name| match row.get(*name) {
                        None | Some(Value::Null) => String::new(),
                        // The partition, the number and the time are not a user's text.
                        Some(own) if self.columns.contains(name) => own.to_string(),
                        Some(Value::String(text)) => csv::text(text),
                        Some(other) => csv::text(&other.to_string()),
                    });
            cells.collect::<Vec<_>>().join(",") + "\r\n"
        } else {
            Value::Object(row).to_string() + "\n"
        };
        let too_large = || {
            Error::invalid(
                "the export would have more than 16 MiB; select fewer records, or use chronosctl schedule export or chronosctl replay stream",
            )
        };
        (self.text.len() <= BYTES_MAX)
            .then_some(())
            .ok_or_else(too_large)
    }
}

fn fields(object: Value) -> Map<String, Value> {
    match object {
        Value::Object(fields) => fields,
        _ => Map::new(),
    }
}

fn stored_row(record: &pb::ReplayRecord) -> Map<String, Value> {
    let time = utc(millis(record.time.as_ref()));
    let mut row =
        fields(json!({"partition": record.partition, "offset": record.offset, "time": time}));
    let headers = record.headers.iter();
    row.extend(fields(json!(Content::new(
        record.key.as_deref(),
        record.value.as_deref(),
        headers.map(|header| (header.key.as_str(), header.value.as_deref())),
    ))));
    row
}

async fn held(visit: &Visit, is_csv: bool) -> Result<File> {
    let (mut file, filter) = (
        File::new(is_csv, ["partition", "schedule_id", "due"]),
        held_search::filter(visit)?,
    );
    let topic = visit.topic(&filter.topic).await?;
    let has_all_times = held_search::times_of(&filter) == [None; 2];
    let mut search = HeldSearch::new(visit, &filter, String::new(), has_all_times).await?;
    while search.next.is_some() {
        for mut record in search.read(usize::MAX, true).await? {
            // Lists leave out large values, and the content of damaged records.
            if record.value.is_none() {
                record =
                    held_search::get(visit, &filter.topic, held_search::position(&record)).await?;
            }
            let line = fields(json!(TimerLine::new(&record, &topic)));
            file.add(visit, line, record).await?;
        }
        decoding::check_complete(search.problem.as_deref())?;
    }
    Ok(file)
}

async fn stored(visit: &Visit, is_csv: bool) -> Result<File> {
    let (mut file, topic) = (
        File::new(is_csv, ["partition", "offset", "time"]),
        visit.params.required("topic")?,
    );
    let (readable, _) = records::selected(visit, &topic, true).await?;
    if readable.undecided > 0 && !visit.params.has("partial") {
        return Err(Error::invalid(
            "the export would end at an open transaction; try again, or add &partial=yes to the address to accept that",
        ));
    }
    let offsets = readable.all_online()?;
    if offsets.is_empty() {
        return Ok(file);
    }
    let request = browse::request(&topic, &offsets, visit.replay_filter());
    let mut responses = visit.api.stream_replay(request).await?;
    while let Some(response) = responses.message().await? {
        let (records, problem) =
            decoding::matching(visit, visit.matcher()?, response.records).await?;
        decoding::check_complete(problem.as_deref())?;
        for record in records {
            file.add(visit, stored_row(&record), record).await?;
        }
    }
    Ok(file)
}

pub(crate) async fn respond(visit: &Visit) -> Result<Response> {
    let is_csv = visit.params.word("as") == "csv";
    let file = if visit.params.word("of") == "held" {
        held(visit, is_csv).await
    } else {
        stored(visit, is_csv).await
    };
    Ok(record::attachment(
        if is_csv {
            "records.csv"
        } else {
            "records.jsonl"
        },
        file?.text.into(),
    ))
}

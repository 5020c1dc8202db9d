//! Exports all records that a list selects, as JSON lines or CSV. A file is complete, or there is none.

use axum::response::Response;
use output::record::Content;
use proto::time::millis;
use serde_json::{Value, json};

use crate::{
    Error, Result, Visit, browse, csv, decoding,
    held_search::{self, HeldSearch},
    pages::{record, records},
    times::utc,
};

const BYTES_MAX: usize = 16 << 20;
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

    async fn add(
        &mut self,
        visit: &Visit,
        (partition, number, time): (i32, i64, i64),
        mut record: impl decoding::Content,
    ) -> Result<()> {
        // The bytes are exported instead.
        let _ = decoding::decode(visit, &mut record).await;
        let (key, value, headers) = record.parts();
        let content = Content::new(
            key.as_deref(),
            value.as_deref(),
            headers
                .iter()
                .map(|header| (header.key.as_str(), header.value.as_deref())),
        );
        let place = self.columns.map(String::from).into_iter().zip([
            json!(partition),
            json!(number),
            json!(utc(time)),
        ]);
        let row: Value = place
            .chain(json!(content).as_object().cloned().unwrap_or_default())
            .collect();
        self.text += &if self.is_csv {
            let cells =
                self.columns
                    .iter()
                    .chain(&CONTENT_COLUMNS)
                    .map(|name| match row.get(name) {
                        None | Some(Value::Null) => String::new(),
                        // The partition, the number and the time are not a user's text.
                        Some(own) if self.columns.contains(name) => own.to_string(),
                        Some(Value::String(text)) => csv::text(text),
                        Some(other) => csv::text(&other.to_string()),
                    });
            cells.collect::<Vec<_>>().join(",") + "\r\n"
        } else {
            row.to_string() + "\n"
        };
        let too_large = || {
            Error::invalid(
                "the export would have more than 16 MiB; select fewer records, or use chronosctl with -o json",
            )
        };
        (self.text.len() <= BYTES_MAX)
            .then_some(())
            .ok_or_else(too_large)
    }
}

async fn held(visit: &Visit, is_csv: bool) -> Result<File> {
    let (mut file, filter) = (
        File::new(is_csv, ["partition", "schedule_id", "due"]),
        held_search::filter(visit)?,
    );
    let has_all_times = held_search::times_of(&filter) == [None; 2];
    let mut search = HeldSearch::new(visit, &filter, String::new(), has_all_times).await?;
    while search.next.is_some() {
        for mut record in search.read(usize::MAX, true).await? {
            // Lists leave out large values, and the content of damaged records.
            if record.value.is_none() {
                record =
                    held_search::get(visit, &filter.topic, held_search::position(&record)).await?;
            }
            file.add(
                visit,
                (
                    record.partition,
                    record.schedule_id,
                    millis(record.deliver_time.as_ref()),
                ),
                record,
            )
            .await?;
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
    let mut responses = visit
        .api
        .replay()
        .stream_replay(browse::request(&topic, &offsets, visit.replay_filter()))
        .await?
        .into_inner();
    while let Some(response) = responses.message().await? {
        let (records, problem) =
            decoding::matching(visit, visit.matcher()?, response.records).await?;
        decoding::check_complete(problem.as_deref())?;
        for record in records {
            file.add(
                visit,
                (
                    record.partition,
                    record.offset,
                    millis(record.time.as_ref()),
                ),
                record,
            )
            .await?;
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

//! Replaces keys and values that have a schema id by their JSON, and leaves out records that do not match.

use std::sync::Arc;

use axum::http::StatusCode;
use bytes::Bytes;
use content::{Matcher, Part, Registry, has_schema_id};
use proto::admin::v1 as pb;

use crate::{Error, Result, Visit};

/// The most bytes of a key or a value in a list.
pub const PREVIEW_BYTES: usize = 96;

/// A stored or a held record.
pub(crate) trait Content: Send + 'static {
    /// Returns the key, the value and the headers.
    fn parts(&mut self) -> (&mut Option<Bytes>, &mut Option<Bytes>, &[pb::Header]);
}

impl Content for pb::ReplayRecord {
    fn parts(&mut self) -> (&mut Option<Bytes>, &mut Option<Bytes>, &[pb::Header]) {
        (&mut self.key, &mut self.value, &self.headers)
    }
}

impl Content for pb::ScheduledMessage {
    fn parts(&mut self) -> (&mut Option<Bytes>, &mut Option<Bytes>, &[pb::Header]) {
        (&mut self.key, &mut self.value, &self.headers)
    }
}

async fn blocking<T: Send + 'static>(
    visit: &Visit,
    task: impl FnOnce(&Registry) -> T + Send + 'static,
) -> Result<T> {
    let registry = Arc::clone(&visit.schemas);
    let done = tokio::task::spawn_blocking(move || task(&registry)).await;
    done.map_err(|_| {
        Error::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "the records were not decoded",
        )
    })
}

/// Decodes the key and the value. Returns the format of the value, or why one of them keeps its bytes.
pub(crate) async fn decode(
    visit: &Visit,
    record: &mut impl Content,
) -> Result<Option<&'static str>> {
    let (key, value, _) = record.parts();
    let of_key = decode_bytes(visit, key, Part::Key).await;
    of_key.and(decode_bytes(visit, value, Part::Value).await)
}

/// Decodes a record for a list, and keeps only the start of its key and value. One more byte shows that the rest is cut off.
pub(crate) async fn preview(visit: &Visit, record: &mut impl Content) -> Result<()> {
    let decoded = decode(visit, record).await;
    let (key, value, _) = record.parts();
    for all in key.iter_mut().chain(value) {
        let readable = content::readable(all);
        // A slice would keep all bytes in memory.
        *all = Bytes::copy_from_slice(readable.get(..=PREVIEW_BYTES).unwrap_or(&readable));
    }
    decoded.map(drop)
}

async fn decode_bytes(
    visit: &Visit,
    bytes: &mut Option<Bytes>,
    part: Part,
) -> Result<Option<&'static str>> {
    let Some(encoded) = bytes.clone().filter(|bytes| has_schema_id(bytes)) else {
        return Ok(None);
    };
    let decoded = blocking(visit, move |registry| registry.decode(&encoded, part))
        .await?
        .map_err(Error::invalid)?;
    Ok(decoded.map(|decoded| {
        *bytes = Some(decoded.json.into());
        decoded.format
    }))
}

/// Returns the records that match, and why one could not be checked.
pub(crate) async fn matching(
    visit: &Visit,
    matcher: Option<Matcher>,
    mut records: Vec<pb::ReplayRecord>,
) -> Result<(Vec<pb::ReplayRecord>, Option<String>)> {
    let Some(matcher) = matcher else {
        return Ok((records, None));
    };
    blocking(visit, move |registry| {
        let mut problem = None;
        records.retain(|record| {
            let headers = record
                .headers
                .iter()
                .map(|header| (header.key.as_bytes(), header.value.as_deref()));
            let matches = matcher.matches(
                registry,
                record.key.as_deref(),
                record.value.as_deref(),
                headers,
            );
            matches.map_err(|why| problem = Some(why)) == Ok(true)
        });
        (records, problem)
    })
    .await
}

/// Fails if a search has left out records that it could not check.
pub(crate) fn check_complete(problem: Option<&str>) -> Result<()> {
    problem.map_or(Ok(()), |why| {
        Err(Error::invalid(format!(
            "the result can lack records: {why}"
        )))
    })
}

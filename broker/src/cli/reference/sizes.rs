//! The page of sizes and counts. Its text is the template `sizes.md.in`, in which the path of a constant in braces stands for its value.

use std::time::Duration;

use anyhow::{bail, ensure};
use output::size::count;

use super::MADE;

const TEMPLATE: &str = include_str!("sizes.md.in");

/// The name of a placeholder, and the text that replaces it.
type Value = (String, String);

/// Makes a list of values from constants, each with the function that shows it.
macro_rules! values {
    ($($show:ident($constant:path),)*) => {
        vec![$((stringify!($constant).replace(' ', ""), $show($constant))),*]
    };
}

/// Returns the page.
pub(super) fn page() -> anyhow::Result<String> {
    let mut values = constants();
    values.push(("field_rows".into(), field_rows()));
    Ok(format!("{MADE}{}", fill(TEMPLATE, &values)?))
}

fn constants() -> Vec<Value> {
    values! {
        count(backup::FULL_COPIES_MAX),
        hours(backup::FULL_COPY_MS_MAX),
        bytes(cluster::replicas::CATCH_UP_BYTES_MAX),
        bytes(cluster::replicas::FETCH_BYTES),
        bytes(cluster::replicas::PUSH_WINDOW_BYTES),
        count(cluster::replicas::WINDOW_PUSHES_MAX),
        count(console::BROWSED_PARTITIONS_MAX),
        count(console::CANCELS_MAX),
        plain_bytes(console::EDITED_BYTES_MAX),
        bytes(console::EXPORT_BYTES_MAX),
        count(console::HISTORY_EVENTS_MAX),
        seconds(console::HISTORY_TIMEOUT),
        count(console::LETTERS_MAX),
        count(console::MOVES_MAX),
        bytes(console::PREVIEW_BYTES),
        count(console::SORTED_ROWS_MAX),
        bytes(console::VALUE_BYTES_MAX),
        bytes(content::ENCODED_BYTES_MAX),
        bytes(content::JSON_BYTES_MAX),
        count(content::SCHEMAS_MAX),
        bytes(coordinators::group::GROUP_ID_MAX),
        bytes(coordinators::group::SUBSCRIPTION_BYTES_MAX),
        bytes(data_plane::auth::connection::HEADER_BYTES_MAX),
        seconds(data_plane::auth::connection::LOGIN_TIMEOUT),
        bytes(grpc_services::FILTER_AND_HEADERS_BYTES_MAX),
        count(grpc_services::HEADERS_MAX),
        count(grpc_services::JOBS_PER_USER_MAX),
        bytes(grpc_services::NAME_REQUEST_BYTES_MAX),
        seconds(grpc_services::RECEIVE_TIMEOUT),
        bytes(grpc_services::REQUEST_BYTES_MAX),
        bytes(grpc_services::RESPONSE_BYTES_MAX),
        count(grpc_services::STREAMS_MAX),
        count(housekeeping::test_clock::AHEAD_YEARS_MAX),
        count(housekeeping::test_clock::OCCURRENCES_MAX),
        count(jobs::bridge::JOBS_MAX),
        count(jobs::bridge::STATES_MAX),
        bytes(jobs::replay::OWN_BYTES),
        count(jobs::replay::job::JOBS_MAX),
        bytes(kafka_compat::DERIVED_BYTES_MIN),
        bytes(kafka_compat::ELEMENT_BYTES),
        seconds(kafka_compat::FRAME_PAUSE_MAX),
        bytes(kafka_compat::LARGE_RESPONSE_BYTES),
        seconds(kafka_compat::LOGIN_TIMEOUT),
        bytes(kafka_compat::READ_BYTES_MAX),
        bytes(kafka_compat::compress::PLAIN_BYTES_MAX),
        count(kafka_compat::guard::ELEMENTS_MAX),
        count(kafka_compat::guard::FEW_ELEMENTS),
        bytes(kafka_handlers::ALL_SETTINGS_BYTES_MAX),
        count(kafka_handlers::PARTITIONS_MAX),
        count(kafka_handlers::PROPOSALS_MAX),
        bytes(kafka_handlers::SETTINGS_BYTES_MAX),
        count(partition::COMMANDS_MAX),
        count(partition::message_ids::IDS_IN_MEMORY_MAX),
        count(partition::message_ids::OPEN_IDS_MAX),
        count(partition::undo::CANCELS_MAX),
        count(partition::undo::KEYS_MAX),
        bytes(peers::QUEUED_LARGE_BYTES_MAX),
        bytes(peers::QUEUED_SMALL_BYTES_MAX),
        bytes(peers::RECEIVED_BYTES_MAX),
        bytes(peers::SMALL_BYTES_MAX),
        count(settings::LIST_MAX),
    }
}

/// Returns the rows of the table of gRPC fields. `compat-tests/limits/flood_sizes.py` parses them.
fn field_rows() -> String {
    let mut rows = Vec::new();
    for (table, unit) in [
        (grpc_services::FIELD_BYTES_MAX.as_slice(), "bytes"),
        (grpc_services::FIELD_ENTRIES_MAX.as_slice(), "entries"),
    ] {
        for (limit, fields) in table {
            let fields = fields.join("`, `");
            let limit = count(*limit);
            rows.push(format!("| `{fields}` | {limit} {unit} |"));
        }
    }
    rows.join("\n")
}

/// Replaces the placeholders of a template. Fails if a value has no placeholder, or a placeholder has no value.
fn fill(template: &str, values: &[Value]) -> anyhow::Result<String> {
    let mut page = template.to_owned();
    for (name, text) in values {
        let placeholder = format!("{{{name}}}");
        ensure!(
            page.contains(&placeholder),
            "the template does not use {placeholder}"
        );
        page = page.replace(&placeholder, text);
    }
    if let Some(line) = page.lines().find(|line| line.contains('{')) {
        bail!("the template has an unknown placeholder: {line}");
    }
    Ok(page)
}

/// Shows a size exactly, in the largest unit that divides it.
fn bytes(size: impl TryInto<u64>) -> String {
    let size = size.try_into().unwrap_or(u64::MAX);
    let (factor, unit) = [(1 << 20, "MiB"), (1 << 10, "KiB")]
        .into_iter()
        .find(|(factor, _)| size.is_multiple_of(*factor))
        .unwrap_or((1, "bytes"));
    format!("{} {unit}", count(size / factor))
}

/// Shows a size that was chosen as a round decimal number, even if KiB divide it.
fn plain_bytes(size: usize) -> String {
    format!("{} bytes", count(size))
}

fn seconds(time: Duration) -> String {
    format!("{} s", time.as_secs_f64())
}

fn hours(ms: i64) -> String {
    format!("{} hours", ms / 3_600_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_template_and_the_constants_match() {
        page().unwrap();
    }

    #[test]
    fn an_unknown_or_unused_placeholder_is_an_error() {
        let values = [("a::MAX".to_owned(), "7".to_owned())];
        let error = |template| fill(template, &values).unwrap_err().to_string();
        assert_eq!(fill("{a::MAX} or {a::MAX}", &values).unwrap(), "7 or 7");
        assert_eq!(error("none"), "the template does not use {a::MAX}");
        assert_eq!(
            error("{a::MAX}\n{b::MAX}"),
            "the template has an unknown placeholder: {b::MAX}"
        );
    }

    #[test]
    fn numbers_are_shown_exactly() {
        assert_eq!(bytes(16 << 20), "16 MiB");
        assert_eq!(bytes(1_536 << 10), "1,536 KiB");
        assert_eq!(bytes(12_000), "12,000 bytes");
        assert_eq!(seconds(Duration::from_secs(30)), "30 s");
        assert_eq!(seconds(Duration::from_millis(250)), "0.25 s");
    }
}

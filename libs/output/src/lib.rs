//! How `chronosctl` and `chronosdb` print results: as a table for people, as JSON with one object per line, or as a YAML list. Scripts read
//! JSON and YAML: their field names stay.

pub mod confirm;
pub mod dead_letter;
pub mod escape;
pub mod record;
pub mod shell;
pub mod size;
pub mod time;
pub mod timer_line;

use std::{
    io::{self, IsTerminal, Write},
    sync::{
        LazyLock,
        atomic::{AtomicBool, Ordering},
    },
};

use clap::ValueEnum;
use comfy_table::{ContentArrangement, Table, presets::NOTHING};
use jiff::{Timestamp, tz::TimeZone};
use serde::Serialize;
use serde_json::{Map, Value};

/// The spaces before and after the text of a cell.
const CELL_PADDING: usize = 2;

/// Whether the standard output is a terminal.
static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());

/// Whether the program continues when nobody reads its output any more.
static OUTLASTS_READER: AtomicBool = AtomicBool::new(false);

/// The most items of a list that a message names.
pub const SHOWN_MAX: usize = 20;

/// An output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Columns for people.
    #[default]
    Table,
    /// Columns for people, never wrapped to the width of the terminal.
    Wide,
    /// One JSON object per line.
    Json,
    /// A YAML list.
    Yaml,
}

impl Format {
    /// Returns whether the format is for people, not for scripts.
    pub fn is_for_people(self) -> bool {
        matches!(self, Self::Table | Self::Wide)
    }
}

/// Prints rows; the columns of a table are the fields of the first row.
pub fn rows<T: Serialize>(format: Format, rows: &[T]) -> anyhow::Result<()> {
    let objects = rows
        .iter()
        .map(serde_json::to_value)
        .collect::<Result<Vec<_>, _>>()?;
    match format {
        Format::Json => objects.iter().for_each(|object| line(&object.to_string())),
        Format::Yaml => line(yaml(&objects)?.trim_end()),
        Format::Table | Format::Wide if objects.is_empty() => line("(none)"),
        Format::Table => line(&fitted(&objects, Table::new().width())),
        Format::Wide => line(&table(&objects).to_string()),
    }
    Ok(())
}

/// Prints an object that has too many fields for one table row: a table shows one field per line.
pub fn fields<T: Serialize>(format: Format, object: &T) -> anyhow::Result<()> {
    match (format, serde_json::to_value(object)?) {
        (Format::Table, Value::Object(fields)) => line(&listed(&fields)),
        _ => rows(format, &[object])?,
    }
    Ok(())
}

/// Prints one row at once, for rows that arrive one by one: JSON as an object, YAML as the next entry of a list, a table row as `text`.
/// A terminal gets `text` on one line and without control characters; a pipe gets it as it is.
pub fn row<T: Serialize>(format: Format, row: &T, text: &str) -> anyhow::Result<()> {
    match format {
        Format::Json => line(&serde_json::to_string(row)?),
        Format::Yaml => line(yaml(&[row])?.trim_end()),
        Format::Table | Format::Wide if *IS_TERMINAL => line(&escape::line(text)),
        Format::Table | Format::Wide => raw_line(text),
    }
    Ok(())
}

/// Prints a text, whatever the format.
pub fn text(text: &str) {
    line(text.trim_end());
}

/// Prints a line in the formats for people, and nothing in JSON and YAML.
pub fn note(format: Format, text: &str) {
    if format.is_for_people() {
        line(text);
    }
}

/// Returns a time in the local zone, to the millisecond. A number that is not a valid time is returned as it is.
pub fn local_time(ms: i64) -> String {
    Timestamp::from_millisecond(ms).map_or_else(
        |_| ms.to_string(),
        |at| {
            at.to_zoned_datetime(TimeZone::system())
                .strftime("%Y-%m-%d %H:%M:%S%.3f %Z")
                .to_string()
        },
    )
}

fn yaml<T: Serialize>(list: &[T]) -> anyhow::Result<String> {
    Ok(serde_saphyr::to_string(&list)?)
}

/// Returns an empty table that draws no lines.
fn plain() -> Table {
    let mut table = Table::new();
    table.load_style(NOTHING);
    table
}

/// Returns a table that is as wide as the terminal at most. If a table of one row is wider, it has a line for each field instead.
fn fitted(objects: &[Value], terminal: Option<u16>) -> String {
    let mut table = table(objects);
    // A terminal that does not know its width reports 0.
    let Some(terminal) = terminal.filter(|width| *width > 0) else {
        return table.to_string();
    };
    let columns = table.column_max_content_widths().into_iter();
    let width: usize = columns
        .map(|column| usize::from(column) + CELL_PADDING)
        .sum();
    match objects {
        [Value::Object(fields)] if width > terminal.into() => listed(fields),
        _ => {
            table.set_width(terminal);
            table.set_content_arrangement(ContentArrangement::Dynamic);
            table.to_string()
        }
    }
}

fn table(objects: &[Value]) -> Table {
    let columns: Vec<&String> = objects
        .first()
        .and_then(Value::as_object)
        .map_or_default(|first| first.keys().collect());
    let mut table = plain();
    table.set_header(columns.iter().map(|c| c.replace('_', " ")));
    for object in objects {
        table.add_row(
            columns
                .iter()
                .map(|column| cell(object.get(column.as_str()))),
        );
    }
    table
}

fn listed(fields: &Map<String, Value>) -> String {
    let mut table = plain();
    if table.width() != Some(0) {
        table.set_content_arrangement(ContentArrangement::Dynamic);
    }
    for (name, value) in fields {
        table.add_row([name.replace('_', " "), cell(Some(value))]);
    }
    table.to_string()
}

fn cell(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => "-".into(),
        Some(Value::String(text)) => escape::line(text).into_owned(),
        Some(Value::Array(items)) => {
            let items: Vec<String> = items.iter().map(|item| cell(Some(item))).collect();
            items.join(", ")
        }
        Some(Value::Object(fields)) => {
            let fields: Vec<String> = fields
                .iter()
                .map(|(name, value)| format!("{}={}", escape::line(name), cell(Some(value))))
                .collect();
            fields.join(", ")
        }
        Some(other) => other.to_string(),
    }
}

fn line(text: &str) {
    raw_line(&escape::lines(text));
}

fn raw_line(text: &str) {
    written(writeln!(io::stdout().lock(), "{text}"));
}

/// Writes bytes to standard output.
pub fn bytes(bytes: &[u8]) {
    let mut out = io::stdout().lock();
    written(out.write_all(bytes).and_then(|()| out.flush()));
}

/// Replaces the current line of a terminal on standard output. The caller ends the last line with [`bytes`].
pub fn replace_line(text: &str) {
    bytes(format!("\r\x1b[K{}", escape::line(text)).as_bytes());
}

/// Writes a line to standard error. A closed standard error is ignored.
pub fn warn(text: &str) {
    let _ = writeln!(io::stderr().lock(), "{}", escape::lines(text));
}

/// Joins the first names of a list.
pub fn first_of(names: &[String]) -> String {
    let shown = names.iter().take(SHOWN_MAX).map(String::as_str);
    let more = (names.len() > SHOWN_MAX).then_some("...");
    shown.chain(more).collect::<Vec<_>>().join(", ")
}

/// Lets the program finish its work, and return its own exit code, if the reader of its output leaves.
pub fn outlast_reader() {
    OUTLASTS_READER.store(true, Ordering::Relaxed);
}

/// Exits if the output cannot be written. A closed pipe, for example by `head`, is not an error.
fn written(result: io::Result<()>) {
    let Err(error) = result else { return };
    if error.kind() == io::ErrorKind::BrokenPipe {
        if OUTLASTS_READER.load(Ordering::Relaxed) {
            return;
        }
        std::process::exit(0);
    }
    warn(&format!("cannot write to standard output: {error}"));
    std::process::exit(1);
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_table_has_a_column_for_each_field() {
        let rows = [
            json!({"topic": "a", "partitions": 3, "replicas": [1, 2], "error": null}),
            json!({"topic": "b", "partitions": 1, "replicas": [], "error": "x"}),
        ];
        let shown = table(&rows).to_string();
        for text in ["topic", "partitions", "1, 2", "-"] {
            assert!(shown.contains(text), "{text}: {shown}");
        }
    }

    #[test]
    fn a_cell_has_no_control_characters() {
        let shown =
            table(&[json!({"group": "a\x1b[2J\nb", "headers": {"\x07": ["\r"]}})]).to_string();
        assert_eq!(shown.matches(char::is_control).count(), 1, "{shown:?}");
    }

    #[test]
    fn a_table_fits_the_terminal() {
        let row = json!({"topic": "orders", "replicas": "x".repeat(30)});
        let lines = |rows: &[Value], width| fitted(rows, width).lines().count();
        let one = [row.clone()];
        assert_eq!(lines(&one, Some(80)), 2, "a header and a row");
        assert_eq!(lines(&one, Some(0)), 2, "the width is not known");
        assert_eq!(lines(&one, None), 2);
        let narrow = fitted(&one, Some(30));
        assert!(narrow.starts_with(" topic     orders"), "{narrow}");
        let two = fitted(&[row.clone(), row], Some(30));
        assert!(two.lines().all(|line| line.chars().count() <= 30), "{two}");
    }

    #[test]
    fn an_object_has_a_line_for_each_field() {
        let object = json!({"due_in": "5s", "key": null});
        let shown = listed(object.as_object().unwrap());
        let lines: Vec<Vec<&str>> = shown
            .lines()
            .map(|line| line.split_whitespace().collect())
            .collect();
        assert_eq!(lines, [vec!["due", "in", "5s"], vec!["key", "-"]]);
    }

    /// Strings that look like numbers, booleans or comments are quoted, and rows printed one by one form the same list.
    #[test]
    fn yaml_is_a_list_that_reads_back() {
        let rows = [
            json!({"topic": "1", "value": "yes", "note": "a # b: c\n", "partitions": [0, 1], "none": null}),
            json!({"topic": "b", "value": "- x", "note": "", "partitions": [], "none": 1.5}),
        ];
        let whole = yaml(&rows).unwrap();
        let one_by_one: String = rows.iter().map(|row| yaml(&[row]).unwrap()).collect();
        assert_eq!(whole, one_by_one);
        for text in ["- topic: \"1\"", "  value: \"yes\"", "none: null"] {
            assert!(whole.contains(text), "{text}: {whole}");
        }
    }
}

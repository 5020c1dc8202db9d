//! Finds the fields of timers in CSV, as spreadsheets and `psql` write it.
//!
//! The crate `csv` is not used, because it accepts any input: after a missing quotation mark, it joins two timers without an error.

use std::io;

use anyhow::{anyhow, bail, ensure};

use super::{
    fields::{Field, Fields, Name, shortened},
    lines::{BYTES_MAX, Line, Lines, TOO_LONG},
};

const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
/// The header must be among so many first lines. Those above it are a title.
const HEADER_WITHIN: usize = 20;
const NO_HEADER: &str = "it has neither JSON lines, nor a CSV header with the column due or repeat; add a first line such as schedule_key,due,value";

/// The header of a file.
pub(super) struct Table {
    separator: char,
    /// Whether the header has a space after each separator. Then the rows have it, too.
    is_spaced: bool,
    /// A column without a name must be empty.
    columns: Vec<Option<Name>>,
}

impl Table {
    /// Reads up to the first line that has a column for the time.
    pub(super) fn read_header(lines: &mut Lines) -> anyhow::Result<Self> {
        let is_time = |name: &String| {
            matches!(
                Name::parse(name),
                Ok(Name::Field(Field::Due | Field::Repeat))
            )
        };
        let mut title = Vec::new();
        for _ in 0..HEADER_WITHIN {
            let Some(Line { number, content }) = lines.next()? else {
                break;
            };
            let text = content.unwrap_or_default();
            for separator in SEPARATORS {
                let mut row = Row::new(separator, true);
                if row.add(&text) == Ok(true) && row.cells.iter().any(is_time) {
                    check_title(&title, separator, |index| {
                        row.cells.get(index).is_some_and(is_time)
                    })?;
                    let table = Self::with_columns(separator, &text, &row.cells);
                    return table.map_err(|why| anyhow!("line {number}: {why}"));
                }
            }
            title.push(text);
        }
        bail!(NO_HEADER)
    }

    fn with_columns(separator: char, line: &str, names: &[String]) -> anyhow::Result<Self> {
        let is_spaced = line.contains(&format!("{separator} "));
        ensure!(
            separator != '|' || !is_spaced,
            "this is a table for people; run psql with --csv"
        );
        let mut columns = Vec::new();
        for name in names {
            let name = (!name.trim().is_empty()).then(|| Name::parse(name));
            let name = name.transpose().map_err(anyhow::Error::msg)?;
            ensure!(
                name != Some(Name::Field(Field::ScheduleId)),
                "the console's CSV has changed its texts for spreadsheets; export JSON lines, or remove the column schedule_id"
            );
            if let Some(Name::Field(field)) = &name {
                let is_new = !columns.contains(&name);
                ensure!(is_new, "the column {} is there twice", field.name());
            }
            columns.push(name);
        }
        Ok(Self {
            separator,
            is_spaced,
            columns,
        })
    }

    /// Returns the next row that is not empty.
    pub(super) fn next(&self, lines: &mut Lines) -> io::Result<Option<Line<Fields>>> {
        let is_empty = |cells: &Vec<String>| cells.iter().all(|cell| cell.trim().is_empty());
        loop {
            match Row::new(self.separator, self.is_spaced).read(lines)? {
                Some(row) if row.content.as_ref().is_ok_and(is_empty) => {}
                row => return Ok(row.map(|row| row.and_then(|cells| self.fields(cells)))),
            }
        }
    }

    /// Names the cells of a row. An empty cell is no field.
    fn fields(&self, cells: Vec<String>) -> Result<Fields, String> {
        let count = cells.len();
        let expected = self.columns.len();
        let mismatch = || {
            let separator = self.separator;
            format!(
                "the line has {count} cells, and the header has {expected}; put a cell with {separator:?} in quotation marks"
            )
        };
        let named = self.columns.iter().rposition(Option::is_some);
        if named.is_some_and(|last| count <= last) {
            return Err(mismatch());
        }
        let mut fields = Fields::default();
        let cells = cells.into_iter().enumerate();
        for (index, cell) in cells.filter(|(_, cell)| !cell.is_empty()) {
            let name = self.columns.get(index).ok_or_else(mismatch)?;
            let name = name
                .clone()
                .ok_or_else(|| format!("'{}' is in a column without a name", shortened(&cell)))?;
            if let Name::Field(field @ (Field::ScheduleKey | Field::Key | Field::MessageId)) = name
            {
                check_identifier(&cell)
                    .map_err(|why| format!("{} '{}' {why}", field.name(), shortened(&cell)))?;
            }
            fields.add(name, Some(cell))?;
        }
        Ok(fields)
    }
}

/// Fails if a line above the header has a time or a rule in its column. A sheet that is sorted with its header has such lines.
fn check_title(
    title: &[String],
    separator: char,
    is_time_column: impl Fn(usize) -> bool,
) -> anyhow::Result<()> {
    let is_time = |cell: &str| cell.starts_with(|c: char| c.is_ascii_digit() || "*@".contains(c));
    for (number, text) in (1..).zip(title) {
        let mut row = Row::new(separator, true);
        let _ = row.add(text);
        let mut cells = row.cells.iter().enumerate();
        ensure!(
            !cells.any(|(index, cell)| is_time_column(index) && is_time(cell)),
            "line {number} looks like a timer, and is above the header; move the header to the top"
        );
    }
    Ok(())
}

/// Refuses an identifier that was probably changed by mistake. No cancel would find its timer.
fn check_identifier(text: &str) -> Result<(), &'static str> {
    if text.trim() != text {
        return Err("has spaces around it; remove them, or use JSON lines");
    }
    if text.contains("E+") && text.replace(',', ".").parse::<f64>().is_ok() {
        return Err("was rounded by a spreadsheet; format the column as text, and fill it again");
    }
    Ok(())
}

/// The place of a reader within a cell.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    /// Nothing of the cell is read.
    Start,
    /// The cell has no quotation marks around it.
    Plain,
    /// The reader is between the quotation marks.
    Quoted,
    /// The last character was a quotation mark, which ends the cell unless a second one follows.
    AfterQuote,
}

/// A row that is being read. A cell in quotation marks can have several lines.
struct Row {
    separator: char,
    /// Whether spaces before a cell are skipped.
    is_spaced: bool,
    cells: Vec<String>,
    cell: String,
    position: Position,
}

impl Row {
    fn new(separator: char, is_spaced: bool) -> Self {
        Self {
            separator,
            is_spaced,
            cells: Vec::new(),
            cell: String::new(),
            position: Position::Start,
        }
    }

    fn read(mut self, lines: &mut Lines) -> io::Result<Option<Line<Vec<String>>>> {
        let Some(Line { number, content }) = lines.next()? else {
            return Ok(None);
        };
        let mut text = content;
        let mut bytes = 0;
        let content = loop {
            bytes += text.as_ref().map_or(0, String::len);
            match text.and_then(|text| self.add(&text)) {
                Ok(true) => break Ok(self.cells),
                Ok(false) if bytes > BYTES_MAX => {
                    break Err(format!("{TOO_LONG}, or a quotation mark is not closed"));
                }
                Ok(false) => {}
                Err(why) => break Err(why),
            }
            let unclosed = || Err("a quotation mark is not closed".to_owned());
            text = lines.next()?.map_or_else(unclosed, |line| line.content);
        };
        Ok(Some(Line { number, content }))
    }

    /// Reads a line. Returns whether the row is complete.
    fn add(&mut self, line: &str) -> Result<bool, String> {
        let (text, line_end) = line.split_at(line.trim_end_matches(['\r', '\n']).len());
        for c in text.chars() {
            self.position = match (self.position, c) {
                (Position::Start, ' ') if self.is_spaced => Position::Start,
                (Position::Start, '"') => Position::Quoted,
                (Position::Quoted, '"') => Position::AfterQuote,
                (Position::Quoted, _) | (Position::AfterQuote, '"') => {
                    self.cell.push(c);
                    Position::Quoted
                }
                _ if c == self.separator => {
                    self.cells.push(std::mem::take(&mut self.cell));
                    Position::Start
                }
                (Position::AfterQuote, _) => {
                    return Err("text follows the quotation mark that ends a cell; within a cell, write it twice".to_owned());
                }
                (Position::Start | Position::Plain, _) => {
                    self.cell.push(c);
                    Position::Plain
                }
            };
        }
        if self.position == Position::Quoted {
            self.cell.push_str(line_end);
            return Ok(false);
        }
        self.cells.push(std::mem::take(&mut self.cell));
        Ok(true)
    }
}

//! Lists that sort by each column, and filter by a part of the name. The parameter `sort` is the title of a column, with `-` for descending.

use maud::{Markup, html};

use super::{numbers::count, parts};
use crate::{Result, Visit, visit::ROWS};

/// About the most rows that are sorted, and the size of the API's pages for them.
pub const ROWS_MAX: usize = 20_000;
pub(crate) const LARGE_PAGE: i32 = 1_000;

/// The value by which a cell is sorted.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Number(i64),
    Text(String),
}

pub(crate) fn number(value: impl Into<i64>) -> Key {
    Key::Number(value.into())
}

/// Returns the key of a float that is not negative. Such floats have the order of their bits.
pub(crate) fn fraction(value: f64) -> Key {
    Key::Number(value.to_bits().cast_signed())
}

pub(crate) fn text(value: &str) -> Key {
    Key::Text(value.to_lowercase())
}

/// Returns whether a name contains the value of a parameter, in any case.
pub(crate) fn contains(visit: &Visit, parameter: &str, name: &str) -> bool {
    name.to_lowercase()
        .contains(&visit.params.word(parameter).to_lowercase())
}

/// The order of a table.
pub(crate) struct Order<'a> {
    visit: &'a Visit,
    sort: String,
}

impl<'a> Order<'a> {
    pub(crate) fn new(visit: &'a Visit, default: &str) -> Self {
        Self {
            visit,
            sort: visit
                .params
                .required("sort")
                .unwrap_or_else(|_| default.into()),
        }
    }

    /// Sorts rows by their key for a column.
    pub(crate) fn sort<T>(&self, rows: &mut [T], key: impl Fn(&T, &str) -> Key) {
        match self.sort.strip_prefix('-') {
            Some(column) => rows.sort_by_cached_key(|row| std::cmp::Reverse(key(row, column))),
            None => rows.sort_by_cached_key(|row| key(row, &self.sort)),
        }
    }

    /// Sorts all rows, and keeps those of the page. Returns the parameter `page` of the next one.
    pub(crate) fn cut<T>(
        &self,
        rows: &mut Vec<T>,
        key: impl Fn(&T, &str) -> Key,
    ) -> Result<String> {
        self.sort(rows, key);
        let first = self
            .visit
            .params
            .number::<usize>("page")?
            .unwrap_or(0)
            .min(rows.len());
        let next = (first + ROWS < rows.len()).then(|| (first + ROWS).to_string());
        *rows = rows.drain(first..).take(ROWS).collect();
        Ok(next.unwrap_or_default())
    }

    /// Leads to the next large page of the API, for a list that sorts one at a time. The parameter `first` has its token.
    pub(crate) fn further(&self, token: &str) -> Markup {
        html! { @if !token.is_empty() || self.visit.params.has("first") { p.notice.warning {
            "Only " (count(LARGE_PAGE)) " are sorted together. "
            @if !token.is_empty() { a href=(self.visit.here().without(&["page"]).with("first", token)) { "Show the next ones" } "." }
        } } }
    }

    /// Returns a table whose titles sort it. Numbers begin with the largest. A title that ends with `!` does not sort.
    pub(crate) fn table(&self, label: &str, columns: &[&str], rows: &Markup) -> Markup {
        let head = html! { @for column in columns {
            @let (title, is_number) = (column.trim_matches(['#', '!']), column.starts_with('#'));
            @let descends = (self.sort.trim_start_matches('-') == title).then(|| self.sort.starts_with('-'));
            @let sign = if descends.map_or(is_number, |descends| !descends) { "-" } else { "" };
            th.number[is_number] scope="col" aria-sort=[descends.map(|descends| if descends { "descending" } else { "ascending" })] {
                @if column.ends_with('!') { (title) } @else { a href=(self.visit.here().without(&["page"]).with("sort", format!("{sign}{title}"))) { (title) } }
            }
        } };
        parts::table_with_head(label, &head, rows)
    }
}

/// Warns if the API has had further pages, after so many rows.
pub(crate) fn lacks(next_page_token: &str, read: usize) -> Markup {
    html! { @if !next_page_token.is_empty() { p.notice.warning { "Only the first " (count(read)) " by name are sorted and filtered." } } }
}

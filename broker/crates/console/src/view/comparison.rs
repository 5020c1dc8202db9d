//! The table of a review that shows something before and after its action.

use std::collections::BTreeMap;

use maud::{Markup, html};
use proto::admin::v1 as pb;

use super::{
    numbers::{bytes, counted},
    parts::{self, Tone, badge},
    payload::{name, preview},
};
use crate::decoding::PREVIEW_BYTES;

/// The number of equal bytes that are shown before a difference in long contents.
const CONTEXT_BYTES: usize = 24;

#[derive(Default)]
pub(crate) struct Comparison {
    rows: Vec<Markup>,
}

impl Comparison {
    pub(crate) fn row(&mut self, title: &str, before: Markup, after: Markup) {
        let is_changed = before.0 != after.0;
        self.add(title, [before, after], is_changed);
    }

    fn add(&mut self, title: &str, [before, after]: [Markup; 2], is_changed: bool) {
        self.rows.push(html! { tr.changed[is_changed] {
            th scope="row" { (name(title)) @if is_changed { " " (badge(Tone::Warning, "changes")) } }
            td { (before) }
            td { @if is_changed { (after) } @else { span.muted { "unchanged" } } }
        } });
    }

    /// Adds a key or a value. Long ones are shown from their first difference on.
    pub(crate) fn bytes(&mut self, title: &str, both: [Option<&[u8]>; 2]) {
        let [before, after] = both;
        let readable = both.map(|all| all.map(content::readable));
        let shown = readable.each_ref().map(Option::as_deref);
        let start = shown_from(shown);
        let cells = shown.map(|all| html! {
            @if start > 0 { "…" }
            (preview(all.and_then(|all| all.get(start..))))
            @if let Some(all) = all.filter(|all| all.len() > PREVIEW_BYTES) { " " span.muted.nowrap { (bytes(all.len())) } }
        });
        self.add(title, cells, before != after);
    }

    /// Adds up to `most` headers, without those in `skipped`. Headers with the same name are compared in their order.
    pub(crate) fn headers(&mut self, both: [&[pb::Header]; 2], skipped: &[&str], most: usize) {
        let mut by_name = BTreeMap::<&str, [Vec<Option<&[u8]>>; 2]>::new();
        for (is_after, headers) in [false, true].into_iter().zip(both) {
            for header in headers
                .iter()
                .filter(|it| !skipped.contains(&it.key.as_str()))
            {
                let [before, after] = by_name.entry(&header.key).or_default();
                if is_after { after } else { before }.push(header.value.as_deref());
            }
        }
        let mut pairs = Vec::new();
        for (name, [before, after]) in &by_name {
            let places = 0..before.len().max(after.len());
            pairs.extend(places.map(|at| (name, before.get(at).copied(), after.get(at).copied())));
        }
        pairs.sort_by_key(|(_, before, after)| before == after);
        for &(name, before, after) in pairs.iter().take(most) {
            if let Some(both) = before.zip(after) {
                self.bytes(name, both.into());
            } else {
                let cell = |value: Option<_>| {
                    value.map_or(html! { span.muted { "no such header" } }, preview)
                };
                self.add(name, [before, after].map(cell), true);
            }
        }
        if pairs.len() > most {
            let more = counted(pairs.len() - most, "more header");
            self.rows
                .push(html! { tr { td.muted colspan="3" { (more) } } });
        }
    }

    pub(crate) fn table(&self) -> Markup {
        let rows = html! { @for row in &self.rows { (row) } };
        html! { div.comparison { (parts::table("Before and after", &["What", "Before", "After"], &rows)) } }
    }
}

/// Returns the place from which previews show the first difference of two contents.
fn shown_from(both: [Option<&[u8]>; 2]) -> usize {
    let [Some(before), Some(after)] = both else {
        return 0;
    };
    let equal = before.iter().zip(after).take_while(|(a, b)| a == b).count();
    // In hex, a preview has a third of the bytes.
    if before == after || equal < PREVIEW_BYTES / 3 {
        return 0;
    }
    let start = equal - CONTEXT_BYTES;
    match str::from_utf8(before) {
        Ok(_)
            if before.len().max(after.len()) <= PREVIEW_BYTES && str::from_utf8(after).is_ok() =>
        {
            0
        }
        Ok(text) => text.floor_char_boundary(start),
        Err(_) => start,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_is_visible_wherever_it_is() {
        let [before, after] = ["old", "<new>"].map(|word| format!("{}{word}", "ä".repeat(500)));
        let mut comparison = Comparison::default();
        comparison.bytes("Value", [Some(before.as_bytes()), Some(after.as_bytes())]);
        let table = comparison.table().0;
        assert!(
            table.contains("äold<") && table.contains("ä&lt;new&gt;<"),
            "{table}"
        );
    }

    #[test]
    fn a_lost_header_comes_before_those_that_stay() {
        let header = |key: &str| pb::Header {
            key: key.into(),
            value: None,
        };
        let mut comparison = Comparison::default();
        let before = ["a", "z", "z"].map(header);
        comparison.headers([&before, &before[..2]], &[], 1);
        let table = comparison.table().0;
        assert!(
            table.contains(">z ") && table.contains("no such header"),
            "{table}"
        );
        assert!(table.contains("2 more headers"), "{table}");
    }
}

//! The fields and the progress of a search. Each request takes one step, and its link to the next one has the whole state (ADR 35).

use maud::{Markup, html};

use super::{form, numbers::counted, parts};
use crate::{Visit, browse::SEARCH_TIMEOUT};

/// The script takes so many steps, and then the user must ask for more.
const STEPS_MAX: u64 = 20;
pub(crate) const ADVICE: &str = "Key, header and field must match as a whole, and capitals matter. For a key with a schema, use Contains.";
pub(crate) const MATCH_ENDED: &str =
    "a match has ended during the search, and may have a successor; search again";

pub(crate) fn fields(visit: &Visit, header_example: &str) -> Markup {
    html! {
        div.line-break {}
        (form::text(visit, "contains", "Contains", "in key, value or headers"))
        (form::text(visit, "field", "JSON field", "customer.id=42"))
        (form::text(visit, "key", "Key", ""))
        (form::text(visit, "header", "Header", header_example))
    }
}

/// Returns the links that export all `held` or `stored` records of a page's selection.
pub(crate) fn export(visit: &Visit, of: &str) -> Markup {
    let link = |format| visit.same_at("export").with("of", of).with("as", format);
    html! { a.button.small href=(link("csv")) { "Export CSV" } a.button.small href=(link("jsonl")) { "Export JSON lines" } }
}

/// Returns the parameter that says where this step begins.
pub(crate) fn start(visit: &Visit) -> &'static str {
    if visit.params.has("resume") {
        "resume"
    } else {
        "page"
    }
}

/// The result of a step.
pub(crate) struct Step<'a> {
    pub(crate) visit: &'a Visit,
    /// The names of the page's rows so far.
    pub(crate) found: String,
    /// Whether further rows belong to the next page.
    pub(crate) is_full: bool,
    /// Where to continue; `None` at the end.
    pub(crate) next: Option<String>,
    pub(crate) percent: Option<i64>,
    /// Why this step could not check a record.
    pub(crate) problem: Option<String>,
}

impl Step<'_> {
    fn has_gaps(&self) -> bool {
        self.problem.is_some() || self.visit.params.has("gaps")
    }

    /// Returns whether no further record matches.
    pub(crate) fn is_final(&self) -> bool {
        self.next.is_none() && !self.has_gaps()
    }

    /// Returns a title that has the number of rows only if the page has each match.
    pub(crate) fn title(&self, rows: usize, noun: &str) -> String {
        if self.is_final() && !self.visit.params.has("page") {
            counted(rows, &format!("matching {noun}"))
        } else {
            format!("Some matching {noun}s")
        }
    }

    /// Says what the rows lack, and leads to the next step.
    pub(crate) fn state(&self) -> Markup {
        let steps = self
            .visit
            .params
            .number::<u64>("steps")
            .ok()
            .flatten()
            .unwrap_or(0)
            % STEPS_MAX
            + 1;
        let link = self
            .visit
            .here()
            .with("found", &self.found)
            .with("steps", steps.to_string());
        let link = link.with("gaps", if self.has_gaps() { "some" } else { "" });
        html! {
            @if self.has_gaps() { p.notice.warning {
                "The list can lack records" @if let Some(why) = &self.problem { ": " (parts::sentence(why)) } "."
            } }
            @if let Some(next) = self.next.as_ref().filter(|_| !self.is_full) { div.notice.warning.searching role="status" {
                p { strong { "The search is not finished." } " It pauses after " (STEPS_MAX * SEARCH_TIMEOUT.as_secs()) " seconds." }
                @if let Some(percent) = self.percent { progress max="100" value=(percent) aria-label="Searched" {} span { (percent) " %" } }
                a.button.small href=(link.with("resume", next)) data-continue[steps < STEPS_MAX] { "Search further" }
                button.button.small type="button" data-stop hidden { "Stop" }
            } }
        }
    }

    pub(crate) fn pager(&self, title: &str) -> Markup {
        parts::pager(
            self.visit,
            self.next
                .as_deref()
                .filter(|_| self.is_full)
                .unwrap_or_default(),
            title,
        )
    }
}

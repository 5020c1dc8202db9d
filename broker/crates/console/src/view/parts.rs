//! The parts that pages are made of.

use maud::{Markup, Render, html};

use super::payload::name;
use crate::{Error, Link, Result, Visit, link::own_link};

/// The color of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    Plain,
    Good,
    Warning,
    Bad,
}

impl Tone {
    pub(crate) const fn class(self) -> &'static str {
        match self {
            Self::Plain => "",
            Self::Good => "good",
            Self::Warning => "warning",
            Self::Bad => "bad",
        }
    }
}

pub(crate) fn badge(tone: Tone, text: &str) -> Markup {
    html! { span.badge.(tone.class()) { (text) } }
}

/// Returns a figure with its name, and a line that explains it.
pub(crate) fn tile(title: &str, figure: impl Render, detail: impl Render) -> Markup {
    html! { div.tile { dt { (title) } dd { strong { (figure) } span.muted { (detail) } } } }
}

/// Returns a part of a page with a title. If the part has failed, the others are still shown. The script can load it again by its id.
pub(crate) fn card(id: &str, title: &str, extra: &Markup, body: Result<Markup>) -> Markup {
    html! {
        section.card id=(id) data-live {
            div.card-head { h2 { (title) } div.buttons { (extra) } }
            (body.unwrap_or_else(|why| error(&why)))
        }
    }
}

/// Returns a table. A column whose title begins with `#` has numbers.
pub(crate) fn table(label: &str, columns: &[&str], rows: &Markup) -> Markup {
    let head = html! { @for column in columns { th.number[column.starts_with('#')] scope="col" { (column.trim_start_matches('#')) } } };
    table_with_head(label, &head, rows)
}

pub(super) fn table_with_head(label: &str, head: &Markup, rows: &Markup) -> Markup {
    html! {
        div.scroll role="region" aria-label=(label) tabindex="0" {
            table {
                thead { tr { (head) } }
                tbody { (rows) }
            }
        }
    }
}

/// Returns what stands instead of an empty list: the state, and what to do next.
pub(crate) fn empty(state: &str, next: &Markup) -> Markup {
    html! { div.empty { p { strong { (state) } } p { (next) } } }
}

pub(crate) fn error(error: &Error) -> Markup {
    html! { p.notice.bad role="alert" { (sentence(&error.message)) } }
}

/// Returns the body of a page that has failed as a whole.
pub(crate) fn failure(why: &Error, visit: &Visit) -> Markup {
    let back = Some(visit.params.word("back")).filter(|back| !back.is_empty());
    let (link, title) = back.map_or((Link::to(""), "Go to the overview"), |back| {
        (own_link(&back), "Go back")
    });
    html! { (error(why)) p { a.button href=(link) { (title) } } }
}

/// Returns a message of the node without control characters.
pub(crate) fn sentence(message: &str) -> String {
    let end = message.floor_char_boundary(2_000);
    output::escape::line(message.split_at(end).0).into_owned()
}

/// Returns a command that the script offers to copy.
pub(crate) fn command(line: &str) -> Markup {
    html! { div.command { code { (line) } button.button.small type="button" data-copy hidden { "Copy" } } }
}

/// Returns a link to an action, which leads back to this page. A user who may not use it gets none.
pub(crate) fn action(visit: &Visit, class: &str, title: &str, link: Link) -> Markup {
    html! { @if visit.offers(&link) { a.button.(class) href=(link.with("back", visit.here().to_string())) { (title) } } }
}

/// Returns the links to the first and to the next page. `next` is the parameter `page` of the next one; empty if there is none.
pub(crate) fn pager(visit: &Visit, next: &str, title: &str) -> Markup {
    html! {
        @if visit.params.has("page") || !next.is_empty() {
            div.pager {
                @if visit.params.has("page") { a.button href=(visit.here().without(&["page"])) { "First page" } }
                @if !next.is_empty() { a.button rel="next" href=(visit.here().with("page", next)) { (title) } }
            }
        }
    }
}

/// Returns links of which one is the current choice.
pub(crate) fn choices<'a>(
    class: &str,
    label: &str,
    all: impl IntoIterator<Item = (&'a str, Link, bool)>,
) -> Markup {
    html! {
        nav.(class) aria-label=(label) {
            @for (title, link, is_current) in all { a href=(link) aria-current=[is_current.then_some("true")] { (title) } }
        }
    }
}

pub(crate) fn topic_link(topic: &str) -> Markup {
    html! { a href=(Link::to("topic").with("topic", topic)) { (name(topic)) } }
}

pub(crate) fn group_link(group: &str) -> Markup {
    html! { a href=(Link::to("group").with("group", group)) { (name(group)) } }
}

/// Returns the value of a setting. Milliseconds are also given in larger units.
pub(crate) fn setting_value(setting: &str, value: &str) -> Markup {
    let ms = value
        .parse::<i64>()
        .ok()
        .filter(|ms| setting.rsplit('.').next() == Some("ms") && (1..i64::MAX).contains(ms));
    html! { code { (name(value)) } @if let Some(ms) = ms { " " span.muted.nowrap { "(" @if ms < 1_000 { (ms) " ms" } @else { (output::time::spoken(ms)) } ")" } } }
}

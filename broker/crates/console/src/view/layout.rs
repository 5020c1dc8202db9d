//! The frame of all pages: head, navigation and title.

use axum::{
    http::StatusCode,
    response::{Html, IntoResponse, Response},
};
use maud::{DOCTYPE, Markup, html};

use super::{parts, payload::name};
use crate::{Link, Options, Visit, assets, outcomes::Outcome};

/// An entry of the navigation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Section {
    None,
    Overview,
    Held,
    Schedules,
    Topics,
    Groups,
    Jobs,
    Backups,
    Cluster,
}

/// Each section with its path, its name, and the outline of its icon.
const NAVIGATION: [(Section, &str, &str, &str); 8] = [
    (
        Section::Overview,
        "",
        "Overview",
        "M3 3h6v8H3zM12 3h5v4h-5zM12 10h5v7h-5zM3 14h6v3H3z",
    ),
    (
        Section::Held,
        "held",
        "Held records",
        "M3 17h14M5 14V9M8.5 14V4M12 14V8M15.5 14v-3",
    ),
    (
        Section::Schedules,
        "schedules",
        "Schedules",
        "M16 8a6.3 6.3 0 0 0-11.5-1M4 12a6.3 6.3 0 0 0 11.5 1M4 3.5v4h4M16 16.5v-4h-4",
    ),
    (
        Section::Topics,
        "topics",
        "Topics",
        "M3 4h14v4H3zM3 12h14v4H3zM7 4v4M11 4v4M7 12v4",
    ),
    (
        Section::Groups,
        "groups",
        "Groups",
        "M8 9a2.5 2.5 0 1 0-.01 0M3 16c0-5 10-5 10 0M13 4.5c2.5 .5 2.5 4 0 4.5M15 12.5c1.5 .7 2 2 2 3.5",
    ),
    (Section::Jobs, "jobs", "Jobs", "M3 7h13l-3-3M17 13H4l3 3"),
    (
        Section::Backups,
        "backups",
        "Backups",
        "M3 4h14v4H3zM4.5 8v8h11V8M8 11.5h4",
    ),
    (
        Section::Cluster,
        "cluster",
        "Cluster",
        "M8 2.5h4v4H8zM2.5 13h4v4h-4zM13.5 13h4v4h-4zM9 6.5 5 13M11 6.5l4 6.5M6.5 15h7",
    ),
];

/// A page without its frame.
#[derive(Debug)]
pub(crate) struct Page {
    section: Section,
    title: String,
    body: Markup,
    status: StatusCode,
    /// The page above this one.
    parent: Option<(String, Link)>,
    buttons: Markup,
    /// Whether the script loads the parts with `data-live` again and again.
    is_live: bool,
    outcome: Option<Outcome>,
}

impl Page {
    pub(crate) fn new(section: Section, title: &str, body: Markup) -> Self {
        Self {
            section,
            title: name(title),
            body,
            status: StatusCode::OK,
            parent: None,
            buttons: Markup::default(),
            is_live: false,
            outcome: None,
        }
    }

    pub(crate) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    pub(crate) fn with_parent(self, title: &str, link: Link) -> Self {
        Self {
            parent: Some((name(title), link)),
            ..self
        }
    }

    pub(crate) fn with_buttons(self, buttons: Markup) -> Self {
        Self { buttons, ..self }
    }

    pub(crate) fn with_outcome(self, outcome: Option<Outcome>) -> Self {
        Self { outcome, ..self }
    }

    pub(crate) fn live(self, is_live: bool) -> Self {
        Self { is_live, ..self }
    }
}

fn document(visit: &Visit, title: &str, body: &Markup) -> Html<String> {
    let document = html! {
        (DOCTYPE)
        html lang="en" data-zone=(visit.times.zone_name()) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · ChronosDB" }
                link rel="icon" href=(assets::address("icon.svg"));
                link rel="stylesheet" href=(assets::address("console.css"));
                script type="module" src=(assets::address("console.js")) {}
            }
            (body)
        }
    };
    Html(document.into_string())
}

fn brand() -> Markup {
    html! { a.brand href="./" { img src=(assets::address("icon.svg")) alt="" width="26" height="26"; "ChronosDB" } }
}

/// Returns a page without navigation.
pub(crate) fn alone(visit: &Visit, title: &str, body: &Markup) -> Html<String> {
    document(
        visit,
        title,
        &html! { body.alone { main.card { (brand()) (body) } } },
    )
}

/// Returns a page in its frame.
pub(crate) fn respond(options: &Options, visit: &Visit, page: Page) -> Response {
    let Page {
        title,
        body,
        parent,
        buttons,
        outcome,
        ..
    } = page;
    let body = html! {
        body {
            a.skip href="#main" { "Skip to the content" }
            (side(options, visit, page.section))
            main #main {
                div.heading {
                    div {
                        @if let Some((title, link)) = parent { a.parent href=(link) { (title) } }
                        h1 { (title) }
                    }
                    div.buttons {
                        @if page.is_live { button.button.live #live type="button" aria-pressed="true" hidden { "Live" } }
                        div.buttons #buttons data-live { (buttons) }
                    }
                }
                p.notice.bad #offline role="status" hidden { "The node does not respond. This page shows an earlier state." }
                @if let Some(outcome) = outcome {
                    div.notice.(if outcome.is_partial { "warning" } else { "good" }) role="status" {
                        @if let Some(undo) = outcome.undo { (parts::action(visit, "small undo", "Undo", undo)) }
                        p { (outcome.message) } (parts::command(&outcome.command))
                    }
                }
                (body)
            }
        }
    };
    (page.status, document(visit, &title, &body)).into_response()
}

fn side(options: &Options, visit: &Visit, current: Section) -> Markup {
    html! {
        header.side {
            (brand())
            nav aria-label="Sections" {
                @for (section, path, title, icon) in NAVIGATION {
                    a href=(Link::to(path)) aria-current=[(section == current).then_some("page")] {
                        svg viewBox="0 0 20 20" aria-hidden="true" { path d=(icon) {} }
                        (title)
                    }
                }
            }
            div.about {
                @if options.is_read_only { (parts::badge(parts::Tone::Warning, "Read-only")) }
                span { "Node " (options.node_id) " · version " (options.version) }
                span { "Times in " (visit.times.zone_name()) }
                @if let Some(user) = &visit.user {
                    form method="post" action=(Link::to("logout")) { (name(user)) " · " button.plain { "Log out" } }
                }
            }
        }
    }
}

//! Lets the user choose rows of a table, and act on them.

use maud::{Markup, html};

use crate::{
    Link, Visit,
    link::{POSITIONS, positions},
};

/// Tells a form without a chosen row from an action for all rows.
pub(crate) const CHOSEN: &str = "chosen";

pub(crate) fn checkbox(visit: &Visit, position: (i32, i64)) -> Markup {
    let value = positions([position]);
    html! { @if !visit.is_read_only { input type="checkbox" name=(POSITIONS) value=(value) aria-label={ "Choose " (value) }; } }
}

/// Returns a table with a button for each pair of an action and its title.
pub(crate) fn form(visit: &Visit, topic: &str, table: &Markup, actions: &[(&str, &str)]) -> Markup {
    html! { form.choice {
        (table)
        @if !visit.is_read_only { div.buttons {
            @for (name, value) in [("topic", topic), (CHOSEN, "rows"), ("back", &visit.here().to_string())] { input type="hidden" name=(name) value=(value); }
            @for (path, title) in actions { button.button.small formaction=(Link::to(path)) { (title) } }
        } }
    } }
}

//! Lets the user choose rows of a table, and act on them.

use maud::{Markup, html};

use crate::{
    Link, Visit,
    link::{POSITIONS, positions},
};

/// Tells a form without a chosen row from an action for all rows.
pub(crate) const CHOSEN: &str = "chosen";

/// The actions that the user may apply to chosen rows.
pub(crate) struct Choice<'a> {
    visit: &'a Visit,
    topic: &'a str,
    /// Pairs of a path and its title.
    actions: Vec<(&'a str, &'a str)>,
}

impl<'a> Choice<'a> {
    pub(crate) fn new(visit: &'a Visit, topic: &'a str, actions: &[(&'a str, &'a str)]) -> Self {
        let mut actions = actions.to_vec();
        actions.retain(|(path, _)| visit.offers(&Link::to(path).with("topic", topic)));
        Self {
            visit,
            topic,
            actions,
        }
    }

    pub(crate) fn checkbox(&self, position: (i32, i64)) -> Markup {
        let value = positions([position]);
        html! { @if !self.actions.is_empty() { input type="checkbox" name=(POSITIONS) value=(value) aria-label={ "Choose " (value) }; } }
    }

    /// Returns a table with a button for each action.
    pub(crate) fn form(&self, table: &Markup) -> Markup {
        html! { form.choice {
            (table)
            @if !self.actions.is_empty() { div.buttons {
                @for (name, value) in [("topic", self.topic), (CHOSEN, "rows"), ("back", &self.visit.here().to_string())] { input type="hidden" name=(name) value=(value); }
                @for (path, title) in &self.actions { button.button.small formaction=(Link::to(path)) { (title) } }
            } }
        } }
    }
}

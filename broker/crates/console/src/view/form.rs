//! The fields of forms. Each shows the value that its parameter has.

use maud::{Markup, html};

use crate::{Visit, times};

fn input(name: &str, label: &str, value: &str, example: &str) -> Markup {
    html! { label { (label) input name=(name) value=(value) placeholder=(example) autocapitalize="off" spellcheck="false"; } }
}

pub(crate) fn text(visit: &Visit, name: &str, label: &str, example: &str) -> Markup {
    input(name, label, &visit.params.text(name), example)
}

pub(crate) fn time(visit: &Visit, name: &str, label: &str) -> Markup {
    input(
        name,
        label,
        &visit.times.for_input(&visit.params, name),
        times::EXAMPLE,
    )
}

pub(crate) fn lines(visit: &Visit, name: &str, label: &str, rows: u8, example: &str) -> Markup {
    // Browsers drop one line break at the start of the text.
    html! { label { (label) textarea name=(name) rows=(rows) placeholder=(example) spellcheck="false" { "\n" (visit.params.text(name)) } } }
}

/// Returns a choice among pairs of a value and its title.
pub(crate) fn select(visit: &Visit, name: &str, label: &str, options: &[(&str, &str)]) -> Markup {
    let current = visit.params.text(name);
    html! { label { (label) select name=(name) {
        @for (value, title) in options { option value=(value) selected[*value == current] { (title) } }
    } } }
}

/// Returns a form that loads this page with other parameters. Those in `kept` stay.
pub(crate) fn filters(visit: &Visit, kept: &[&str], fields: &Markup) -> Markup {
    html! {
        form.filters role="search" action=(crate::Link::to(visit.link.path())) {
            @for name in kept.iter().filter(|name| visit.params.has(name)) {
                input type="hidden" name=(name) value=(visit.params.text(name));
            }
            (fields)
            button.button { "Show" }
        }
    }
}

//! The form of a record. Filling it from a record and reading it back gives the same bytes.

use bytes::Bytes;
use common::headers::{REPEAT, REPEAT_ZONE, SCHEDULE_KEY};
use maud::{Markup, html};
use proto::admin::v1 as pb;

use super::{
    header_lines::{self, editable, from_hex},
    source::{Source, is_edit},
};
use crate::{
    Error, Params, Result, Visit,
    view::{
        form,
        parts::topic_link,
        payload::{hex, name, preview},
    },
};

/// The largest key or value that the form is filled with.
pub const EDITED_BYTES_MAX: usize = 256_000;
/// The fields of a schedule, which are also options of `chronosctl produce`, and their headers.
pub(super) const SCHEDULE_FIELDS: [(&str, &str); 3] = [
    ("repeat", REPEAT),
    ("zone", REPEAT_ZONE),
    ("schedule-key", SCHEDULE_KEY),
];
/// The choice that takes a key or a value from the source.
const UNCHANGED: &str = "unchanged";

pub(in crate::actions) fn form(visit: &Visit) -> Markup {
    let (params, is_edit) = (&visit.params, is_edit(&visit.link.params));
    let forms = |field: &str, label: &str, without_text: (&'static str, &'static str)| {
        let mut forms = vec![("text", "Text"), ("hex", "Hex"), without_text];
        forms.extend(params.has("source").then_some((UNCHANGED, "Unchanged")));
        html! { div.narrow { (form::select(visit, field, label, &forms)) } }
    };
    html! {
        @if is_edit { p { "The schedule " (preview(Some(params.bytes("schedule-key")))) " of " (topic_link(&params.word("topic"))) } }
        @else { div.row { (form::text(visit, "topic", "Topic", "")) div.narrow { (form::text(visit, "partition", "Partition", "automatic")) } } }
        (left_out(&params.text("left-out")))
        div.row { (form::text(visit, "key", "Key", "none")) (forms("key-as", "Key is", ("empty", "Empty"))) }
        div.row { (form::lines(visit, "value", "Value", 7, "")) (forms("value-as", "Value is", ("null", "Null"))) }
        (form::lines(visit, "headers", "Headers", 3, header_lines::EXAMPLE))
        fieldset {
            legend { "When" }
            (form::time(visit, "at", if is_edit { "Earliest occurrence (empty: unchanged)" } else { "Deliver at (empty: now)" }))
            div.row {
                (form::text(visit, "repeat", "Repeat (empty: once)", "0 9 * * MON-FRI, or @every 90m"))
                (form::text(visit, "zone", "Zone of the rule", "UTC"))
            }
            @if !is_edit { (form::text(visit, "schedule-key", "Schedule key (replaces the held record that has it)", "required with a rule")) }
        }
    }
}

/// Names the headers of the source that the new record lacks.
pub(super) fn left_out(names: &str) -> Markup {
    html! { @if !names.is_empty() { p.notice.warning { "These headers would act again, so they are left out: " (name(names)) } } }
}

/// Fills the form with the record or the schedule that the parameter `source` names.
pub(in crate::actions) async fn fill_from_source(visit: &mut Visit) -> Result<()> {
    if let Some(source) = Source::of(visit).await? {
        fill(&mut visit.params, &source);
    }
    Ok(())
}

fn fill(params: &mut Params, source: &Source) {
    if !source.is_schedule {
        params.set("partition", "");
    }
    for (field, content, allowed) in [
        ("key", &source.key, &[][..]),
        ("value", &source.value, &['\n', '\t']),
    ] {
        let (form, text) = match (field, content.as_deref()) {
            ("key", None) => ("text", String::new()),
            ("key", Some([])) => ("empty", String::new()),
            (_, None) => ("null", String::new()),
            (_, Some(bytes)) if bytes.len() > EDITED_BYTES_MAX => (UNCHANGED, String::new()),
            (_, Some(bytes)) => editable(bytes, allowed)
                .map_or_else(|| ("hex", hex(bytes)), |text| ("text", text.to_owned())),
        };
        params.set(field, text);
        params.set(&format!("{field}-as"), form);
    }
    let mut lines = Vec::new();
    for header in &source.headers {
        match SCHEDULE_FIELDS.iter().find(|(_, name)| *name == header.key) {
            // The address has the schedule key, and an edit keeps it.
            Some((_, SCHEDULE_KEY)) => {}
            Some((field, _)) => params.set(field, header.value()),
            None => lines.push(header),
        }
    }
    params.set("headers", header_lines::write(lines));
    params.set("left-out", source.left_out.join(", "));
}

/// Returns the bytes of the field `key` or `value`. `original` is that part of the source.
fn content(params: &Params, field: &str, original: Option<&Bytes>) -> Result<Option<Bytes>> {
    let (text, form) = (params.text(field), params.word(&format!("{field}-as")));
    let typed: Bytes = match form.as_str() {
        "null" | "empty" | UNCHANGED if !text.is_empty() => {
            return Err(Error::invalid(format!(
                "{field}: the field has text, but is set to {form}; choose Text or Hex, or clear it"
            )));
        }
        "null" => return Ok(None),
        "empty" => return Ok(Some(Bytes::new())),
        UNCHANGED => return Ok(original.cloned()),
        "hex" => from_hex(&text).map(Bytes::from).ok_or_else(|| {
            Error::invalid(format!(
                "{field}: write pairs of hex digits, such as 00 ff 1a"
            ))
        })?,
        // Browsers send each line break as CR LF.
        _ => text.replace("\r\n", "\n").into(),
    };
    Ok(Some(typed).filter(|typed| field == "value" || !typed.is_empty()))
}

/// Returns the record of the form, without the headers of its part "When".
pub(super) fn read(params: &Params, source: Option<&Source>) -> Result<pb::ProduceRecordRequest> {
    // An edited schedule keeps its key, also if it has none.
    let default_key = params
        .optional("schedule-key")
        .filter(|_| !source.is_some_and(|source| source.is_schedule));
    let (key, value) = source.map_or((None, None), |it| (it.key.as_ref(), it.value.as_ref()));
    Ok(pb::ProduceRecordRequest {
        topic: params.required("topic")?,
        partition: params.number("partition")?,
        key: content(params, "key", key)?.or(default_key),
        value: content(params, "value", value)?,
        headers: header_lines::read(&params.text("headers"))?,
        dry_run: true,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_that_nobody_has_touched_has_the_bytes_of_its_source() {
        let large = vec![b'a'; EDITED_BYTES_MAX + 1];
        let contents = [&b""[..], b"text", b"\n a\r\nb", b"\xff\0", &large];
        let contents = contents.map(Bytes::copy_from_slice).map(Some);
        for content in contents.into_iter().chain([None]) {
            let source = Source {
                is_schedule: true,
                topic: "t".into(),
                partition: 0,
                key: content.clone(),
                value: content.clone(),
                headers: vec![super::super::header("id", &b"\x01\xc8"[..])],
                left_out: Vec::new(),
            };
            let mut params = Params::parse(b"topic=t&schedule-key=k");
            fill(&mut params, &source);
            let request = read(&params, Some(&source)).unwrap();
            assert_eq!([request.key, request.value], [content.clone(), content]);
            assert_eq!(request.headers, source.headers);
        }
    }

    #[test]
    fn typed_text_is_not_dropped() {
        for form in ["value=a&value-as=null", "key=a&key-as=unchanged"] {
            let params = Params::parse(format!("topic=t&{form}").as_bytes());
            assert!(read(&params, None).is_err(), "{form}");
        }
    }
}

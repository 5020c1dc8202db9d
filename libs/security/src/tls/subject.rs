//! Writes the subject of a certificate as Java does (RFC 2253), so that ACLs for Kafka name the same users here.

use std::fmt::Write;

use x509_parser::{
    asn1_rs::{Tag, ToDer},
    parse_x509_certificate,
    x509::AttributeTypeAndValue,
};

/// The attributes that have a name in RFC 2253.
const NAMES: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Returns the subject of a certificate, with its last part first: `CN=app,OU=x,O=y,C=DE`.
pub(super) fn of(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    let parts = certificate.subject().iter().map(|part| {
        let attributes: Option<Vec<String>> = part.iter().map(attribute).collect();
        Some(attributes?.join("+"))
    });
    let mut parts: Vec<String> = parts.collect::<Option<_>>()?;
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let (id, value) = (attribute.attr_type().to_id_string(), attribute.attr_value());
    let name = NAMES
        .iter()
        .find(|(known, _)| *known == id)
        .map(|(_, name)| *name);
    let text = match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => {
            String::from_utf8(value.data.to_vec()).ok()
        }
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let units = value
                .data
                .as_chunks()
                .0
                .iter()
                .copied()
                .map(u16::from_be_bytes);
            char::decode_utf16(units).collect::<Result<_, _>>().ok()
        }
        _ => None,
    };
    if let (Some(name), Some(text)) = (name, text) {
        return Some(format!("{name}={}", escape(&text)));
    }
    let mut hex = format!("{}=#", name.unwrap_or(&id));
    for byte in value.to_der_vec().ok()? {
        write!(hex, "{byte:02x}").ok()?;
    }
    Some(hex)
}

fn escape(text: &str) -> String {
    let is_blank = |c| c == ' ' || c == '\r';
    let inner =
        text.len() - text.trim_start_matches(is_blank).len()..text.trim_end_matches(is_blank).len();
    let mut escaped = String::new();
    for (at, c) in text.char_indices() {
        match c {
            '\0' => escaped.push_str("\\00"),
            c if ",=+<>#;\"\\".contains(c) || !inner.contains(&at) => escaped.extend(['\\', c]),
            c => escaped.push(c),
        }
    }
    escaped
}

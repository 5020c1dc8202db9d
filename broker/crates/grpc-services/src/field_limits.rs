//! The limit of each text, bytes and list of a request. A request is checked as it was sent, before it is decoded: a list of empty entries
//! takes many times its size in memory. Services can have lower limits of their own.

use std::{
    collections::{HashMap, HashSet},
    sync::LazyLock,
};

use prost::{
    Message,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};
use tonic::Status;

use super::errors::invalid;

/// The most bytes of a text, or of each entry of a list, by the name of the field. `make docs` writes this table to `docs/reference/sizes.md`.
pub const BYTES_MAX: [(usize, &[&str]); 4] = [
    (
        1_024,
        &[
            "contains",
            "dead_letter_topic",
            "field",
            "host",
            "inbox",
            "job_id",
            "level",
            "logger",
            "message_id",
            "message_ids",
            "missed",
            "name",
            "names",
            "partitioner",
            "prefix",
            "request_id",
            "reset",
            "rule",
            "schedule_key",
            "states",
            "target_topic",
            "topic",
            "topic_id",
            "topic_prefix",
            "topics",
            "types",
            "worker_id",
            "zone",
        ],
    ),
    (
        65_536,
        &[
            "bootstrap_servers",
            "client_settings",
            "group_id",
            "group_ids",
            "message",
            "problem",
            "reason",
            "remove_headers",
            "set",
            "set_aside_reason",
            "settings",
            "token",
            "warnings",
        ],
    ),
    (1_048_576, &["key", "page_token", "value", "worker_state"]),
    (4_000_000, &["resume_token"]),
];

/// The most entries of a list, by the name of the field. `make docs` writes this table to `docs/reference/sizes.md`.
pub const ENTRIES_MAX: [(usize, &[&str]); 2] = [
    (
        1_000,
        &[
            "client_settings",
            "group_ids",
            "headers",
            "id_owners",
            "names",
            "records",
            "remove_headers",
            "replicas",
            "reset",
            "set",
            "set_headers",
            "settings",
            "states",
            "types",
            "warnings",
        ],
    ),
    (
        100_000,
        &[
            "message_ids",
            "offsets",
            "partitions",
            "schedule_ids",
            "topics",
        ],
    ),
];

/// Returns the limit of a field. A field without one can only be empty.
fn limit(table: &[(usize, &[&str])], field: &str) -> usize {
    let row = table.iter().find(|(_, fields)| fields.contains(&field));
    row.map_or(0, |(limit, _)| *limit)
}

/// The messages of the API.
#[derive(Debug, Default)]
struct Schema {
    /// The name of the request, by the path of its method.
    requests: HashMap<String, String>,
    /// The paths of the methods that have a single response.
    unary: HashSet<String>,
    /// The fields of each message, by its name. The entries of maps are left out: each is limited as a whole.
    messages: HashMap<String, Vec<FieldDescriptorProto>>,
}

static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let mut schema = Schema::default();
    for file in FileDescriptorSet::decode(proto::DESCRIPTORS)
        .unwrap_or_default()
        .file
    {
        let package = file.package().to_owned();
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{package}.{}/{}", service.name(), method.name());
                if !method.server_streaming() {
                    schema.unary.insert(path.clone());
                }
                schema.requests.insert(path, method.input_type().to_owned());
            }
        }
        for DescriptorProto { name, field, .. } in file.message_type {
            schema
                .messages
                .insert(format!(".{package}.{}", name.unwrap_or_default()), field);
        }
    }
    schema
});

/// Returns whether a method of the API has a single response.
pub(super) fn is_unary(path: &str) -> bool {
    SCHEMA.unary.contains(path)
}

/// Fails if a field of a request exceeds its limit. The service reports a request that cannot be decoded.
pub(super) fn check(path: &str, request: &[u8]) -> Result<(), Status> {
    let name = SCHEMA.requests.get(path);
    let Some(fields) = name.and_then(|name| SCHEMA.messages.get(name)) else {
        return Ok(());
    };
    let checked = check_message(fields, request, &mut HashMap::new());
    checked.map_err(|(field, why)| invalid(&field, why))
}

/// Checks a message. `entries` counts the entries of lists in the whole request, because the parts of a message can be spread over it.
fn check_message(
    fields: &'static [FieldDescriptorProto],
    mut bytes: &[u8],
    entries: &mut HashMap<&'static str, usize>,
) -> Result<(), (String, String)> {
    while let Some((number, content)) = next_field(&mut bytes) {
        let Some(field) = fields
            .iter()
            .find(|field| field.number().cast_unsigned() == number)
        else {
            continue;
        };
        let name = field.name();
        let is_number = !matches!(field.r#type(), Type::String | Type::Bytes | Type::Message);
        if field.label() == Label::Repeated {
            let count = entries.entry(name).or_default();
            *count += match content {
                // Each packed number ends with a byte below 128.
                Some(packed) if is_number => packed.iter().filter(|byte| **byte < 0x80).count(),
                _ => 1,
            };
            let max = limit(&ENTRIES_MAX, name);
            if *count > max {
                return Err((name.into(), format!("must have at most {max} entries")));
            }
        }
        let Some(content) = content.filter(|_| !is_number) else {
            continue;
        };
        if let Some(fields) = SCHEMA.messages.get(field.type_name()) {
            let checked = check_message(fields, content, entries);
            checked.map_err(|(inner, why)| (format!("{name}.{inner}"), why))?;
            continue;
        }
        let max = limit(&BYTES_MAX, name);
        if content.len() > max {
            return Err((
                name.into(),
                format!("must have at most {max} bytes, but has {}", content.len()),
            ));
        }
    }
    Ok(())
}

/// Takes a field from a message. Returns its number, and its content if it has a length; `None` at the end, or if the message is malformed.
fn next_field<'a>(bytes: &mut &'a [u8]) -> Option<(u32, Option<&'a [u8]>)> {
    let (number, kind) = (!bytes.is_empty()).then(|| decode_key(bytes).ok())??;
    if kind != WireType::LengthDelimited {
        skip_field(kind, number, bytes, DecodeContext::default()).ok()?;
        return Some((number, None));
    }
    let len = usize::try_from(decode_varint(bytes).ok()?).ok()?;
    Some((number, Some(bytes.split_off(..len)?)))
}

#[cfg(test)]
mod tests {
    use proto::admin::v1 as pb;

    use super::*;

    #[test]
    fn each_text_bytes_and_list_of_each_request_has_a_limit() {
        let mut left: Vec<&str> = SCHEMA.requests.values().map(String::as_str).collect();
        assert!(left.len() > 50);
        while let Some(message) = left.pop() {
            for field in &SCHEMA.messages[message] {
                let name = field.name();
                if field.label() == Label::Repeated {
                    assert!(limit(&ENTRIES_MAX, name) > 0, "{message}.{name}");
                }
                if SCHEMA.messages.contains_key(field.type_name()) {
                    left.push(field.type_name());
                } else if matches!(field.r#type(), Type::String | Type::Bytes | Type::Message) {
                    assert!(limit(&BYTES_MAX, name) > 0, "{message}.{name}");
                }
            }
        }
    }

    #[test]
    fn a_field_above_its_limit_is_named() {
        let refusal = |filters: &[pb::ScheduleFilter]| {
            let parts = filters.iter().flat_map(|filter| {
                let filter = Some(filter.clone());
                pb::ListScheduledMessagesRequest {
                    filter,
                    ..Default::default()
                }
                .encode_to_vec()
            });
            let checked = check(
                "/chronos.admin.v1.ScheduleService/ListScheduledMessages",
                &parts.collect::<Vec<_>>(),
            );
            checked.err().map(|status| status.message().to_owned())
        };
        let filter = |topic: usize, partitions: i32| pb::ScheduleFilter {
            topic: "t".repeat(topic),
            partitions: (-1..partitions - 1).collect(),
            ..Default::default()
        };
        assert_eq!(refusal(&[filter(1_024, 100_000)]), None);
        assert_eq!(
            refusal(&[filter(1_025, 1)]).unwrap(),
            "filter.topic: must have at most 1024 bytes, but has 1025"
        );
        let too_many = "filter.partitions: must have at most 100000 entries";
        assert_eq!(refusal(&[filter(1, 100_001)]).unwrap(), too_many);
        assert_eq!(
            refusal(&[filter(1, 60_000), filter(1, 60_000)]).unwrap(),
            too_many
        );
    }
}

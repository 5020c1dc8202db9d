//! Decodes Protobuf. Fields have the names of their schema, and appear with their defaults, too.

use std::{
    io::{self, Cursor, Write},
    sync::LazyLock,
};

use anyhow::{Context, ensure};
use base64::{Engine, prelude::BASE64_STANDARD};
use prost::{Message, encoding::decode_varint};
use prost_reflect::{
    DynamicMessage, FileDescriptor, MessageDescriptor, SerializeOptions,
    prost_types::FileDescriptorProto,
};
use protox::{
    Compiler, Error,
    file::{File, FileResolver, GoogleFileResolver},
};
use regex::Regex;

const ROOT: &str = "schema-of-the-record.proto";
/// Deeper schemas, and values of the type Any, could overflow the stack.
const NESTING_MAX: usize = 32;
/// The JSON may have so many bytes for each byte of the message, and so many more. Defaults take no byte in a message.
const GROWTH_MAX: usize = 64;
const DEFAULTS_BYTES_MAX: usize = 32 << 10;

/// Common files that a registry does not list as references, with their fields.
const IMPLIED: [(&str, &str); 7] = [
("google/type/money.proto", "package google.type; message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }"),
("google/type/date.proto", "package google.type; message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"),
("google/type/timeofday.proto", "package google.type; message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }"),
("google/type/latlng.proto", "package google.type; message LatLng { double latitude = 1; double longitude = 2; }"),
("google/type/decimal.proto", "package google.type; message Decimal { string value = 1; }"),
("confluent/type/decimal.proto", "package confluent.type; message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }"),
("confluent/meta.proto", "package confluent; import 'google/protobuf/descriptor.proto'; message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }
        extend google.protobuf.FileOptions { Meta file_meta = 1088; } extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
        extend google.protobuf.FieldOptions { Meta field_meta = 1088; } extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
        extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }"),
];

/// The texts of files, by their names.
struct Sources(Vec<(String, String)>);

impl FileResolver for Sources {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        match self.0.iter().find(|(known, _)| known == name) {
            Some((_, text)) => {
                encoded_file(name, text).map_or_else(|| File::from_source(name, text), Ok)
            }
            None => GoogleFileResolver::new().open_file(name),
        }
    }
}

/// Reads a descriptor in Base64. Some clients register that, and not each registry turns it into text. Decoding limits its nesting.
fn encoded_file(name: &str, text: &str) -> Option<File> {
    let file = FileDescriptorProto::decode(&*BASE64_STANDARD.decode(text).ok()?).ok()?;
    Some(File::from_file_descriptor_proto(FileDescriptorProto {
        name: Some(name.into()),
        ..file
    }))
}

/// Returns how deep the brackets outside of comments and strings are.
fn nesting(text: &str) -> usize {
    static TOKENS: LazyLock<Result<Regex, regex::Error>> = LazyLock::new(|| {
        Regex::new(r#"(//|#).*|/\*(?s:.*?)\*/|"(\\.|[^"\\\n])*"|'(\\.|[^'\\\n])*'|[{}<>\[\]]"#)
    });
    let tokens = TOKENS.iter().flat_map(|tokens| tokens.find_iter(text));
    let depths = tokens.scan(0_usize, |depth, token| {
        match token.as_str() {
            "{" | "<" | "[" => *depth += 1,
            "}" | ">" | "]" => *depth = depth.saturating_sub(1),
            _ => {}
        }
        Some(*depth)
    });
    depths.max().unwrap_or(0)
}

/// Writes compact JSON, and counts its open objects.
struct Shallow(usize);

impl serde_json::ser::Formatter for Shallow {
    fn begin_object<W: Write + ?Sized>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0 += 1;
        if self.0 > NESTING_MAX {
            return Err(io::Error::other("they are nested too deeply"));
        }
        writer.write_all(b"{")
    }

    fn end_object<W: Write + ?Sized>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0 -= 1;
        writer.write_all(b"}")
    }
}

pub(crate) fn parse(
    text: String,
    mut files: Vec<(String, String)>,
) -> anyhow::Result<FileDescriptor> {
    files.push((ROOT.into(), text));
    files.extend(IMPLIED.map(|(name, text)| (name.into(), format!("syntax = 'proto3'; {text}"))));
    ensure!(
        files.iter().all(|(_, text)| nesting(text) <= NESTING_MAX),
        "it is nested more than {NESTING_MAX} times"
    );
    let mut compiler = Compiler::with_file_resolver(Sources(files));
    compiler
        .open_file(ROOT)?
        .descriptor_pool()
        .get_file_by_name(ROOT)
        .context("it is empty")
}

/// Returns a nested type, unless it depends on whether the serializer has counted the hidden types of maps.
fn nested_type(outer: &MessageDescriptor, index: usize) -> Option<MessageDescriptor> {
    let is_declared = |kind: &MessageDescriptor| !kind.is_map_entry();
    let (with_maps, without) = (
        outer.child_messages().nth(index).filter(is_declared),
        outer.child_messages().filter(is_declared).nth(index),
    );
    if with_maps == without {
        without
    } else {
        with_maps.xor(without)
    }
}

/// Decodes a message. It begins with the path to its type in the file; an empty path names the first type.
pub(crate) fn decode(file: &FileDescriptor, mut bytes: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut number = || anyhow::Ok(usize::try_from(decode_varint(&mut bytes)? >> 1)?);
    let depth = number()?;
    let mut kind = file.messages().nth(if depth == 0 { 0 } else { number()? });
    for _ in 1..depth {
        let index = number()?;
        kind = kind.and_then(|outer| nested_type(&outer, index));
    }
    let message =
        DynamicMessage::decode(kind.context("their type is missing or ambiguous")?, bytes)?;
    let mut json =
        Cursor::new(vec![0; bytes.len() * GROWTH_MAX + DEFAULTS_BYTES_MAX].into_boxed_slice());
    let options = SerializeOptions::new()
        .use_proto_field_name(true)
        .skip_default_fields(false)
        .stringify_64_bit_integers(false);
    message.serialize_with_options(
        &mut serde_json::Serializer::with_formatter(&mut json, Shallow(0)),
        &options,
    )?;
    Ok(json
        .get_ref()
        .get(..json.position().try_into()?)
        .unwrap_or_default()
        .to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_imports_need_no_reference_and_a_map_hides_no_type() {
        let imports = IMPLIED
            .map(|(name, _)| format!("import '{name}';"))
            .concat();
        let text = format!(
            "syntax = 'proto3'; {imports} message A {{ map<string, int32> m = 1; message B {{ google.type.Decimal d = 1 [(confluent.field_meta).doc = 'x']; }} }}"
        );
        let file = parse(text, Vec::new()).unwrap();
        for index in [0, 2] {
            assert_eq!(
                decode(&file, &[4, 0, index, 10, 0]).unwrap(),
                br#"{"d":{"value":""}}"#
            );
        }
    }

    #[test]
    fn a_value_that_is_nested_without_end_is_refused() {
        let text = r#"syntax = "proto3"; import "google/protobuf/any.proto"; message A { google.protobuf.Any a = 1; }"#;
        let field = |mut head: Vec<u8>, number, value: Vec<u8>| {
            prost::encoding::bytes::encode(number, &value, &mut head);
            head
        };
        let nested = (0..3_000).fold(Vec::new(), |inner, _| {
            field(
                field(
                    Vec::new(),
                    1,
                    b"type.googleapis.com/google.protobuf.Any".into(),
                ),
                2,
                inner,
            )
        });
        let error = decode(
            &parse(text.into(), Vec::new()).unwrap(),
            &field(vec![0], 1, nested),
        )
        .unwrap_err();
        assert!(error.to_string().contains("too deeply"), "{error}");
    }

    #[test]
    fn a_schema_can_be_an_encoded_descriptor() {
        let file = parse(
            "syntax = 'proto3'; message A { int32 a = 1; }".into(),
            Vec::new(),
        )
        .unwrap();
        let file = parse(BASE64_STANDARD.encode(file.encode_to_vec()), Vec::new()).unwrap();
        assert_eq!(decode(&file, b"\x00\x08\x07").unwrap(), br#"{"a":7}"#);
    }

    #[test]
    fn the_path_chooses_the_type() {
        let text = r#"syntax = "proto3"; import "id.proto"; message A { int64 a_b = 1; } message B { message C { Id id = 1; bool paid = 2; } }"#;
        let file = parse(
            text.into(),
            vec![(
                "id.proto".into(),
                r#"syntax = "proto3"; message Id { string name = 1; }"#.into(),
            )],
        )
        .unwrap();
        assert_eq!(decode(&file, b"\x00\x08\x07").unwrap(), br#"{"a_b":7}"#);
        assert_eq!(
            decode(&file, b"\x04\x02\x00\x0a\x03\x0a\x01x").unwrap(),
            br#"{"id":{"name":"x"},"paid":false}"#
        );
        assert!(
            decode(&file, b"\x02\x08").is_err()
                && parse("message A { // }\n".repeat(9_999), Vec::new()).is_err()
        );
    }
}

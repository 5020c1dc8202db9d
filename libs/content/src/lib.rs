//! Turns keys and values with a schema id into JSON, and searches the content of records. The node, its console and `chronosctl` share it (ADR 35).

mod avro;
mod matcher;
mod protobuf;
mod registry;
mod shown_json;

pub use self::{
    matcher::{JSON_BYTES_MAX, Matcher},
    registry::{Decoded, ENCODED_BYTES_MAX, Part, Registry, SCHEMAS_MAX, has_schema_id},
    shown_json::readable,
};

//! The settings of the web console, and of the schema registry with which it reads records.

use super::key::{Key, key};
use crate::kind::Kind;

pub(super) const KEYS: [Key; 6] = [
    key(
        "console.enable",
        Kind::OneOf(&["auto", "true", "false"]),
        "auto",
        "Serve the web console at /ui/ of http.listen. With auto, it is served on loopback, and elsewhere only if the HTTP port needs the same login as the gRPC API.",
    ),
    key(
        "console.read.only",
        Kind::Bool,
        "false",
        "Refuse all changes in the console, whatever permissions its user has.",
    ),
    key(
        "console.hosts",
        Kind::Text,
        "",
        "Further host names under which a console without logins is reached, separated by commas. IP addresses, localhost, the name of the machine and those of advertised.listeners always work.",
    ),
    key(
        "console.public.url",
        Kind::Text,
        "",
        "The address under which browsers reach the console through a proxy, such as https://ops.example.com/chronos/. The proxy passes it on to /ui/.",
    ),
    key(
        "schema.registry.url",
        Kind::Text,
        "",
        "The address of a schema registry with Confluent's API. The console and searches then decode Avro, Protobuf and JSON Schema.",
    ),
    key(
        "schema.registry.basic.auth.user.info",
        Kind::Secret,
        "",
        "The login for the schema registry: USER:PASSWORD, or file:PATH or env:NAME with that text.",
    ),
];

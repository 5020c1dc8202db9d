//! The settings of the web console.

use super::key::{Key, key};
use crate::kind::Kind;

pub(super) const KEYS: [Key; 3] = [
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
];

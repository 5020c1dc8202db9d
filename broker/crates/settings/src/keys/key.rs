//! A row of the table of settings.

use crate::Kind;

/// A setting of the node.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// The name: Kafka's where Kafka has the setting.
    pub name: &'static str,
    /// The values that the setting may have.
    pub kind: Kind,
    /// The value if the setting is not given.
    pub default: &'static str,
    /// What the setting does, with its unit.
    pub doc: &'static str,
    /// Whether the setting can be changed while the node runs.
    pub dynamic: bool,
    /// Whether only the default is supported; other values are refused.
    pub fixed: bool,
}

impl Key {
    /// Returns why `value` is refused, or `None` if it is allowed.
    pub fn refuse(&self, value: &str) -> Option<String> {
        let only = || format!("only {} is supported", self.default);
        let refused = self.kind.refuse(value);
        refused.or_else(|| (self.fixed && value.trim() != self.default).then(only))
    }
}

pub(super) const fn key(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    doc: &'static str,
) -> Key {
    Key {
        name,
        kind,
        default,
        doc,
        dynamic: false,
        fixed: false,
    }
}

/// A setting that can be changed while the node runs, as in Kafka.
pub(crate) const fn dynamic(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    doc: &'static str,
) -> Key {
    Key {
        dynamic: true,
        ..key(name, kind, default, doc)
    }
}

/// A setting of Kafka that has no effect yet, so that only its default is allowed.
pub(super) const fn unsupported(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    doc: &'static str,
) -> Key {
    Key {
        fixed: true,
        ..key(name, kind, default, doc)
    }
}

/// The values of `compression.type`, in Kafka's order.
pub const CODECS: [&str; 6] = ["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];

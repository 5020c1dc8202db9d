//! The table of all settings of the node. Parsing, checks, DescribeConfigs and the reference page use it.

mod backup;
mod cleanup;
mod cluster;
mod console;
mod forward;
mod groups;
mod key;
mod log;
mod network;
mod node;
mod pull;
mod records;
mod security;
mod share_groups;
mod transactions;

pub(crate) use key::dynamic;
pub use key::{CODECS, Key};

static AREAS: [&[Key]; 15] = [
    &node::KEYS,
    &cluster::KEYS,
    &network::KEYS,
    &console::KEYS,
    &security::KEYS,
    &security::OF_LISTENERS,
    &log::KEYS,
    &cleanup::KEYS,
    &records::KEYS,
    &groups::KEYS,
    &share_groups::KEYS,
    &transactions::KEYS,
    &forward::KEYS,
    &pull::KEYS,
    &backup::KEYS,
];

/// Returns all settings of the node, grouped by area.
pub fn keys() -> impl Iterator<Item = &'static Key> {
    AREAS.iter().copied().flatten()
}

/// The prefix of a setting for one listener: `listener.name.<listener>.[<mechanism>.]<setting>`.
pub(super) const LISTENER_PREFIX: &str = "listener.name.";

/// Returns the setting with this name. The name can have the prefix of a listener.
pub fn find_key(name: &str) -> Option<&'static Key> {
    let of_listener = || Some(split_listener(name)?.1);
    keys().find(|key| key.name == name).or_else(of_listener)
}

/// Splits the name of a setting for one listener. Returns the part that names the listener and the mechanism, and the setting.
pub(super) fn split_listener(name: &str) -> Option<(&str, &'static Key)> {
    let rest = name.strip_prefix(LISTENER_PREFIX)?;
    let mut all = security::OF_LISTENERS.iter();
    all.find_map(|key| Some((rest.strip_suffix(key.name)?.strip_suffix('.')?, key)))
}

/// Returns the name of a setting for one listener from that of its environment variable, without `CHRONOS_`.
pub(super) fn listener_key_of_env(variable: &str) -> Option<String> {
    let dotted = variable.to_ascii_lowercase().replace('_', ".");
    let (scope, key) = split_listener(&dotted)?;
    let scope = scope.replace('.', "_");
    let mechanisms =
        ::security::sasl::Mechanism::ALL.map(|mechanism| mechanism.name().to_ascii_lowercase());
    let with_mechanism = mechanisms.iter().find_map(|mechanism| {
        let listener = scope.strip_suffix(&format!("_{}", mechanism.replace('-', "_")))?;
        Some(format!("{listener}.{mechanism}"))
    });
    Some(format!(
        "{LISTENER_PREFIX}{}.{}",
        with_mechanism.unwrap_or(scope),
        key.name
    ))
}

//! The rules for the settings of librdkafka with which a forward job connects to its target. The node and the worker both apply them.

/// Parts of the names of settings that have a secret as value, also if `password` is misspelled.
const SECRET: [&str; 9] = [
    "passw",
    "pasw",
    "pwd",
    "passphrase",
    "secret",
    "key.pem",
    "private.key",
    "oauthbearer.config",
    "jaas",
];

/// Settings that cannot be set, and why: the worker's guarantees depend on them, or only Java's clients have them.
const REFUSED: [(&str, &str); 11] = [
    ("bootstrap.servers", "use --to"),
    ("metadata.broker.list", "use --to"),
    ("transactional.id", "use --job"),
    ("group.id", "the worker has no group"),
    (
        "enable.idempotence",
        "the worker always uses it; remove the setting",
    ),
    (
        "acks",
        "the worker always uses acks=all; remove the setting",
    ),
    (
        "request.required.acks",
        "the worker always uses acks=all; remove the setting",
    ),
    (
        "isolation.level",
        "the worker always uses read_committed; remove the setting",
    ),
    (
        "sasl.jaas.config",
        "only Java's clients have it; set sasl.username, and sasl.password=file:PATH",
    ),
    (
        "ssl.truststore.location",
        "only Java's clients have it; set ssl.ca.location to a PEM file",
    ),
    (
        "ssl.truststore.password",
        "only Java's clients have it; set ssl.ca.location to a PEM file",
    ),
];

/// The setting with which the key decides about the partition of each forwarded record.
pub const PARTITIONER: &str = "partitioner";

/// Stands for a value that the node neither stores nor shows. A worker refuses to run with it.
pub const HIDDEN: &str = "…";

/// Returns whether a setting has a secret as value.
pub fn is_secret(name: &str) -> bool {
    SECRET.iter().any(|part| name.contains(part))
}

/// Returns whether a text has the form of a setting's name.
pub fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "._".contains(c);
    !text.is_empty() && text.chars().all(is_allowed)
}

/// Fails if a setting cannot be set. The message begins with the name.
pub fn check_name(name: &str) -> Result<(), String> {
    if !is_name(name) {
        return Err(format!(
            "'{}' is not a setting of librdkafka; write KEY=VALUE",
            name_only(name)
        ));
    }
    match REFUSED.iter().find(|(refused, _)| *refused == name) {
        Some((_, why)) => Err(format!("{name} cannot be set: {why}")),
        None => Ok(()),
    }
}

/// Returns the start of a mistyped `KEY=VALUE` for a message. The rest can be a secret.
pub fn name_only(text: &str) -> String {
    match text.split_once(|c| !common::is_name_char(c)) {
        Some((name, _)) => format!("{name}…"),
        None => text.to_owned(),
    }
}

/// Returns a mistyped argument for a message: only its start if it names a secret, and else all of it.
pub fn without_secret(text: &str) -> String {
    if is_secret(text) {
        name_only(text)
    } else {
        text.to_owned()
    }
}

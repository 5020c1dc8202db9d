//! Checks of settings that clients change while the node runs.
//!
//! They are stricter than the checks of the settings file, so that a file for an earlier release does not stop a start. Source: Apache
//! Kafka, `AbstractKafkaConfig.validateValues`, `SocketServer`.

use crate::{Config, ConfigError, Key, Kind};

const MIB: i64 = 1 << 20;
const PER_IP: &str = "max.connections.per.ip";

impl Key {
    /// Returns why a client cannot change the setting to `value`, or `None` if it can.
    pub fn refuse_change(&self, value: &str) -> Option<String> {
        let value = value.trim();
        let number = value.parse::<i64>().ok();
        let why = match self.name {
            "log.retention.ms" if number == Some(0) => {
                "must be unlimited (-1) or, greater than or equal to 1"
            }
            "log.cleaner.dedupe.buffer.size" if number.is_some_and(|n| n <= MIB) => {
                "must be at least 1MB per cleaner thread"
            }
            "max.connections" if number == Some(0) => "must be at least 1",
            // Clients unset a setting by deleting it.
            _ if value.is_empty() && matches!(self.kind, Kind::LongOrUnset(..)) => {
                "Not a number of type LONG"
            }
            _ => return self.refuse(value),
        };
        Some(why.to_owned())
    }
}

/// Checks whether the changed settings `names` contradict others. `config` has all settings, the changed ones included.
pub(super) fn check_together(config: &Config, names: &[&str]) -> Result<(), ConfigError> {
    let is_asked = names.iter().any(|name| name.starts_with(PER_IP));
    if is_asked && config.max_connections_per_ip == 0 && config.max_connections_overrides.is_empty()
    {
        let why = "can be set to zero only if max.connections.per.ip.overrides is set";
        return Err(config.effective().invalid(PER_IP, why));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::find_key;

    #[test]
    fn what_kafka_refuses_of_clients_is_refused_though_a_file_may_have_it() {
        for (name, value, is_refused) in [
            ("log.retention.ms", "0", true),
            ("log.retention.ms", "", true),
            ("log.retention.ms", " 5 ", false),
            ("log.retention.ms", "-1", false),
            ("log.cleaner.dedupe.buffer.size", "1048576", true),
            ("log.cleaner.dedupe.buffer.size", "1048577", false),
            ("max.connections", "0", true),
            ("max.connections", "1", false),
        ] {
            let key = find_key(name).unwrap();
            assert_eq!(key.refuse(value), None, "{name}={value}");
            let refused = key.refuse_change(value);
            assert_eq!(refused.is_some(), is_refused, "{name}={value}");
        }
    }
}

//! Settings as they are written for Apache Kafka: a `server.properties`, and the `KAFKA_*` variables of its images.

use std::{collections::BTreeMap, fmt::Write};

use crate::{
    address, list_items,
    load::{ConfigError, ENV_PREFIX, env_key},
    suggest::{is_kafka_only, other_name},
};

const CONTROLLER_LISTENERS: &str = "controller.listener.names";
/// The beginnings of the names of our settings that Kafka does not have.
const OURS_ONLY: &str = "backup. bootstrap. cluster. console. dedup. flush. forward. grpc. http. insecure. kafka. log.format log.scrub. pull. \
    restore. schedule. schema. share.retention. ssl.crl.";

/// Returns whether an item of `listeners` is one of the listeners for Kafka's controller.
fn is_of_controller(item: &str, controller_listeners: &str) -> bool {
    let (name, names) = (
        address::split_name(item).0,
        list_items(controller_listeners),
    );
    name.is_some_and(|name| names.iter().any(|other| name.eq_ignore_ascii_case(other)))
}

/// Returns the settings that a file has under other names, and its listeners without those of Kafka's controller.
pub(super) fn after_changes(file: &BTreeMap<String, String>) -> Vec<(&str, String)> {
    let of_controller = file.get(CONTROLLER_LISTENERS).map_or("", String::as_str);
    let changed = file.iter().filter_map(|(key, value)| {
        if matches!(key.as_str(), "listeners" | "advertised.listeners") {
            let mut items = list_items(value);
            items.retain(|item| !is_of_controller(item, of_controller));
            return Some((key.as_str(), items.join(",")));
        }
        let name =
            other_name(key).filter(|name| *name != "cluster.seeds" && !name.ends_with("listeners"));
        Some((name?, value.clone()))
    });
    changed.collect()
}

/// Returns all changes that a file needs as one text, or `None` if its only error says enough. The `later` errors show once the others are fixed.
pub(super) fn changes(
    file: &BTreeMap<String, String>,
    errors: &[ConfigError],
    later: &[ConfigError],
) -> Option<String> {
    let (mut lines, mut removed) = (Vec::new(), Vec::new());
    for error in errors {
        match error {
            ConfigError::Unknown { key, .. } if is_kafka_only(key) => removed.push(key.as_str()),
            ConfigError::Unknown { key, .. } if other_name(key) == Some("cluster.seeds") => {
                lines.push(format!("replace {key} by cluster.seeds, with HOST:PORT of each node; for a single node, remove it"));
            }
            ConfigError::Unknown { key, .. }
                if let Some(name) = other_name(key).filter(|name| name.ends_with("listeners")) =>
            {
                lines.push(format!("make {key} a part of {name}=PLAINTEXT://HOST:PORT"));
            }
            ConfigError::Unknown { key, .. } if let Some(name) = other_name(key) => {
                lines.push(format!("rename {key} to {name}"));
            }
            _ if errors.len() + later.len() == 1 => return None,
            error => lines.push(error.to_string()),
        }
    }
    let value = |key: &str| file.get(key).map_or("", String::as_str);
    for key in ["listeners", "advertised.listeners"] {
        for item in list_items(value(key)) {
            if is_of_controller(item, value(CONTROLLER_LISTENERS)) {
                lines.push(format!(
                    "remove {item} from {key}; nodes connect to cluster.listen"
                ));
            } else if key == "listeners" && address::listen(address::split_name(item).1).is_none() {
                lines.push(format!("give {item} in listeners an IP address or none; host names belong in advertised.listeners"));
            }
        }
    }
    lines.extend(later.iter().map(ToString::to_string));
    if !removed.is_empty() {
        lines.push(format!(
            "remove the settings that only Kafka needs: {}",
            removed.join(", ")
        ));
    }
    let mut text = "the file needs these changes:".to_owned();
    for line in lines {
        let _cannot_fail = write!(text, "\n- {line}");
    }
    Some(text)
}

/// Returns the name of a variable of Kafka's images without its prefix.
fn without_prefix(name: &str) -> Option<&str> {
    let of_bitnami = name.strip_prefix("KAFKA_CFG_");
    of_bitnami.or_else(|| name.strip_prefix("KAFKA_"))
}

/// Returns our variable for one of Kafka's images, if there is such a setting.
fn own_variable(name: &str) -> Option<String> {
    let rest = match without_prefix(name)? {
        "BROKER_ID" => "NODE_ID",
        "LOG_DIR" => "LOG_DIRS",
        "TLS_CLIENT_AUTH" => "SSL_CLIENT_AUTH",
        rest => rest,
    };
    // The images write an underscore in the name of a listener twice.
    let own = format!("{ENV_PREFIX}{}", rest.replace("__", "_"));
    env_key(&own).map(|_| own)
}

/// Returns whether a variable of Kafka's images sets `key`, and Kafka has no such setting.
pub(super) fn sets_only_ours(name: &str, key: &str) -> bool {
    let set = own_variable(name).and_then(|own| env_key(&own));
    let mut beginnings = OURS_ONLY.split_whitespace();
    set.as_deref() == Some(key) && beginnings.any(|start| key.starts_with(start))
}

fn variable<'a>(env: &'a [(String, String)], rest: &str) -> &'a str {
    let found = env
        .iter()
        .find(|(name, _)| without_prefix(name) == Some(rest));
    found.map_or("", |(_, value)| value)
}

/// Returns the variables of Kafka's images as ours, without the listeners of Kafka's controller.
pub(super) fn own_variables(env: &[(String, String)]) -> Vec<(String, String)> {
    let of_controller = variable(env, "CONTROLLER_LISTENER_NAMES");
    let own = env.iter().filter_map(|(name, value)| {
        let name = own_variable(name)?;
        if !name.ends_with("_LISTENERS") {
            return Some((name, value.clone()));
        }
        let mut items = list_items(value);
        items.retain(|item| !is_of_controller(item, of_controller));
        Some((name, items.join(",")))
    });
    own.collect()
}

/// Returns a variable by which a node of Kafka needs other nodes.
pub(super) fn of_cluster(env: &[(String, String)]) -> Option<&str> {
    let needs_others = |(name, value): &&(String, String)| match without_prefix(name) {
        Some("CONTROLLER_QUORUM_VOTERS" | "CONTROLLER_QUORUM_BOOTSTRAP_SERVERS") => {
            list_items(value).len() > 1
        }
        Some("PROCESS_ROLES") => list_items(value).len() == 1,
        Some("OFFSETS_TOPIC_REPLICATION_FACTOR") => {
            value.trim().parse().is_ok_and(|replicas: u32| replicas > 1)
        }
        _ => false,
    };
    env.iter().find(needs_others).map(|(name, _)| name.as_str())
}

/// Returns one warning about all variables of Kafka's images that are ignored, and that were meant as settings.
pub(super) fn warning(names: &[String], are_enabled: bool) -> Option<String> {
    let is_ignored = |name: &&str| match (without_prefix(name), own_variable(name)) {
        (None, _) => false,
        (Some(_), Some(_)) => !are_enabled,
        // Kubernetes sets such variables for each service whose name begins with kafka.
        (Some(rest), None) => {
            are_enabled
                && !rest
                    .split('_')
                    .any(|word| matches!(word, "PORT" | "SERVICE"))
        }
    };
    let ignored: Vec<&str> = names
        .iter()
        .map(String::as_str)
        .filter(is_ignored)
        .collect();
    let advice = if are_enabled {
        "they name no setting of ChronosDB"
    } else {
        "set CHRONOS_KAFKA_VARIABLES_ENABLE=true to use them"
    };
    let list = ignored.join(", ");
    (!list.is_empty()).then(|| format!("these variables of Kafka are ignored: {list}; {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, load};

    fn of_file(name: &str, text: &str) -> Result<Config, String> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        let config = load(Some(&path), &[], &[]).and_then(Config::new);
        config.map_err(|error| error.to_string())
    }

    fn of_env(variables: &str) -> Result<Config, String> {
        let pairs = variables
            .split_whitespace()
            .filter_map(|word| word.split_once('='));
        let env: Vec<_> = pairs.map(|(a, b)| (a.to_owned(), b.to_owned())).collect();
        let config = load(None, &env, &[]).and_then(Config::new);
        config.map_err(|error| error.to_string())
    }

    #[test]
    fn an_invalid_variable_is_ignored_unless_kafka_has_its_setting() {
        let with =
            |variables: &str| of_env(&format!("CHRONOS_KAFKA_VARIABLES_ENABLE=true {variables}"));
        let config =
            with("KAFKA_SCHEMA_REGISTRY_URL=localhost:8085 KAFKA_CONSOLE_ENABLE=8 KAFKA_NODE_ID=7");
        let config = config.unwrap();
        assert_eq!((config.node_id.0, &config.schema_registry_url), (7, &None));
        let valid = with("KAFKA_SCHEMA_REGISTRY_URL=http://localhost:8085").unwrap();
        assert!(valid.schema_registry_url.is_some());
        assert!(with("KAFKA_NUM_PARTITIONS=x").is_err());
        assert!(with("CHRONOS_SCHEMA_REGISTRY_URL=localhost:8085").is_err());
        let env = [
            (
                "CHRONOS_KAFKA_VARIABLES_ENABLE".to_owned(),
                "true".to_owned(),
            ),
            (
                "KAFKA_SCHEMA_REGISTRY_URL".to_owned(),
                "localhost".to_owned(),
            ),
        ];
        let warnings = load(None, &env, &[]).unwrap().warnings().join("\n");
        assert!(
            warnings.contains("KAFKA_SCHEMA_REGISTRY_URL is ignored"),
            "{warnings}"
        );
    }

    #[test]
    fn a_file_in_kafkas_format_works() {
        let text = "\u{feff}# Comment\r\nnode.id = 7\r\nlisteners=A://localhost:1,\\\r\n  B://localhost:2\r\nlistener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT\r\n";
        let config = of_file("server.properties", text).unwrap();
        assert_eq!((config.node_id.0, config.listeners.kafka.len()), (7, 2));
        let why = of_file("server.conf", "log.dirs=/data\n").unwrap_err();
        assert!(why.ends_with("format with .properties"), "{why}");
    }

    #[test]
    fn a_placeholder_is_not_taken_as_a_secret_and_a_key_is_not_shown() {
        let refusal = |text| of_file("server.properties", text).unwrap_err();
        assert!(
            refusal("cluster.secret=${env:SECRET}").contains("cluster.secret has a placeholder")
        );
        assert!(!refusal("ssl.keystore.key=MIIB\nSekret12==\n").contains("Sekret"));
    }

    #[test]
    fn one_message_lists_all_changes_of_a_file() {
        let text = "process.roles=broker,controller\nbroker.id=1\ncluster.id=x\ncontroller.quorum.voters=1@a:9093\nnum.partitons=2\n\
                    listeners=PLAINTEXT://kafka1:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\nnum.io.threads=8\n\
                    offsets.topic.replication.factor=3\nsasl.jaas.config=Module required password=\"hunter2\";\n";
        let why = of_file("server.properties", text).unwrap_err();
        for line in [
            "- rename broker.id to node.id",
            "- replace controller.quorum.voters by cluster.seeds",
            "did you mean num.partitions?",
            "- give PLAINTEXT://kafka1:9092 in listeners an IP address",
            "- remove CONTROLLER://:9093 from listeners",
            "needs: cluster.id, controller.listener.names, num.io.threads, offsets.topic.replication.factor, process.roles",
            "- sasl.jaas.config=…",
        ] {
            assert!(why.contains(line), "{line}: {why}");
        }
        assert!(!why.contains("hunter2"), "{why}");
    }

    #[test]
    fn the_message_has_what_would_be_refused_after_the_changes() {
        let text = "broker.id=-1\nlisteners=PLAINTEXT://:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\nlog.dirs=/a,/b\n\
                    authorizer.class.name=kafka.security.authorizer.AclAuthorizer\n";
        let why = of_file("server.properties", text).unwrap_err();
        for line in [
            "- node.id=-1",
            "set insecure.listen.anywhere=true",
            "- log.dirs=",
            "- authorizer.class.name=",
        ] {
            assert!(why.contains(line), "{line}: {why}");
        }
    }

    #[test]
    fn variables_of_kafka_apply_only_on_request_and_lose_against_ours() {
        let variables = "KAFKA_BROKER_ID=7 KAFKA_CFG_NUM_PARTITIONS=4 KAFKA_PORT=tcp://10.0.0.1:9092 KAFKA_PROCESS_ROLES=broker,controller \
                         KAFKA_LISTENERS=PLAINTEXT://localhost:1,CONTROLLER://:2 KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER";
        assert_eq!(of_env(variables).unwrap().node_id.0, 1);
        let enabled =
            format!("CHRONOS_NUM_PARTITIONS=5 {variables} CHRONOS_KAFKA_VARIABLES_ENABLE=true");
        let config = of_env(&enabled).unwrap();
        assert_eq!((config.node_id.0, config.num_partitions), (7, 5));
        assert_eq!(config.listeners.kafka.len(), 1);
        assert!(of_env(&format!("{enabled} KAFKA_CFG_PROCESS_ROLES=broker")).is_err());
        let of_cluster = format!("{enabled} KAFKA_CONTROLLER_QUORUM_VOTERS=7@a:2,8@b:2");
        assert!(
            of_env(&of_cluster)
                .unwrap_err()
                .starts_with("cluster.seeds")
        );
        assert!(of_env(&format!("{of_cluster} CHRONOS_CLUSTER_SEEDS=a:2,b:2")).is_ok());
    }

    #[test]
    fn ignored_variables_get_one_warning() {
        let names = [
            "KAFKA_BROKER_ID",
            "KAFKA_LISTENERS",
            "KAFKA_NUM_IO_THREADS",
            "KAFKA_PORT",
            "KAFKA_UI_SERVICE_HOST",
            "HOME",
        ];
        let names = names.map(String::from);
        let (off, on) = (warning(&names, false), warning(&names, true));
        assert!(
            off.unwrap()
                .contains(": KAFKA_BROKER_ID, KAFKA_LISTENERS; set")
        );
        assert!(on.unwrap().contains(": KAFKA_NUM_IO_THREADS; "));
        assert_eq!(warning(&names[2..], false), None);
    }
}

//! Suggestions for unknown setting names.

use crate::{
    keys,
    load::{ENV_PREFIX, env_key, hint},
};

/// Names of settings in other programs and earlier releases of Kafka.
const OTHER_NAMES: [(&str, &str); 10] = [
    ("listen", "listeners"),
    ("port", "listeners"),
    ("host", "listeners"),
    ("host.name", "listeners"),
    ("broker.id", "node.id"),
    ("controller.quorum.voters", "cluster.seeds"),
    ("advertised.host.name", "advertised.listeners"),
    ("advertised.port", "advertised.listeners"),
    ("data.dir", "log.dirs"),
    ("data.dirs", "log.dirs"),
];

/// Returns the setting that `name` probably means; `None` if no setting is similar.
pub(super) fn nearest(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase().replace(['_', '-'], ".");
    let other = OTHER_NAMES.iter().find(|(other, _)| *other == name);
    if let Some((_, key)) = other {
        return Some(key);
    }
    let distances = keys().map(|key| (strsim::levenshtein(&name, key.name), key.name));
    let (edits, key) = distances.min_by_key(|(edits, _)| *edits)?;
    (edits <= name.len() / 3).then_some(key)
}

/// Returns a hint if an environment variable is no setting, but was probably meant as one: of security, of the cluster, or of Kafka's images.
pub(super) fn ignored_variable(name: &str) -> Option<String> {
    const AREAS: [&str; 10] = [
        "SSL_",
        "SASL_",
        "LISTENER",
        "AUTHORIZER",
        "SUPER_",
        "BOOTSTRAP_",
        "CLUSTER_",
        "CONTROLLER_",
        "NODE_ID",
        "BROKER_",
    ];
    if let Some(rest) = name.strip_prefix(ENV_PREFIX) {
        let is_ignored = AREAS.iter().any(|area| rest.starts_with(area)) && env_key(name).is_none();
        return is_ignored.then(|| hint(nearest(rest)));
    }
    let rest = name
        .strip_prefix("KAFKA_CFG_")
        .or_else(|| name.strip_prefix("KAFKA_"))?;
    let key = match rest {
        "BROKER_ID" | "CONTROLLER_QUORUM_VOTERS" => nearest(rest)?.to_owned(),
        _ => env_key(&format!("{ENV_PREFIX}{rest}"))?,
    };
    let variable = key.to_ascii_uppercase().replace('.', "_");
    Some(format!("did you mean {ENV_PREFIX}{variable}?"))
}

/// Returns what to do instead of a security setting of Kafka that does not exist here.
pub(super) fn replacement(name: &str) -> Option<&'static str> {
    if name.ends_with("sasl.jaas.config") && !name.starts_with("forward.") {
        Some(
            "remove it; PLAIN and SCRAM check the users that bootstrap.user and kafka-configs create, and OAUTHBEARER needs sasl.oauthbearer.jwks.endpoint.url",
        )
    } else if [
        "inter.broker.listener.name",
        "security.inter.broker.protocol",
        "sasl.mechanism.inter.broker.protocol",
    ]
    .contains(&name)
    {
        Some("remove it; nodes connect to cluster.listen and log in with cluster.secret")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_that_was_meant_as_a_setting_gets_a_hint() {
        for (name, meant) in [
            ("CHRONOS_CLUSTER_SEED", Some("cluster.seeds")),
            ("CHRONOS_BROKER_ID", Some("node.id")),
            ("KAFKA_BROKER_ID", Some("CHRONOS_NODE_ID")),
            ("KAFKA_CFG_NUM_PARTITIONS", Some("CHRONOS_NUM_PARTITIONS")),
            (
                "KAFKA_CONTROLLER_QUORUM_VOTERS",
                Some("CHRONOS_CLUSTER_SEEDS"),
            ),
            ("CHRONOS_CLUSTER_SEEDS", None),
            // Kubernetes sets such variables for each service.
            ("CHRONOS_PORT", None),
            ("KAFKA_PORT", None),
        ] {
            let expected = meant.map(|meant| format!("did you mean {meant}?"));
            assert_eq!(ignored_variable(name), expected, "{name}");
        }
    }

    #[test]
    fn a_setting_is_suggested_only_where_one_is_like_it() {
        for (name, meant) in [
            ("NUM.PARTITIONS", Some("num.partitions")),
            ("num_partitions", Some("num.partitions")),
            ("port", Some("listeners")),
            ("log.dir", Some("log.dirs")),
            ("data-dir", Some("log.dirs")),
            ("retention.ms", Some("log.retention.ms")),
            ("zookeeper.connect", None),
            ("nope", None),
        ] {
            assert_eq!(nearest(name), meant, "{name}");
        }
    }
}

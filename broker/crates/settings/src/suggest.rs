//! Suggestions for unknown setting names.

use crate::{
    keys,
    load::{ENV_PREFIX, env_key, hint},
};

/// Names of settings in other programs and earlier releases of Kafka.
const OTHER_NAMES: [(&str, &str); 14] = [
    ("listen", "listeners"),
    ("port", "listeners"),
    ("host", "listeners"),
    ("host.name", "listeners"),
    ("broker.id", "node.id"),
    ("controller.quorum.voters", "cluster.seeds"),
    ("controller.quorum.bootstrap.servers", "cluster.seeds"),
    ("log.dir", "log.dirs"),
    ("advertised.host.name", "advertised.listeners"),
    ("advertised.port", "advertised.listeners"),
    ("data.dir", "log.dirs"),
    ("data.dirs", "log.dirs"),
    ("pull.into", "pull.topic"),
    ("pull.from", "pull.bootstrap.servers"),
];

/// The beginnings of Kafka's names for its controller, threads, buffers, plugins and copies of logs. This broker needs none of them.
const KAFKA_ONLY: &str = "auto.leader.rebalance. background.threads broker.heartbeat. broker.id. broker.session. cluster.id confluent. \
    controlled.shutdown. controller. inter.broker. kafka.metrics. leader.imbalance. log.cleaner.threads log.flush.scheduler. log.message.format. \
    log.roll.jitter. metadata. metric. metrics. num.io. num.network. num.recovery. num.replica. offsets.commit.timeout. process.roles \
    queued.max.requests remote.log. replica.fetch. replica.socket. reserved.broker. socket.receive. socket.send. zookeeper.";

/// Returns whether a name that is not a setting here is one of Kafka that can be left out.
pub(super) fn is_kafka_only(name: &str) -> bool {
    // Internal topics get their replicas automatically.
    let is_of_internal_topic = [
        ".topic.replication.factor",
        ".log.replication.factor",
        ".min.isr",
    ]
    .iter()
    .any(|end| name.ends_with(end));
    let mut beginnings = KAFKA_ONLY.split_whitespace();
    other_name(name).is_none()
        && (is_of_internal_topic || beginnings.any(|start| name.starts_with(start)))
}

/// Returns the setting that has this name in another program.
pub(super) fn other_name(name: &str) -> Option<&'static str> {
    let other = OTHER_NAMES.iter().find(|(other, _)| *other == name);
    other.map(|(_, key)| *key)
}

/// Returns the setting that `name` probably means; `None` if no setting is similar.
pub fn nearest(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase().replace(['_', '-'], ".");
    if other_name(&name).is_some() || is_kafka_only(&name) {
        return other_name(&name);
    }
    let distances = keys().map(|key| (strsim::levenshtein(&name, key.name), key.name));
    let (edits, key) = distances.min_by_key(|(edits, _)| *edits)?;
    (edits <= name.len() / 3).then_some(key)
}

/// Returns a hint if an environment variable is no setting, but was probably meant as one: of security or of the cluster.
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
    let rest = name.strip_prefix(ENV_PREFIX)?;
    let is_ignored = AREAS.iter().any(|area| rest.starts_with(area)) && env_key(name).is_none();
    is_ignored.then(|| hint(nearest(rest)))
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
            ("CHRONOS_CLUSTER_SEEDS", None),
            // Kubernetes sets such variables for each service.
            ("CHRONOS_PORT", None),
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
            ("cluster.id", None),
            ("nope", None),
        ] {
            assert_eq!(nearest(name), meant, "{name}");
        }
    }
}

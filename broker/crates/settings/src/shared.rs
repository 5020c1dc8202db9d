//! The settings that must be the same on all nodes of a cluster, in a form in which nodes can compare them.

use aws_lc_rs::digest::{SHA256, digest};

use crate::{
    Config, Kind, Layer, find_key,
    shared_names::{
        DEFAULT_REPLICAS, MIN_INSYNC, NUM_PARTITIONS, RETENTION_MS, ROLL_MS, SettingValues,
    },
    topic_config,
};

/// Settings whose difference would change the records or the state of clients with the leader.
const OF_CLIENTS: [&str; 4] = [
    "offsets.retention.minutes",
    "producer.id.expiration.ms",
    "schedule.header.aliases",
    "transactional.id.expiration.ms",
];

impl Config {
    /// Returns the defaults of topics, on which a cluster agrees. Times in hours or minutes count as the setting in milliseconds.
    pub fn shared_values(&self) -> SettingValues {
        let names = topic_config::broker_defaults().chain([NUM_PARTITIONS, DEFAULT_REPLICAS]);
        let values = names.filter_map(find_key).map(|key| {
            let value = match (key.name, self.text(key.name)) {
                (RETENTION_MS, _) => self.retention_ms.to_string(),
                (ROLL_MS, _) => self.segment_ms.to_string(),
                // Their defaults depend on the number of nodes or replicas.
                (MIN_INSYNC | DEFAULT_REPLICAS, (_, Layer::Default)) => String::new(),
                (_, (text, _)) if matches!(key.kind, Kind::Bool) => text.to_ascii_lowercase(),
                (_, (text, _)) => {
                    // The order of a list has no meaning.
                    let read = key.kind.as_read(text);
                    let mut items: Vec<_> = read.split(',').collect();
                    items.sort_unstable();
                    items.join(",")
                }
            };
            (key.name.to_owned(), value)
        });
        values.collect()
    }

    /// Returns the settings that decide what clients may do, and how long their state is kept. Each node uses its own, so a difference can only be reported.
    pub fn own_values(&self) -> SettingValues {
        let access = &self.access;
        let authorizer = if access.has_authorizer {
            "StandardAuthorizer"
        } else {
            ""
        };
        let users: Vec<&str> = access.super_users.iter().map(String::as_str).collect();
        let hash = digest(&SHA256, users.join(";").as_bytes())
            .as_ref()
            .iter()
            .take(6)
            .fold(0, |hash, byte| hash << 8 | u64::from(*byte));
        let super_users = (!users.is_empty()).then(|| format!("a list with the hash {hash:012x}"));
        let mut values = SettingValues::from([
            ("authorizer.class.name".into(), authorizer.into()),
            (
                "backup.url".into(),
                self.backup.url.as_ref().map_or_default(ToString::to_string),
            ),
            (
                "allow.everyone.if.no.acl.found".into(),
                access.allow_if_no_acl.to_string(),
            ),
            ("super.users".into(), super_users.unwrap_or_default()),
        ]);
        let keys = OF_CLIENTS.into_iter().filter_map(find_key);
        values.extend(keys.map(|key| (key.name.into(), key.kind.as_read(self.text(key.name).0))));
        values
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{LiveConfig, load, topic_config};

    fn config(set: &[&str]) -> Config {
        let set: Vec<String> = set.iter().map(|s| (*s).to_owned()).collect();
        Config::new(load(None, &[], &set).unwrap()).unwrap()
    }

    #[test]
    fn files_that_mean_the_same_have_the_same_values() {
        let default = config(&[]).shared_values();
        let same = [
            "log.retention.minutes=10080",
            "flush.policy=ack",
            "unclean.leader.election.enable=FALSE",
        ];
        assert_eq!(config(&same).shared_values(), default);
        let policy = |set: &str| config(&[set]).shared_values();
        assert_eq!(
            policy("log.cleanup.policy=delete,compact"),
            policy("log.cleanup.policy=compact, delete")
        );
        for other in [
            "log.retention.hours=1",
            "min.insync.replicas=1",
            "dedup.window.ms=5",
        ] {
            assert_ne!(config(&[other]).shared_values(), default, "{other}");
        }
    }

    #[test]
    fn super_users_are_compared_without_their_names() {
        let of = |users: &str| config(&[users]).own_values()["super.users"].clone();
        let both = of("super.users=User:ann;User:bob");
        assert_eq!(both, of("super.users=User:bob; User:ann"));
        assert_ne!(both, of("super.users=User:ann"));
        assert!(!both.contains("ann"), "{both}");
    }

    #[test]
    fn agreed_values_win_over_the_file_and_lose_against_clients() {
        let founder = config(&[
            "log.retention.ms=-1",
            "num.partitions=4",
            "log.cleanup.policy=",
        ]);
        let own = config(&[
            "log.retention.hours=1",
            "log.roll.hours=1",
            "log.cleanup.policy=compact",
            "log.flush.interval.ms=5",
            "min.insync.replicas=3",
            "default.replication.factor=2",
        ]);
        let (live, none) = (LiveConfig::new(own.clone()), BTreeMap::new());
        let topic = |config: &Config| {
            let entries = topic_config::describe(&none, config).into_iter();
            let values = entries.map(|entry| (entry.name, entry.value));
            values.collect::<BTreeMap<_, _>>()
        };
        live.follow(&BTreeMap::new(), &founder.shared_values());
        assert_eq!(topic(&live.get()), topic(&founder));
        assert_eq!(live.get().shared_values(), founder.shared_values());
        assert_eq!(live.get().num_partitions, 4);
        assert_eq!(
            live.get().synonyms(RETENTION_MS),
            founder.synonyms(RETENTION_MS)
        );
        assert!(!live.get().is_same_as(&own));
        assert_eq!(live.of_file().shared_values(), own.shared_values());

        let set = BTreeMap::from([("log.roll.ms".to_owned(), "7".to_owned())]);
        live.follow(
            &BTreeMap::from([(String::new(), set)]),
            &founder.shared_values(),
        );
        assert_eq!(topic(&live.get())["segment.ms"].as_deref(), Some("7"));
    }

    #[test]
    fn a_reload_keeps_the_agreed_values() {
        let live = LiveConfig::new(config(&["log.retention.ms=-1"]));
        live.follow(&BTreeMap::new(), &live.of_file().shared_values());
        live.reload(false).unwrap();
        assert_ne!(live.of_file().retention_ms, -1);
        assert_eq!(live.get().retention_ms, -1);
    }

    #[test]
    fn a_reload_lists_a_minimum_that_is_set_to_the_default_of_a_single_node() {
        let live = LiveConfig::new(config(&["min.insync.replicas=1"]));
        let changes = live.reload(true).unwrap();
        let listed = changes.iter().map(|c| (&*c.name, &*c.before, &*c.after));
        assert_eq!(
            listed.collect::<Vec<_>>(),
            [("min.insync.replicas", "1", "")]
        );
    }

    #[test]
    fn a_cluster_refuses_a_setting_of_the_controller_for_one_node() {
        let live = LiveConfig::new(config(&[]));
        let check = |node: &str| {
            let set = BTreeMap::from([(MIN_INSYNC.to_owned(), "2".to_owned())]);
            live.check(&BTreeMap::from([(node.to_owned(), set)]), &[MIN_INSYNC])
                .is_ok()
        };
        assert!(check("1"));
        live.follow(&BTreeMap::new(), &live.of_file().shared_values());
        assert!(!check("1"));
        assert!(check(""));
    }
}

use std::time::Duration;

use crate::*;

fn config(set: &[&str]) -> Result<Config, String> {
    let set: Vec<String> = set.iter().map(|s| (*s).to_owned()).collect();
    load(None, &[], &set)
        .and_then(Config::new)
        .map_err(|e| e.to_string())
}

#[test]
fn the_defaults_are_kafkas_and_valid() {
    let c = config(&[]).unwrap();
    assert_eq!((c.retention_ms, c.segment_ms), (604_800_000, 604_800_000));
    assert_eq!(c.listeners.kafka[0].listen.to_string(), "127.0.0.1:9092");
    assert_eq!(c.describe().len(), keys().count());
}

#[test]
fn an_unusual_value_of_each_number_is_seen() {
    let c = config(&[
        "node.id=7",
        "num.partitions=9",
        "max.connections.per.ip.overrides=127.0.0.2:5,127.0.0.3:6",
        "log.retention.minutes=2",
        "log.roll.ms=8",
        "flush.interval.ms=12",
        "schedule.max.delay.ms=5",
        "auto.create.topics.enable=false",
    ])
    .unwrap();
    assert_eq!((c.node_id.0, c.num_partitions), (7, 9));
    assert_eq!(c.flush_interval, Duration::from_millis(12));
    assert_eq!(
        (c.schedule_max_delay_ms, c.segment_ms, c.retention_ms),
        (5, 8, 120_000)
    );
    assert_eq!(
        c.max_connections_overrides
            .get("127.0.0.3".parse().unwrap()),
        Some(6)
    );
    assert!(!c.auto_create_topics_enable);
}

#[test]
fn a_bad_setting_is_named_with_its_value_and_range() {
    let cases = [
        (
            "log.segment.byte=5",
            "unknown setting log.segment.byte (from --set); did you mean log.segment.bytes?",
        ),
        (
            "num.partitions=0",
            "num.partitions=0 (from --set): Value must be at least 1",
        ),
        (
            "num.partitions=x",
            "num.partitions=x (from --set): Not a number of type INT",
        ),
        (
            "flush.policy=never",
            "flush.policy=never (from --set): String must be one of: ack, interval, os",
        ),
        (
            "auto.create.topics.enable=yes",
            "auto.create.topics.enable=yes (from --set): Expected value to be either true or false",
        ),
        (
            "listeners=PLAINTEXT://8.8.8.8:1",
            "listeners=PLAINTEXT://8.8.8.8:1 (from --set): expected a loopback address",
        ),
        (
            "listeners=x",
            "listeners=x (from --set): expected PLAINTEXT://ADDRESS:PORT",
        ),
        (
            "http.listen=myhost:1",
            "http.listen=myhost:1 (from --set): expected ADDRESS:PORT, with an IP address or localhost",
        ),
        ("log.dirs=", "log.dirs= (from --set): name a folder"),
        (
            "log.dirs=/a,/b",
            "log.dirs=/a,/b (from --set): only one folder is supported",
        ),
        (
            "zookeeper.connect=x",
            "unknown setting zookeeper.connect (from --set); `chronosdb config print` lists all",
        ),
        (
            "cluster.secret:hunter2hunter2==",
            "unknown setting cluster.secret… (from --set); `chronosdb config print` lists all",
        ),
        ("nonsense", "--set nonsense: write KEY=VALUE"),
        (
            "cluster.secret:hunter2",
            "--set cluster.secret…: write KEY=VALUE",
        ),
    ];
    for (set, expected) in cases {
        let error = config(&[set]).unwrap_err();
        assert!(error.starts_with(expected), "{set}: {error}");
    }
}

#[test]
fn what_clients_change_counts_before_the_rest_and_is_shown_by_layer() {
    let start = config(&["message.max.bytes=5"]).unwrap();
    let map = |value: &str| [("message.max.bytes".to_owned(), value.to_owned())].into();
    let changed = start.with_dynamic(&map("6"), &map("7")).unwrap();
    assert_eq!(
        changed.text("message.max.bytes"),
        ("7", Layer::DynamicBroker)
    );
    let sources = |c: &Config| {
        c.synonyms("message.max.bytes")
            .iter()
            .map(|s| s.source)
            .collect::<Vec<_>>()
    };
    assert_eq!(sources(&changed), [2, 3, 4, 5]);
    let back = changed.with_dynamic(&map("6"), &[].into()).unwrap();
    assert_eq!(back.text("message.max.bytes"), ("6", Layer::DynamicDefault));
}

#[test]
fn later_layers_win() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("c.toml");
    std::fs::write(
        &file,
        "num.partitions = 2\n\"node.id\" = 3\n[message]\nmax.bytes = 44\n",
    )
    .unwrap();
    let env = [("CHRONOS_NUM_PARTITIONS".to_owned(), "5".to_owned())];
    let c = Config::new(load(Some(&file), &env, &["node.id=8".into()]).unwrap()).unwrap();
    assert_eq!((c.num_partitions, c.node_id.0), (5, 8));
    assert_eq!(c.text("message.max.bytes"), ("44", Layer::File));
    std::fs::write(&file, "nope = 1").unwrap();
    assert!(
        load(Some(&file), &[], &[])
            .unwrap_err()
            .to_string()
            .contains("unknown setting nope")
    );
}

fn of_file(text: &str) -> Result<Config, String> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("c.toml");
    std::fs::write(&file, text).unwrap();
    let loaded = load(Some(&file), &[], &[]).and_then(Config::new);
    loaded.map_err(|error| error.to_string())
}

#[test]
fn a_list_in_a_file_is_a_list() {
    let c = of_file("log.cleanup.policy = [\"compact\", \"delete\"]\n").unwrap();
    assert_eq!(c.text("log.cleanup.policy").0, "compact,delete");
    let refused = of_file("[[listeners]]\nport = 1\n").unwrap_err();
    assert!(refused.contains("listeners: expected text"), "{refused}");
}

#[test]
fn a_setting_that_a_file_has_twice_is_refused() {
    let refused = of_file("num.partitions = 2\n\"num.partitions\" = 3\n").unwrap_err();
    assert!(
        refused.ends_with("num.partitions is given twice; keep one of them"),
        "{refused}"
    );
}

#[test]
fn an_empty_variable_means_not_set() {
    let env = |value: &str| {
        let names = ["CHRONOS_LOG_CLEANUP_POLICY", "CHRONOS_NUM_PARTITIONS"];
        let env = names.map(|name| (name.to_owned(), value.to_owned()));
        Config::new(load(None, &env, &[]).unwrap()).unwrap()
    };
    for empty in ["", "  "] {
        let c = env(empty);
        assert_eq!(c.text("log.cleanup.policy"), ("delete", Layer::Default));
        assert_eq!(c.num_partitions, 1);
    }
}

//! Checks the names in the stored form of commands and images. Logs and snapshots of earlier releases have them. Most
//! fields have defaults, so a renamed field would silently lose settings of users.

use serde_json::{Value, json};
use storage::stored_form::assert_stored_form;

use crate::{image::Image, outcome::Outcome, raft::types::Entry, *};

const TOPIC: &str = "00000000-0000-0000-0000-000000000001";

fn job() -> Value {
    json!({
        "id": "copy",
        "spec": {
            "source": "orders",
            "source_id": TOPIC,
            "target": "orders-copy",
            "target_id": "00000000-0000-0000-0000-000000000002",
            "spans": [{"partition": 0, "start": 5, "end": 9}],
            "start_ms": 1,
            "end_ms": 2,
            "key": [107],
            "header": ["kind", [104]],
            "message_id": "m1",
            "by_key": true,
            "keeps_chronos_headers": true,
            "removed_headers": ["old"],
            "set_headers": [["new", null]],
            "new_timestamps": true,
            "records_per_second": 10,
            "bytes_per_second": 1000,
            "speed_milli": 2000,
            "deliver": {"at_ms": 3, "first_ms": 1, "speed_milli": 1000},
        },
        "fingerprint": 77,
        "producers": [12],
        "created_ms": 4,
        "state": {"failed": {"why": "the topic is gone"}},
        "progress": {
            "next": [7],
            "target_ends": [2],
            "records": 2,
            "bytes": 30,
            "at_ms": 5,
            "ran_ms": 1,
        },
    })
}

fn forward_job() -> Value {
    json!({
        "id": "f",
        "options": {
            "topics": ["orders*"],
            "bootstrap_servers": "kafka:9092",
            "topic_prefix": "p-",
            "all_records": true,
            "dead_letter_topic": "dead",
            "client_settings": {"sasl.password": "env:SECRET"},
            "at_least_once": true,
            "external_worker": true,
        },
        "in_settings": true,
        "node": 1,
        "created_ms": 4,
        "is_paused": true,
        "progress": {"records": 2, "records_before": 1, "worker": "w", "next": {TOPIC: {"0": 7}}},
    })
}

#[test]
fn commands_keep_their_names() {
    let changes = json!({"retention.ms": "5", "segment.ms": null});
    let progress = job()["progress"].clone();
    for command in [
        json!({"init_cluster": {"cluster_id": "c"}}),
        json!({"register_broker": {"id": 1, "host": "h", "port": 9092, "rack": "r"}}),
        json!({"create_topic": {
            "name": "t", "topic_id": TOPIC, "assignments": [[1]], "configs": {"retention.ms": "5"},
        }}),
        json!({"delete_topic": {"topic_id": TOPIC}}),
        json!({"topic_files_removed": {"topic_id": TOPIC}}),
        json!({"create_partitions": {"topic_id": TOPIC, "added": [[1]], "existing": 3}}),
        json!({"alter_topic_config": {"topic_id": TOPIC, "changes": changes}}),
        json!({"alter_broker_config": {"broker": "1", "changes": changes}}),
        json!({"alter_group_config": {"group": "g", "changes": changes}}),
        json!({"alter_client_metrics_config": {"subscription": "s", "changes": changes}}),
        json!({"allocate_producer_ids": {"count": 1000}}),
        json!({"replay_job": {"create": {"job": job()}}}),
        json!({"replay_job": {"set_state": {"id": "copy", "state": "paused"}}}),
        json!({"replay_job": {"advance": {
            "id": "copy", "producers": [12], "progress": progress, "ended": "completed",
        }}}),
        json!({"replay_job": {"remove": {"id": "copy"}}}),
        json!({"forward_job": {"create": {"job": forward_job()}}}),
        json!({"forward_job": {"define": {"job": forward_job()}}}),
        json!({"forward_job": {"set_paused": {"id": "f", "is_paused": true}}}),
        json!({"forward_job": {"advance": {
            "id": "f", "created_ms": 4, "progress": forward_job()["progress"],
        }}}),
        json!({"forward_job": {"remove": {"id": "f"}}}),
    ] {
        assert_stored_form::<Command>(&command);
    }
    for state in ["running", "paused", "completed", "cancelled"] {
        assert_stored_form::<JobState>(&json!(state));
    }
}

#[test]
fn outcomes_keep_their_names() {
    for outcome in [
        "done",
        "topic_exists",
        "no_such_topic",
        "other_partitions",
        "job_exists",
        "no_such_job",
        "wrong_state",
    ] {
        assert_stored_form::<Outcome>(&json!(outcome));
    }
    assert_stored_form::<Outcome>(&json!({"producer_ids": {"first": 0, "count": 10}}));
}

#[test]
fn the_image_keeps_its_names() {
    let topic = json!({
        "name": "orders",
        "id": TOPIC,
        "partitions": [{"leader": 1, "leader_epoch": 2, "replicas": [1], "isr": [1]}],
        "configs": {"retention.ms": "5"},
        "internal": false,
    });
    let image = json!({
        "version": 9,
        "cluster_id": "c",
        "controller": 1,
        "brokers": {"1": {"host": "h", "port": 9092, "rack": null}},
        "topics": {"orders": topic},
        "deleting": {"00000000-0000-0000-0000-000000000003": topic},
        "next_producer_id": 1000,
        "recovered_at_producer_id": 0,
        "broker_configs": {"": {"log.retention.ms": "5"}},
        "group_configs": {"g": {"consumer.session.timeout.ms": "50000"}},
        "client_metrics_configs": {"s": {"interval.ms": "500"}},
        "replay_jobs": {"copy": job()},
        "forward_jobs": {"f": forward_job()},
    });
    assert_stored_form::<Image>(&image);
}

#[test]
fn entries_of_the_log_keep_their_names() {
    let log_id = json!({"leader_id": {"term": 1, "node_id": 1}, "index": 5});
    let payload = json!({"Normal": {"delete_topic": {"topic_id": TOPIC}}});
    assert_stored_form::<Entry>(&json!({"log_id": log_id, "payload": payload}));
}

#[test]
fn users_acls_and_quotas_keep_their_names() {
    let credential =
        json!({"iterations": 4096, "salt": "AQ==", "stored_key": "Ag==", "server_key": "Aw=="});
    let credentials = json!({"SCRAM-SHA-256": credential, "SCRAM-SHA-512": credential});
    let acl = json!({
        "resource_type": "Topic", "pattern": "Prefixed", "name": "orders",
        "principal": "User:app", "host": "*", "operation": "DescribeConfigs", "permission": "Deny",
    });
    let entity = json!({"user": {"exact": "app"}, "client_id": "default", "ip": null});
    let user = json!({"name": "app", "credentials": credentials, "is_super": true});
    for command in [
        json!({"add_user": {"user": user, "only_first": true, "salt_key": "BA=="}}),
        json!({"alter_credentials": {"changes": [["app", "SCRAM-SHA-256", null]], "salt_key": "BA=="}}),
        json!({"create_acls": {"acls": [acl], "only_first": false}}),
        json!({"delete_acls": [acl]}),
        json!({"alter_quotas": [[entity, "producer_byte_rate", 1.5]]}),
    ] {
        assert_stored_form::<Command>(&json!({"access": command}));
    }
    assert_stored_form::<Access>(&json!({
        "users": {"by_name": {"app": credentials}, "latest": {"app": "SCRAM-SHA-512"}, "salt_key": "BA=="},
        "super_users": ["app"],
        "acls": [acl],
        "quotas": [[entity, {"request_percentage": 1.5}]],
    }));
    let listeners = json!({"CLIENT": ["h", 9096]});
    assert_stored_form::<Broker>(
        &json!({"host": "h", "port": 9096, "rack": null, "listeners": listeners}),
    );
}

#[test]
fn the_wait_for_replicas_keeps_its_stored_name() {
    assert_stored_form::<Command>(&json!({"await_replicas": {"awaits": true}}));
}

#[test]
fn pull_jobs_keep_their_stored_names() {
    let mut job = forward_job();
    job["options"]["pull"] = json!({"inbox": "i", "topic": "t", "back": true, "start": -2, "drops_overdue": true, "key_is_schedule_key": true, "stores_tombstones": true});
    assert_stored_form::<BridgeJob>(&job);
    let state =
        json!({"version": 1, "value": "{}", "accepts_duplicates": true, "skips_lost": true});
    assert_stored_form::<Command>(&json!({"save_pull_state": {"key": "t/i", "state": state}}));
}

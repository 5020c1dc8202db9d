//! Checks that the metadata uses nothing above the level of its cluster, and refuses what is above the level of this release.

use std::time::Duration;

use common::units::NodeId;
use openraft::storage::RaftStateMachine;
use peers::{Kind, level::Level};
use serde_json::{Value, json};
use settings::SettingValues;
use storage::{kv::Writes, stored_form::assert_stored_form};

use super::*;
use crate::raft::types::SnapshotMeta;

fn declare() -> Command {
    Command::DeclareSettings {
        node: NodeId(1),
        settings: SettingValues::new(),
    }
}

fn image_of_level(level: u32) -> Value {
    let mut image = json!(Image::default());
    image["level"] = json!(level);
    image
}

#[tokio::test]
async fn a_command_above_the_level_is_refused_by_the_proposing_node_and_by_the_leader() {
    let dir = tempfile::tempdir().unwrap();
    let metadata = Metadata::open(dir.path(), options()).await.unwrap();
    let members = Command::ChangeCluster(ClusterChange {
        brokers: Image::of_three_nodes(&[]).brokers,
        ..ClusterChange::default()
    });
    metadata.propose(members).await.unwrap();
    let version = metadata.image().version;
    let raise = Command::RaiseLevel {
        level: Level::LATEST,
        settings: SettingValues::new(),
    };
    for command in [declare(), raise] {
        let sent = serde_json::to_vec(&command).unwrap();
        let response = metadata.handle_proposal(sent.into()).await.unwrap();
        let of_leader = String::from_utf8(response.body.into()).unwrap();
        let here = metadata.propose(command).await.unwrap_err().to_string();
        for why in [here, of_leader] {
            assert!(why.contains("chronosctl cluster finish-upgrade"), "{why}");
        }
    }
    assert_eq!(metadata.image().version, version);
    let raised = metadata.raise_level(Level::LATEST, SettingValues::new());
    raised.await.unwrap();
    metadata.propose(declare()).await.unwrap();
    metadata.stop().await;
}

#[test]
fn the_first_level_stores_nothing_new() {
    let image = json!(Image::of_three_nodes_at_first_level(&[]));
    assert_eq!(
        (image.get("level"), image.get("shared_settings")),
        (None, None)
    );
}

#[test]
fn levels_and_shared_settings_keep_their_names() {
    let settings = json!({"log.retention.ms": "5"});
    assert_stored_form::<Command>(&json!({"raise_level": {"level": 2, "settings": settings}}));
    assert_stored_form::<Command>(&json!({"declare_settings": {"node": 1, "settings": settings}}));
    let mut image = image_of_level(2);
    image["shared_settings"] = json!({"agreed": settings, "files": {"1": settings}});
    assert_stored_form::<Image>(&image);
}

#[tokio::test]
async fn a_snapshot_keeps_earlier_releases_out_and_one_of_a_later_level_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let kv = Arc::new(Kv::open(&dir.path().join("kv")).unwrap());
    let mut machine = StateMachine::open(Arc::clone(&kv)).unwrap();
    let meta = SnapshotMeta::default();
    let sent = |level| serde_json::to_vec(&image_of_level(level)).unwrap();
    machine.install_snapshot(&meta, sent(2)).await.unwrap();
    let later = Level::LATEST.0 + 1;
    let installed = machine.install_snapshot(&meta, sent(later)).await;
    let mut stored: Value = serde_json::from_slice(&kv.get(b"s").unwrap().unwrap()).unwrap();
    assert_eq!(
        (&stored["version"], &stored["image"]["level"]),
        (&json!(3), &json!(2))
    );
    stored["image"] = image_of_level(later);
    let mut writes = Writes::default();
    writes.put(b"s", &serde_json::to_vec(&stored).unwrap());
    kv.write(&writes).unwrap();
    let opened = StateMachine::open(kv).unwrap_err();
    for why in [installed.unwrap_err().to_string(), opened.to_string()] {
        assert!(why.contains("start the node with a later release"), "{why}");
    }
}

#[tokio::test]
async fn an_entry_that_cannot_be_read_ends_the_metadata_log() {
    let dir = tempfile::tempdir().unwrap();
    let metadata = Metadata::open(dir.path(), options()).await.unwrap();
    let append = |log: u64| {
        let leader = json!({"term": 9, "node_id": 2});
        let entry = json!({"log_id": {"leader_id": leader, "index": 9}, "payload": {"Normal": {"of_a_later_release": {}}}});
        let vote = json!({"leader_id": leader, "committed": true});
        let request = json!([log, {"vote": vote, "prev_log_id": null, "entries": [entry], "leader_commit": null}]);
        metadata.handle_raft(Kind::AppendEntries, request.to_string().into())
    };
    append(7).await.unwrap_err();
    // That call was for another log.
    metadata.propose(create("t", 1)).await.unwrap();
    let why = append(1).await.unwrap_err();
    assert!(why.contains("of_a_later_release"), "{why}");
    let ended = tokio::time::timeout(Duration::from_secs(30), metadata.ended());
    ended.await.unwrap();
}

//! Tests of the folders that a node of a cluster opens and removes when the metadata changes.

use std::{fs, path::PathBuf};

use common::units::{NodeId, Offset};
use metadata::{ClusterChange, Command, PartitionChange, PartitionState};
use replication::repair::Condition;
use scheduler::{ManualClock, StoreOptions, TimerStore};
use settings::load;
use storage::{
    disk::RealDisk,
    log::{LogDescription, SyncerOptions},
};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::testing::{HOUR, T0, World, new_disk};

const NODE: NodeId = NodeId(2);
const OLD: TopicId = TopicId::from_u128(1);
const NEW: TopicId = TopicId::from_u128(2);

/// The data folder of a node, which outlasts its starts.
struct Node {
    data_dir: Arc<DataDir>,
    _dir: TempDir,
}

impl Node {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        Self {
            data_dir: Arc::new(DataDir::open(dir.path(), NODE).unwrap()),
            _dir: dir,
        }
    }

    /// Opens the partitions of an image, as a start does. Dropping the result is like a kill.
    fn start(&self, image: &Image) -> Registry {
        let clock: Arc<dyn Clock> = Arc::new(ManualClock::at(TimestampMs(T0)));
        let metrics = Arc::new(Metrics::new().unwrap());
        let index = self.data_dir.path().join("index");
        let dedup = MessageIdIndex::open(
            self.data_dir.path(),
            Arc::clone(&clock),
            Arc::clone(&metrics),
        );
        let registry = Registry::new(RegistryOptions {
            timer_disk: Arc::new(storage::disk::FileCache::new(Arc::new(RealDisk), 2)),
            data_dir: Arc::clone(&self.data_dir),
            node_id: NODE,
            is_member: true,
            disk: Arc::new(RealDisk),
            syncer: Syncer::start(SyncerOptions::default()).unwrap(),
            clock,
            config: LiveConfig::new(Config::new(load(None, &[], &[]).unwrap()).unwrap()),
            fire: FireHandle::new(1),
            metrics,
            keys: Arc::new(KeyIndex::open(index.join("keys")).unwrap()),
            dedup: Arc::new(dedup.unwrap()),
        });
        registry.sweep(image);
        registry.reconcile(image);
        registry
    }

    /// Starts the node, and then lets it follow an image with new topics.
    fn create(&self, image: &Image) -> Registry {
        let registry = self.start(&Image::of_three_nodes(&[]));
        registry.reconcile(image);
        registry
    }

    fn folder(&self) -> PathBuf {
        self.data_dir.partition_dir("t", 0)
    }
}

fn create(image: &mut Image, topic_id: TopicId, replicas: &[NodeId]) {
    image.apply(Command::CreateTopic {
        header_version: metadata::HeaderVersion::FIRST,
        name: "t".into(),
        topic_id,
        assignments: vec![replicas.to_vec()],
        configs: [("flush.policy".to_owned(), "os".to_owned())].into(),
    });
}

/// Gives the first topic other replicas, in a new epoch without a leader.
fn change(image: &mut Image, replicas: &[NodeId], isr: &[NodeId]) {
    let before = image.partition((OLD, 0)).unwrap();
    let change = PartitionChange {
        topic_id: OLD,
        partition: 0,
        from_epoch: before.partition_epoch,
        state: PartitionState {
            leader: None,
            leader_epoch: before.leader_epoch + 1,
            partition_epoch: before.partition_epoch + 1,
            isr: isr.to_vec(),
            ..PartitionState::new(replicas.to_vec())
        },
    };
    image.apply(Command::ChangeCluster(ClusterChange {
        partitions: vec![change],
        ..ClusterChange::default()
    }));
}

/// Returns a node that has lost the folder of a partition with this ISR.
fn without_folder(isr: &[NodeId]) -> (Node, Image) {
    let (node, mut image) = (Node::new(), Image::of_three_nodes(&[]));
    create(&mut image, OLD, &[NodeId(3), NODE]);
    drop(node.create(&image));
    change(&mut image, &[NodeId(3), NODE], isr);
    fs::remove_dir_all(node.folder()).unwrap();
    (node, image)
}

fn is_open(registry: &Registry, topic: TopicId) -> bool {
    let slot = registry.get(PartitionKey { topic, index: 0 });
    matches!(slot, Some(Slot::Online(_) | Slot::Following(_)))
}

fn is_damaged(registry: &Registry) -> bool {
    registry.lost().borrow().contains(&(OLD, 0))
}

#[tokio::test]
async fn each_start_reports_a_lost_folder_until_the_replica_has_left_the_isr() {
    let (node, mut image) = without_folder(&[NodeId(3), NODE]);
    assert!(is_damaged(&node.start(&image)));
    let registry = node.start(&image);
    assert!(is_damaged(&registry) && !node.folder().exists());
    change(&mut image, &[NodeId(3), NODE], &[NodeId(3)]);
    registry.reconcile(&image);
    assert!(!is_damaged(&registry) && is_open(&registry, OLD));
}

#[tokio::test]
async fn the_last_replica_in_sync_waits_for_its_folder_until_it_is_given_up() {
    let (node, mut image) = without_folder(&[NODE]);
    let registry = node.start(&image);
    assert!(!is_damaged(&registry) && !node.folder().exists());
    let why = registry.offline().remove(0).why;
    let advice = "topic alter t -c unclean.leader.election.enable=true";
    assert!(why.contains(advice), "{why}");
    let allowed = ("unclean.leader.election.enable".into(), Some("true".into()));
    image.apply(Command::AlterTopicConfig {
        topic_id: OLD,
        changes: [allowed].into(),
    });
    registry.reconcile(&image);
    assert!(is_damaged(&registry) && !node.folder().exists());
}

#[tokio::test]
async fn a_replica_leaves_the_isr_whatever_part_of_its_log_is_lost() {
    let segment = |node: &Node| node.folder().join("segments/00000000000000000000.log");
    let topics = |node: &Node| node.data_dir.path().join("topics");
    let losses: [&dyn Fn(&Node); 3] = [
        &|node| fs::write(segment(node), b"").unwrap(),
        &|node| fs::remove_file(segment(node)).unwrap(),
        &|node| {
            fs::remove_dir_all(node.folder()).unwrap();
            fs::remove_dir_all(topics(node)).unwrap();
        },
    ];
    for lose in losses {
        let (node, mut image) = (Node::new(), Image::of_three_nodes(&[]));
        create(&mut image, OLD, &[NodeId(3), NODE]);
        node.create(&image).close();
        assert!(!is_damaged(&node.start(&image)));
        lose(&node);
        assert!(is_damaged(&node.start(&image)));
        let registry = node.start(&image);
        change(&mut image, &[NodeId(3), NODE], &[NodeId(3), NODE]);
        registry.reconcile(&image);
        assert!(is_damaged(&registry));
        change(&mut image, &[NodeId(3), NODE], &[NodeId(3)]);
        registry.reconcile(&image);
        assert!(!is_damaged(&registry) && is_open(&registry, OLD));
    }
}

#[tokio::test]
async fn a_node_that_was_killed_before_it_made_a_folder_stays_in_the_isr() {
    let (node, mut image) = (Node::new(), Image::of_three_nodes(&[]));
    drop(node.start(&image));
    create(&mut image, OLD, &[NodeId(3), NODE]);
    let registry = node.start(&image);
    assert!(!is_damaged(&registry) && is_open(&registry, OLD));
}

#[tokio::test]
async fn a_folder_that_is_being_restored_is_opened_by_the_next_start() {
    let (node, mut image) = (Node::new(), Image::of_three_nodes(&[]));
    create(&mut image, OLD, &[NodeId(3), NODE]);
    drop(node.create(&image));
    change(&mut image, &[NodeId(3), NODE], &[NODE]);
    let elsewhere = node.data_dir.path().join("elsewhere");
    RealDisk.rename(&node.folder(), &elsewhere).unwrap();
    let registry = node.start(&image);
    RealDisk.rename(&elsewhere, &node.folder()).unwrap();
    registry.reconcile(&image);
    assert!(!is_open(&registry, OLD));
    drop(registry);
    assert!(is_open(&node.start(&image), OLD));
}

#[tokio::test]
async fn a_power_loss_counts_for_a_log_that_is_not_open_yet() {
    let (node, image) = without_folder(&[NodeId(3), NODE]);
    let registry = node.start(&image);
    assert!(!is_open(&registry, OLD));
    assert_eq!(registry.synced_late(&image), [(OLD, 0)].into());
}

/// Lets node 3 lead the first topic in a new epoch, after an `edit`.
fn lead_elsewhere(image: &mut Image, edit: impl FnOnce(&mut PartitionState)) {
    let mut state = image.partition((OLD, 0)).unwrap().clone();
    let from_epoch = state.partition_epoch;
    (state.leader, state.partition_epoch) = (Some(NodeId(3)), from_epoch + 1);
    state.leader_epoch += 1;
    edit(&mut state);
    let change = PartitionChange {
        topic_id: OLD,
        partition: 0,
        from_epoch,
        state,
    };
    image.apply(Command::ChangeCluster(ClusterChange {
        partitions: vec![change],
        ..ClusterChange::default()
    }));
}

#[tokio::test]
async fn the_files_of_a_damaged_replica_outlast_kills_until_its_copy_is_in_sync() {
    for is_unclean in [false, true] {
        let (node, mut image) = (Node::new(), Image::of_three_nodes(&[]));
        create(&mut image, OLD, &[NodeId(3), NODE]);
        node.create(&image).close();
        let segment = "segments/00000000000000000000.log";
        fs::write(node.folder().join(segment), [7; 200]).unwrap();
        let conditions =
            |registry: &Registry| registry.conditions().into_values().collect::<Vec<_>>();
        let kept = || {
            let folders = fs::read_dir(node.data_dir.partitions_dir().join(".damaged"));
            let segments = folders
                .into_iter()
                .flatten()
                .map(|folder| fs::read(folder.unwrap().path().join(segment)).unwrap());
            segments.collect::<Vec<_>>()
        };
        assert_eq!(conditions(&node.start(&image)), [Condition::Damaged]);
        assert!(kept().is_empty(), "it is still in the ISR");
        lead_elsewhere(&mut image, |state| {
            (state.isr, state.damaged) = (vec![NodeId(3)], vec![NODE]);
        });
        drop(node.start(&image));
        let registry = node.start(&image);
        assert_eq!(conditions(&registry), [Condition::Replaced]);
        lead_elsewhere(&mut image, |state| state.damaged.clear());
        registry.reconcile(&image);
        assert!(conditions(&registry).is_empty() && is_open(&registry, OLD));
        assert_eq!(kept(), [[7; 200]]);
        lead_elsewhere(&mut image, |state| {
            state.isr.push(NODE);
            state.unclean_epoch = is_unclean.then_some(state.leader_epoch);
        });
        registry.reconcile(&image);
        assert!(registry.repairs().is_empty());
        assert_eq!(kept().len(), usize::from(is_unclean));
    }
}

/// Moves the first topic away from the node, and deletes it. With `is_over`, the other nodes have removed their folders.
fn move_and_delete(image: &mut Image, is_over: bool) {
    change(image, &[NodeId(1), NodeId(3)], &[NodeId(1), NodeId(3)]);
    image.apply(Command::DeleteTopic { topic_id: OLD });
    if is_over {
        image.apply(Command::TopicFilesRemoved {
            topic_id: OLD,
            broker: None,
        });
    }
}

#[tokio::test]
async fn a_node_that_missed_a_move_and_a_deletion_removes_its_replica() {
    for (is_over, is_created_again) in [(false, false), (true, false), (true, true)] {
        let (node, mut image) = (Node::new(), Image::of_three_nodes(&[]));
        create(&mut image, OLD, &[NodeId(3), NODE]);
        let registry = node.create(&image);
        move_and_delete(&mut image, is_over);
        if is_created_again {
            create(&mut image, NEW, &[NodeId(3), NODE]);
        }
        assert!(registry.reconcile(&image).is_empty());
        assert!(!is_open(&registry, OLD));
        assert_eq!(is_open(&registry, NEW), is_created_again);
        assert_eq!(node.folder().exists(), is_created_again);
    }
}

#[tokio::test]
async fn a_start_removes_a_replica_whose_topic_other_nodes_are_deleting() {
    let (node, mut image) = (Node::new(), Image::of_three_nodes(&[]));
    create(&mut image, OLD, &[NodeId(3), NODE]);
    drop(node.create(&image));
    move_and_delete(&mut image, false);
    create(&mut image, NEW, &[NodeId(3), NODE]);
    assert!(is_open(&node.start(&image), NEW));
}

#[test]
fn a_node_that_stops_takes_no_other_role() {
    let (node, mut image) = (Node::new(), Image::of_three_nodes(&[]));
    create(&mut image, OLD, &[NodeId(3), NODE]);
    let registry = node.create(&image);
    registry.close();
    change(&mut image, &[NodeId(3), NODE], &[NODE]);
    registry.reconcile(&image);
    assert_eq!(registry.offline(), []);
}

/// Older timer files pointed into a removed segment. After a kill, the copy of the held record was not committed, and the record was dropped.
#[tokio::test]
async fn a_replica_writes_its_timer_files_before_it_removes_segments() {
    let (node, mut image) = (Node::new(), Image::of_three_nodes(&[]));
    create(&mut image, OLD, &[NodeId(3), NODE]);
    let registry = node.create(&image);
    let replica = registry.following().pop().unwrap();
    let leader = World::open(new_disk(), T0, &[]).unwrap();
    leader.hold(T0 + HOUR);
    let units = leader
        .partition
        .log()
        .read_for_replica(Offset(0), 1 << 20, true);
    let units = units.unwrap().to_bytes().unwrap();
    let copied = replica
        .log
        .append_copied(units, &LogDescription::default(), replica.epoch, T0);
    let end = copied.unwrap().log_end;
    let checkpointed_to = || {
        let timers = StoreOptions::new(node.folder().join("timers"), Arc::new(RealDisk));
        let opened = TimerStore::open(timers, end).unwrap();
        opened.map(|(_, marks)| marks.settled_to)
    };

    // Each response of the leader says this.
    replica.log.has_no_message_ids();
    replica.log.limit_commit(replica.epoch, end);
    let deleted = LogDescription::beginning_at(end);
    replica.log.follow_deletion(&deleted).unwrap();
    // The replica lacks the frame that copies the record forward.
    replica.preparation.remove_before(end, end.plus(1));
    registry.prepare_replicas(&CancellationToken::new());
    assert_eq!(replica.log.first_kept(), Offset(0));
    replica.preparation.remove_before(end, end);
    registry.prepare_replicas(&CancellationToken::new());
    assert_eq!(replica.log.first_kept(), end);
    assert_eq!(checkpointed_to(), Some(end));
}

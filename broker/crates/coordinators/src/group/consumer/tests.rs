//! Tests a shard of consumer groups with a simulated clock, log and list of topics.

mod clock_and_disk;
mod migration;
mod owners;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use common::units::{NodeId, TimestampMs, TopicId};
use kafka_compat::protocol::error::ResponseError as Kafka;
use metadata::{Command, Image};
use settings::{Config, LiveConfig, load};

use super::{ConsumerHeartbeatRequest, ConsumerHeartbeatResponse, Images, Refused};
use crate::{
    Decided, KeyValue, Now, Shard,
    group::{Commit, GroupShard, Identity, shard::AfterCommit},
    testing,
};

const G: &str = "g";
const SESSION_MS: i64 = 45_000;
const REBALANCE_MS: i32 = 60_000;
/// The time after which a group computes a new assignment.
const SETTLED_MS: i64 = 1_000;

pub(in crate::group) struct World {
    pub(in crate::group) shard: GroupShard,
    log: Vec<KeyValue>,
    pub(in crate::group) now: Now,
    image: Arc<Mutex<Image>>,
    /// Whether all writes fail.
    is_disk_full: bool,
}

/// A member as its client knows it. It keeps its partitions until it has revoked them.
#[derive(Clone, Debug, Default)]
struct Client {
    id: String,
    instance: Option<String>,
    topics: Vec<String>,
    epoch: i32,
    owned: BTreeMap<TopicId, Vec<i32>>,
}

impl Client {
    fn new(id: &str, topics: &[&str]) -> Self {
        Self {
            id: id.into(),
            topics: topics.iter().map(|t| (*t).to_owned()).collect(),
            ..Self::default()
        }
    }

    fn count(&self) -> usize {
        self.owned.values().map(Vec::len).sum()
    }
}

impl World {
    pub(in crate::group) fn new(topics: &[(&str, usize)]) -> Self {
        let now = Now {
            wall: TimestampMs(1_800_000_000_000),
            steady: 0,
        };
        Self::over(Arc::default(), Vec::new(), now).with_topics(topics)
    }

    fn over(image: Arc<Mutex<Image>>, log: Vec<KeyValue>, now: Now) -> Self {
        let config = Config::new(load(None, &[], &[]).unwrap()).unwrap();
        let images = Arc::clone(&image);
        let images = Images::new(move || Arc::new(images.lock().unwrap().clone()));
        let mut shard = GroupShard::new(LiveConfig::new(config), images);
        for record in &log {
            shard.replay(record);
        }
        shard.loaded(now);
        Self {
            shard,
            log,
            now,
            image,
            is_disk_full: false,
        }
    }

    fn with_topics(mut self, topics: &[(&str, usize)]) -> Self {
        for (name, partitions) in topics {
            self.create(name, *partitions);
        }
        self
    }

    pub(in crate::group) fn create(&mut self, name: &str, partitions: usize) {
        let mut image = self.image.lock().unwrap();
        let topic_id = TopicId::from_u128(image.topics.len() as u128 + 1);
        image.apply(Command::CreateTopic {
            header_version: metadata::HeaderVersion::FIRST,
            name: name.into(),
            topic_id,
            assignments: vec![vec![NodeId(1)]; partitions],
            configs: BTreeMap::new(),
        });
    }

    /// Returns a new shard that has read the log.
    pub(in crate::group) fn restarted(self) -> Self {
        Self::over(self.image, self.log, self.now)
    }

    pub(in crate::group) fn perform<R>(&mut self, decided: Decided<R, AfterCommit>) -> R {
        let world = (self.now, self.is_disk_full);
        testing::perform(&mut self.shard, &mut self.log, world, decided)
    }

    pub(in crate::group) fn pass(&mut self, ms: i64) {
        let world = (&mut self.now, self.is_disk_full);
        testing::pass(&mut self.shard, &mut self.log, world, ms);
    }

    /// Lets time pass, and checks then which offsets have expired. The latest due time of all topics is `due`.
    fn expire_after(&mut self, ms: i64, due: Option<i64>) {
        self.pass(ms);
        testing::expire(&mut self.shard, &mut self.log, self.now, |_| due);
    }

    fn ask(
        &mut self,
        request: ConsumerHeartbeatRequest,
    ) -> Result<ConsumerHeartbeatResponse, Refused> {
        let decided = self.shard.consumer_heartbeat(request, self.now);
        self.perform(decided)
    }

    /// Sends a heartbeat. The client applies the response at once.
    fn beat(&mut self, client: &mut Client) -> Result<(), Kafka> {
        let owned = client.owned.iter().map(|(t, ps)| (*t, ps.clone()));
        let answer = self.ask(ConsumerHeartbeatRequest {
            group: G.into(),
            member: client.id.clone(),
            epoch: client.epoch,
            instance: client.instance.clone(),
            rebalance_timeout_ms: REBALANCE_MS,
            names: Some(client.topics.clone()),
            owned: Some(owned.collect()),
            ..ConsumerHeartbeatRequest::default()
        });
        match answer {
            Ok(answer) => {
                client.epoch = answer.epoch;
                if let Some(assignment) = answer.assignment {
                    client.owned = assignment;
                }
                Ok(())
            }
            Err(refused) => {
                if matches!(
                    refused.code,
                    Kafka::FencedMemberEpoch | Kafka::UnknownMemberId
                ) {
                    client.epoch = 0;
                    client.owned.clear();
                }
                Err(refused.code)
            }
        }
    }

    fn leave(&mut self, client: &Client, epoch: i32) -> Result<(), Kafka> {
        let left = self.ask(ConsumerHeartbeatRequest {
            group: G.into(),
            member: client.id.clone(),
            instance: client.instance.clone(),
            epoch,
            ..ConsumerHeartbeatRequest::default()
        });
        left.map(|_| ()).map_err(|refused| refused.code)
    }

    /// Sends heartbeats until the group is stable.
    fn converge(&mut self, clients: &mut [Client]) {
        for _ in 0..8 {
            self.pass(SETTLED_MS);
            for client in clients.iter_mut() {
                let _ = self.beat(client);
            }
        }
        assert_eq!(self.state(), "Stable");
    }

    fn state(&self) -> &'static str {
        let mut groups = self.shard.list().into_iter();
        groups.find(|g| g.group == G).map_or("Dead", |g| g.state)
    }

    fn commit(&mut self, member: &str, epoch: i32, partition: i32) -> Result<(), Kafka> {
        let commit = Commit {
            topic: "t".into(),
            topic_id: TopicId::from_u128(1),
            partition,
            offset: 5,
            leader_epoch: -1,
            metadata: String::new(),
        };
        let who = Identity {
            member: member.into(),
            instance: None,
        };
        let decided = self.shard.commit(G, &who, epoch, (&[commit], -1), self.now);
        self.perform(decided)
    }
}

fn sizes(clients: &[Client]) -> Vec<usize> {
    clients.iter().map(Client::count).collect()
}

#[test]
fn a_single_member_has_all_partitions_also_after_a_restart() {
    let mut world = World::new(&[("t", 3)]);
    let mut one = Client::new("a", &["t"]);
    world.beat(&mut one).unwrap();
    assert_eq!((one.epoch, one.count(), world.state()), (2, 3, "Stable"));
    let mut world = world.restarted();
    assert_eq!(world.state(), "Stable");
    world.beat(&mut one).unwrap();
    assert_eq!((one.epoch, one.count()), (2, 3));
    world.leave(&one, -1).unwrap();
    assert_eq!(world.restarted().state(), "Empty");
}

#[test]
fn a_partition_is_revoked_before_it_is_assigned() {
    let mut world = World::new(&[("t", 4)]);
    let (mut one, mut two) = (Client::new("a", &["t"]), Client::new("b", &["t"]));
    world.beat(&mut one).unwrap();
    world.pass(SETTLED_MS);
    world.beat(&mut two).unwrap();
    assert_eq!((two.epoch, two.count()), (3, 0));
    // The member is told which partitions it keeps. It stays in its epoch until it has revoked the others.
    world.beat(&mut one).unwrap();
    assert_eq!((one.epoch, one.count()), (2, 2));
    world.beat(&mut two).unwrap();
    assert_eq!((two.count(), world.state()), (0, "Reconciling"));
    world.beat(&mut one).unwrap();
    world.beat(&mut two).unwrap();
    assert_eq!((one.epoch, one.count(), two.count()), (3, 2, 2));
    assert_eq!(world.state(), "Stable");
}

#[test]
fn members_that_do_not_revoke_in_time_are_removed() {
    let mut world = World::new(&[("t", 2)]);
    let (mut one, mut two) = (Client::new("a", &["t"]), Client::new("b", &["t"]));
    world.beat(&mut one).unwrap();
    world.pass(SETTLED_MS);
    world.beat(&mut two).unwrap();
    let everything = one.owned.clone();
    for _ in 0..7 {
        // The member sends heartbeats, but does not revoke its partitions.
        world.pass(10_000);
        let _ = world.beat(&mut one);
        one.owned.clone_from(&everything);
        world.beat(&mut two).unwrap();
    }
    world.pass(SETTLED_MS);
    world.beat(&mut two).unwrap();
    assert_eq!(two.count(), 2);
    assert_eq!(one.epoch, 0, "it was told to begin anew");
}

#[test]
fn partitions_of_an_expired_member_are_assigned_to_others() {
    let mut world = World::new(&[("t", 2)]);
    let mut clients = [Client::new("a", &["t"]), Client::new("b", &["t"])];
    world.converge(&mut clients);
    let [mut gone, mut stays] = clients;
    for _ in 0..5 {
        world.pass(SESSION_MS / 5);
        world.beat(&mut stays).unwrap();
    }
    world.pass(SETTLED_MS);
    world.beat(&mut stays).unwrap();
    assert_eq!(stays.count(), 2);
    assert_eq!(world.beat(&mut gone), Err(Kafka::UnknownMemberId));
}

#[test]
fn a_static_member_gets_its_partitions_back() {
    let mut world = World::new(&[("t", 4)]);
    let mut clients = [Client::new("a", &["t"]), Client::new("b", &["t"])];
    clients[0].instance = Some("i".into());
    world.converge(&mut clients);
    let had = clients[0].owned.clone();
    let mut back = Client {
        instance: Some("i".into()),
        ..Client::new("c", &["t"])
    };
    assert_eq!(world.beat(&mut back), Err(Kafka::UnreleasedInstanceId));
    world.leave(&clients[0], -2).unwrap();
    let mut world = world.restarted();
    world.beat(&mut back).unwrap();
    assert_eq!(back.owned, had);
    assert_eq!(world.beat(&mut clients[0]), Err(Kafka::FencedInstanceId));
    assert_eq!(world.beat(&mut clients[1]), Ok(()));
    assert_eq!(world.state(), "Stable");
}

#[test]
fn new_partitions_are_assigned() {
    let mut world = World::new(&[("t", 1)]);
    let mut clients = [Client::new("a", &["t", "later"])];
    world.converge(&mut clients);
    assert_eq!(sizes(&clients), [1]);
    world.create("other", 3);
    let before = world.log.len();
    world.converge(&mut clients);
    assert_eq!(world.log.len(), before, "nobody reads it");
    world.create("later", 3);
    world.converge(&mut clients);
    assert_eq!(sizes(&clients), [4]);
}

#[test]
fn partitions_of_a_deleted_topic_are_revoked() {
    let mut world = World::new(&[("t", 1), ("gone", 2)]);
    let mut clients = [
        Client::new("a", &["t", "gone"]),
        Client::new("b", &["t", "gone"]),
    ];
    world.converge(&mut clients);
    assert_eq!(sizes(&clients).iter().sum::<usize>(), 3);
    let topic_id = world.image.lock().unwrap().topics["gone"].id;
    let deleted = Command::DeleteTopic { topic_id };
    world.image.lock().unwrap().apply(deleted);
    world.converge(&mut clients);
    assert_eq!(sizes(&clients).iter().sum::<usize>(), 1);
}

#[test]
fn a_regular_expression_also_matches_new_topics() {
    let mut world = World::new(&[("t-1", 1), ("u", 1)]);
    let request = |epoch| ConsumerHeartbeatRequest {
        group: G.into(),
        member: "a".into(),
        epoch,
        rebalance_timeout_ms: REBALANCE_MS,
        regex: Some("t-.*".into()),
        owned: Some(Vec::new()),
        ..ConsumerHeartbeatRequest::default()
    };
    let joined = world.ask(request(0)).unwrap();
    assert_eq!(
        (joined.epoch, joined.assignment),
        (1, Some(BTreeMap::new()))
    );
    world.pass(SETTLED_MS);
    let response = world.ask(request(1)).unwrap();
    assert_eq!(response.assignment.unwrap().len(), 1);
    world.create("t-2", 1);
    // Topics are matched again only after a pause.
    for _ in 0..2 {
        world.pass(11_000);
        world.ask(request(response.epoch)).unwrap();
    }
    let mut world = world.restarted();
    let now = world.ask(request(0)).unwrap();
    assert_eq!(now.assignment.unwrap().len(), 2);
    let bad = ConsumerHeartbeatRequest {
        regex: Some("a(".into()),
        ..request(0)
    };
    let refused = world.ask(bad).unwrap_err();
    assert_eq!(refused.code, Kafka::InvalidRegularExpression);
}

#[test]
fn commits_need_the_epoch_in_which_the_member_had_the_partition() {
    let mut world = World::new(&[("t", 2)]);
    let mut one = Client::new("a", &["t"]);
    world.beat(&mut one).unwrap();
    let first = one.epoch;
    assert_eq!(world.commit("a", first, 0), Ok(()));
    assert_eq!(
        world.commit("a", first + 1, 0),
        Err(Kafka::StaleMemberEpoch)
    );
    assert_eq!(
        world.commit("a", first - 1, 0),
        Err(Kafka::StaleMemberEpoch)
    );
    assert_eq!(world.commit("b", first, 0), Err(Kafka::UnknownMemberId));
    assert_eq!(world.commit("", -1, 0), Err(Kafka::UnknownMemberId));
    one.topics.push("later".into());
    let mut clients = [one];
    world.converge(&mut clients);
    assert!(clients[0].epoch > first);
    assert_eq!(world.commit("a", first, 0), Ok(()), "it had it since then");
    world.leave(&clients[0], -1).unwrap();
    assert_eq!(world.commit("", -1, 0), Ok(()));
}

#[test]
fn an_empty_group_is_deleted_or_expires() {
    let mut world = World::new(&[("t", 1)]);
    let mut one = Client::new("a", &["t"]);
    world.beat(&mut one).unwrap();
    world.commit("a", one.epoch, 0).unwrap();
    let decided = world.shard.delete(G);
    assert_eq!(world.perform(decided), Err(Kafka::NonEmptyGroup));
    let places = [("t".to_owned(), 0)];
    let decided = world.shard.delete_offsets(G, &places);
    let answers = world.perform(decided).unwrap();
    assert_eq!(answers, [Err(Kafka::GroupSubscribedToTopic)]);
    world.leave(&one, -1).unwrap();
    world.expire_after(6 * 86_400_000, Some(0));
    assert_eq!(world.state(), "Empty");
    world.expire_after(2 * 86_400_000, Some(0));
    assert_eq!(world.state(), "Dead");
    assert_eq!(world.restarted().state(), "Dead");
}

#[test]
fn a_new_coordinator_keeps_the_due_time_of_an_empty_group() {
    let day = 86_400_000;
    let mut world = World::new(&[("t", 1)]);
    let mut one = Client::new("a", &["t"]);
    world.beat(&mut one).unwrap();
    world.commit("a", one.epoch, 0).unwrap();
    world.leave(&one, -1).unwrap();
    let due = world.now.wall.0 + 30 * day;
    world.expire_after(1, Some(due));
    let mut world = world.restarted();
    world.expire_after(36 * day, Some(due + 100 * day));
    assert_eq!(world.state(), "Empty");
    world.expire_after(day, Some(due + 100 * day));
    assert_eq!(world.state(), "Dead");
}

#[test]
fn a_group_can_have_its_own_settings() {
    let mut world = World::new(&[("t", 1)]);
    let change = |name: &str, value: &str| Command::AlterGroupConfig {
        group: G.into(),
        changes: [(name.to_owned(), Some(value.to_owned()))].into(),
    };
    {
        let mut image = world.image.lock().unwrap();
        image.apply(change("consumer.session.timeout.ms", "60000"));
        image.apply(change("consumer.heartbeat.interval.ms", "7000"));
    }
    let answer = world.ask(ConsumerHeartbeatRequest {
        group: G.into(),
        member: "a".into(),
        rebalance_timeout_ms: REBALANCE_MS,
        names: Some(vec!["t".into()]),
        owned: Some(Vec::new()),
        ..ConsumerHeartbeatRequest::default()
    });
    assert_eq!(answer.unwrap().interval_ms, 7_000);
    world.pass(SESSION_MS + 1);
    assert_eq!(world.state(), "Stable");
    world.pass(60_000);
    assert_eq!(world.state(), "Empty");
}

//! Tests a shard of groups with a simulated clock and log.

mod expiry;
mod offsets;
mod static_members;
mod transactions;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use common::units::TimestampMs;
use kafka_compat::protocol::{
    error::ResponseError as Kafka,
    messages::{JoinGroupResponse, SyncGroupResponse},
};
use settings::{Config, LiveConfig, load};
use tokio::sync::oneshot::Receiver;

use super::{
    Commit, GroupShard, Identity, Images, JoinRequest, Leaving, SyncRequest, shard::AfterCommit,
};
use crate::{Decided, KeyValue, Now, Shard, testing};

const SESSION_MS: i32 = 10_000;
const REBALANCE_MS: i32 = 60_000;
const G: &str = "g";

struct World {
    shard: GroupShard,
    log: Vec<KeyValue>,
    now: Now,
    /// Whether all writes fail.
    is_disk_full: bool,
}

/// A member as its client knows it.
#[derive(Clone, Debug, Default)]
struct Client {
    who: Identity,
    protocols: Vec<&'static str>,
    can_skip: bool,
}

impl Client {
    fn new() -> Self {
        Self {
            protocols: vec!["range"],
            ..Self::default()
        }
    }

    fn asks(&self, needs_id: bool) -> JoinRequest {
        let protocols = self.protocols.iter();
        JoinRequest {
            group: G.into(),
            who: self.who.clone(),
            client_id: "c".into(),
            client_host: "/127.0.0.1".into(),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: REBALANCE_MS,
            protocol_type: "consumer".into(),
            protocols: protocols
                .map(|p| ((*p).to_owned(), Bytes::from_static(p.as_bytes())))
                .collect(),
            needs_id,
            can_skip: self.can_skip,
        }
    }

    fn fixed(instance: &str) -> Self {
        let mut client = Self::new();
        client.who.instance = Some(instance.into());
        client
    }
}

impl World {
    fn new() -> Self {
        Self::with(&[("group.initial.rebalance.delay.ms", "0")])
    }

    fn with(settings: &[(&str, &str)]) -> Self {
        let settings: Vec<_> = settings
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let config = Config::new(load(None, &[], &settings).unwrap()).unwrap();
        let mut world = Self {
            shard: GroupShard::new(LiveConfig::new(config), Images::new(Arc::default)),
            log: Vec::new(),
            now: Now {
                wall: TimestampMs(1_800_000_000_000),
                steady: 0,
            },
            is_disk_full: false,
        };
        world.shard.loaded(world.now);
        world
    }

    /// Returns a new shard that has read the log.
    fn restarted(self) -> Self {
        let mut world = Self::new();
        for record in &self.log {
            world.shard.replay(record);
        }
        world.log = self.log;
        world.now = self.now;
        world.shard.loaded(world.now);
        world
    }

    fn perform<R>(&mut self, decided: Decided<R, AfterCommit>) -> R {
        let world = (self.now, self.is_disk_full);
        testing::perform(&mut self.shard, &mut self.log, world, decided)
    }

    fn pass(&mut self, ms: i64) {
        let world = (&mut self.now, self.is_disk_full);
        testing::pass(&mut self.shard, &mut self.log, world, ms);
    }

    /// Lets time pass, and checks then which offsets have expired. The latest due time of all topics is `due`.
    fn expire_after(&mut self, ms: i64, due: Option<i64>) {
        self.pass(ms);
        testing::expire(&mut self.shard, &mut self.log, self.now, |_| due);
    }

    fn ask(&mut self, client: &Client, needs_id: bool) -> Receiver<JoinGroupResponse> {
        let decided = self.shard.join(&client.asks(needs_id), self.now);
        self.perform(decided)
    }

    fn join(&mut self, client: &Client) -> Receiver<JoinGroupResponse> {
        self.ask(client, false)
    }

    /// Joins several members at the same time. Each client gets its member id. Returns the generation.
    fn join_all(&mut self, clients: &mut [Client]) -> i32 {
        let waiting: Vec<_> = clients.iter().map(|client| self.join(client)).collect();
        self.pass(0);
        let mut generation = 0;
        for (client, mut answer) in clients.iter_mut().zip(waiting) {
            let answer = answer.try_recv().unwrap();
            assert_eq!(answer.error_code, 0, "{answer:?}");
            client.who.member = answer.member_id.to_string();
            generation = answer.generation_id;
        }
        generation
    }

    fn sync(
        &mut self,
        client: &Client,
        generation: i32,
        assignments: &[(&str, &str)],
    ) -> Receiver<SyncGroupResponse> {
        let assignments = assignments.iter();
        let request = SyncRequest {
            group: G.into(),
            who: client.who.clone(),
            generation,
            protocol_type: Some("consumer".into()),
            protocol: None,
            assignments: assignments
                .map(|(member, what)| ((*member).to_owned(), Bytes::from((*what).to_owned())))
                .collect::<BTreeMap<_, _>>(),
        };
        let decided = self.shard.sync(request, self.now);
        self.perform(decided)
    }

    /// Assigns its index to each member.
    fn sync_all(&mut self, clients: &[Client], generation: i32) {
        let names: Vec<_> = (0..clients.len()).map(|i| i.to_string()).collect();
        let each = clients.iter().zip(&names);
        let assigned: Vec<_> = each
            .map(|(client, name)| (client.who.member.as_str(), name.as_str()))
            .collect();
        let waiting: Vec<_> = clients
            .iter()
            .rev()
            .map(|client| self.sync(client, generation, &assigned))
            .collect();
        for (mut answer, name) in waiting.into_iter().zip(names.iter().rev()) {
            let answer = answer.try_recv().unwrap();
            assert_eq!(
                (answer.error_code, &answer.assignment[..]),
                (0, name.as_bytes())
            );
        }
        assert_eq!(self.state(), "Stable");
    }

    /// Returns a stable group of `count` members.
    fn stable(&mut self, count: usize) -> (Vec<Client>, i32) {
        let mut clients = vec![Client::new(); count];
        let generation = self.join_all(&mut clients);
        self.sync_all(&clients, generation);
        (clients, generation)
    }

    fn heartbeat(&mut self, client: &Client, generation: i32) -> Result<(), Kafka> {
        let decided = self.shard.heartbeat(G, &client.who, generation, self.now);
        self.perform(decided)
    }

    fn leave(&mut self, who: Identity) -> Result<(), Kafka> {
        let decided = self.shard.leave(G, &[Leaving { who }], self.now);
        self.perform(decided).unwrap().remove(0)
    }

    fn commit(&mut self, who: &Identity, generation: i32, offset: i64) -> Result<(), Kafka> {
        let commit = Commit {
            topic: "t".into(),
            topic_id: common::units::TopicId::from_u128(1),
            partition: 0,
            offset,
            leader_epoch: -1,
            metadata: "m".into(),
        };
        let decided = self
            .shard
            .commit(G, who, generation, (&[commit], -1), self.now);
        self.perform(decided)
    }

    fn committed(&self) -> Option<i64> {
        self.shard.committed(G, "t", 0).map(|c| c.offset)
    }

    fn state(&self) -> String {
        let group = self.shard.describe(G);
        group.map_or("Dead".into(), |g| g.group_state.to_string())
    }

    fn members(&self) -> Vec<String> {
        let group = self.shard.describe(G).unwrap();
        group
            .members
            .iter()
            .map(|m| m.member_id.to_string())
            .collect()
    }
}

#[test]
fn members_join_are_assigned_and_leave() {
    let mut world = World::new();
    let (clients, generation) = world.stable(3);
    assert_eq!(generation, 1);
    assert_eq!(world.members().len(), 3);
    for client in &clients {
        assert_eq!(world.heartbeat(client, generation), Ok(()));
    }
    assert_eq!(world.leave(clients[2].who.clone()), Ok(()));
    assert_eq!(world.state(), "PreparingRebalance");
    assert_eq!(
        world.heartbeat(&clients[0], generation),
        Err(Kafka::RebalanceInProgress)
    );
    let mut left = clients[..2].to_vec();
    let generation = world.join_all(&mut left);
    assert_eq!(generation, 2);
    world.sync_all(&left, generation);
    assert_eq!(world.heartbeat(&clients[2], 1), Err(Kafka::UnknownMemberId));
    assert_eq!(world.heartbeat(&left[0], 1), Err(Kafka::IllegalGeneration));
    for client in left {
        world.leave(client.who).unwrap();
    }
    assert_eq!(
        (world.state().as_str(), world.members().len()),
        ("Empty", 0)
    );
}

#[test]
fn a_new_member_joins_with_the_id_that_it_was_given() {
    let mut world = World::new();
    let mut client = Client::new();
    let refused = world.ask(&client, true).try_recv().unwrap();
    assert_eq!(refused.error_code, Kafka::MemberIdRequired.code());
    assert_eq!(world.members().len(), 0);
    client.who.member = refused.member_id.to_string();
    let mut answer = world.ask(&client, true);
    world.pass(0);
    assert_eq!(answer.try_recv().unwrap().error_code, 0);
    // An id expires if its client does not join with it. Ids that the broker has not generated are refused.
    let lost = world.ask(&Client::new(), true).try_recv().unwrap();
    world.pass(i64::from(SESSION_MS));
    for id in [lost.member_id.to_string(), "made up".into()] {
        let mut unknown = Client::new();
        unknown.who.member = id;
        let refused = world.ask(&unknown, true).try_recv().unwrap();
        assert_eq!(refused.error_code, Kafka::UnknownMemberId.code());
    }
}

#[test]
fn a_new_group_waits_for_more_members() {
    let mut world = World::with(&[("group.initial.rebalance.delay.ms", "3000")]);
    let client = Client::new();
    let mut first = world.join(&client);
    world.pass(2_000);
    let mut second = world.join(&client);
    world.pass(1_000);
    assert!(
        first.try_recv().is_err(),
        "one more came: it is waited again"
    );
    let mut third = world.join(&client);
    world.pass(3_000);
    assert!(first.try_recv().is_err());
    world.pass(3_000);
    let leader = first.try_recv().unwrap();
    assert_eq!((leader.generation_id, leader.members.len()), (1, 3));
    for other in [&mut second, &mut third] {
        let answer = other.try_recv().unwrap();
        assert_eq!(
            (answer.leader, answer.members.len()),
            (leader.member_id.clone(), 0)
        );
    }
}

#[test]
fn members_that_do_not_rejoin_in_time_are_removed() {
    let mut world = World::new();
    let (mut clients, generation) = world.stable(3);
    // The first member sends no more heartbeats, the second does not join again.
    for _ in 0..3 {
        world.pass(i64::from(SESSION_MS) - 1_000);
        let _ = world.heartbeat(&clients[1], generation);
        let _ = world.heartbeat(&clients[2], generation);
    }
    assert_eq!(world.state(), "PreparingRebalance");
    let mut waiting = world.join(&clients[2]);
    let answer = loop {
        world.pass(1_000);
        let _ = world.heartbeat(&clients[1], generation);
        if let Ok(answer) = waiting.try_recv() {
            break answer;
        }
        assert!(world.now.steady < 120_000);
    };
    assert_eq!((answer.error_code, answer.members.len()), (0, 1));
    assert_eq!(answer.leader, answer.member_id);
    let last = clients.remove(2);
    assert_eq!(world.members(), std::slice::from_ref(&last.who.member));
    let mut assigned = world.sync(&last, answer.generation_id, &[]);
    assert_eq!(assigned.try_recv().unwrap().error_code, 0);
    world.pass(i64::from(SESSION_MS));
    assert_eq!(world.state(), "Empty");
}

#[test]
fn members_that_do_not_sync_in_time_are_removed() {
    let mut world = World::new();
    let mut clients = vec![Client::new(); 2];
    let generation = world.join_all(&mut clients);
    // The leader does not sync.
    let mut waiting = world.sync(&clients[1], generation, &[]);
    for _ in 0..8 {
        world.pass(i64::from(SESSION_MS) - 1_000);
        let _ = world.heartbeat(&clients[0], generation);
    }
    let response = waiting.try_recv().unwrap();
    assert_eq!(response.error_code, Kafka::RebalanceInProgress.code());
    assert_eq!(world.members(), [clients[1].who.member.clone()]);
}

#[test]
fn the_protocol_is_common_and_preferred_by_most() {
    let mut world = World::new();
    let protocols = [vec!["a", "b", "c"], vec!["c", "b"], vec!["b", "c"]];
    let mut clients: Vec<_> = protocols
        .into_iter()
        .map(|protocols| Client {
            protocols,
            ..Client::default()
        })
        .collect();
    world.join_all(&mut clients);
    let other = Client {
        protocols: vec!["d", "a"],
        ..Client::default()
    };
    let refused = world.join(&other).try_recv().unwrap();
    assert_eq!(refused.error_code, Kafka::InconsistentGroupProtocol.code());
    let generation = 1;
    world.sync_all(&clients, generation);
    assert_eq!(world.shard.describe(G).unwrap().protocol_data.as_str(), "b");
}

/// Each member names 100,000 other protocols before the common one.
#[test]
fn members_with_very_many_protocols_find_the_common_one() {
    const MANY: usize = 100_000;
    let mut world = World::new();
    let waiting = ["a", "b"].map(|member| {
        let own = (0..MANY).map(|n| format!("{member}-{n:06}"));
        let names = own.chain(["common".to_owned()]);
        let request = JoinRequest {
            protocols: names.map(|name| (name, Bytes::new())).collect(),
            ..Client::new().asks(false)
        };
        let decided = world.shard.join(&request, world.now);
        world.perform(decided)
    });
    world.pass(0);
    for mut answer in waiting {
        let answer = answer.try_recv().unwrap();
        assert_eq!(answer.protocol_name.as_deref(), Some("common"));
    }
}

#[test]
fn an_assignment_that_cannot_be_written_is_reported_and_tried_again() {
    let mut world = World::new();
    let mut clients = vec![Client::new(); 2];
    let generation = world.join_all(&mut clients);
    let mut waiting = world.sync(&clients[1], generation, &[]);
    world.is_disk_full = true;
    let mut leader = world.sync(&clients[0], generation, &[]);
    for answer in [&mut waiting, &mut leader] {
        let response = answer.try_recv().unwrap();
        assert_eq!(response.error_code, Kafka::NotCoordinator.code());
    }
    world.is_disk_full = false;
    let generation = world.join_all(&mut clients);
    assert_eq!(generation, 2);
    world.sync_all(&clients, generation);
}

#[test]
fn the_number_of_members_is_limited() {
    let mut world = World::with(&[
        ("group.max.size", "2"),
        ("group.initial.rebalance.delay.ms", "0"),
    ]);
    let (clients, generation) = world.stable(2);
    let refused = world.join(&Client::new()).try_recv().unwrap();
    assert_eq!(refused.error_code, Kafka::GroupMaxSizeReached.code());
    assert_eq!(world.heartbeat(&clients[0], generation), Ok(()));
    // Members of the group may always join again.
    let mut again = clients.clone();
    world.join_all(&mut again);
}

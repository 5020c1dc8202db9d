//! Tests groups that change their protocol.

use bytes::Bytes;
use kafka_compat::{
    fields::FieldWriter,
    protocol::{
        error::ResponseError as Kafka,
        messages::{JoinGroupResponse, SyncGroupResponse},
    },
};
use tokio::sync::oneshot::Receiver;

use super::{Client, G, REBALANCE_MS, World};
use crate::group::{Identity, JoinRequest, SyncRequest};

fn consumer_subscription(topic: &str) -> Bytes {
    let topics = [topic].into_iter();
    let subscription = FieldWriter::new().i16(0);
    subscription
        .array(topics, FieldWriter::string)
        .null()
        .finish()
}

impl World {
    /// Joins with the classic protocol. The response may have to wait for other members.
    fn ask_to_join(&mut self, member: &str) -> Receiver<JoinGroupResponse> {
        let request = JoinRequest {
            group: G.into(),
            who: Identity {
                member: member.into(),
                instance: None,
            },
            client_id: "c".into(),
            client_host: "/127.0.0.1".into(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: REBALANCE_MS,
            protocol_type: "consumer".into(),
            protocols: vec![("range".into(), consumer_subscription("t"))],
            needs_id: false,
            can_skip: false,
        };
        let decided = self.shard.join(&request, self.now);
        self.perform(decided)
    }

    fn join(&mut self, member: &str) -> JoinGroupResponse {
        let mut answer = self.ask_to_join(member);
        // A classic group waits for more members before its first rebalance.
        self.pass(3_000);
        answer.try_recv().unwrap()
    }

    fn sync(&mut self, joined: &JoinGroupResponse, assignments: &[&str]) -> SyncGroupResponse {
        let topics = [("t", [0, 1])].into_iter();
        let all = FieldWriter::new()
            .i16(0)
            .array(topics, |out, (topic, partitions)| {
                out.string(topic)
                    .array(partitions.into_iter(), FieldWriter::i32)
            });
        let all = all.null().finish();
        let assignments = assignments.iter();
        let request = SyncRequest {
            group: G.into(),
            who: Identity {
                member: joined.member_id.to_string(),
                instance: None,
            },
            generation: joined.generation_id,
            protocol_type: Some("consumer".into()),
            protocol: Some("range".into()),
            assignments: assignments
                .map(|member| ((*member).to_owned(), all.clone()))
                .collect(),
        };
        let decided = self.shard.sync(request, self.now);
        self.perform(decided).try_recv().unwrap()
    }

    fn classic_beat(&mut self, joined: &JoinGroupResponse) -> Result<(), Kafka> {
        let who = Identity {
            member: joined.member_id.to_string(),
            instance: None,
        };
        let decided = self
            .shard
            .heartbeat(G, &who, joined.generation_id, self.now);
        self.perform(decided)
    }

    fn kind(&self) -> &'static str {
        let mut groups = self.shard.list().into_iter();
        groups.find(|g| g.group == G).map_or("none", |g| g.kind)
    }
}

#[test]
fn a_group_changes_its_protocol_while_it_has_members() {
    let mut world = World::new(&[("t", 2)]);
    let joined = world.join("");
    let synced = world.sync(&joined, &[&joined.member_id]);
    assert_eq!((synced.error_code, world.kind()), (0, "classic"));
    // The first member with the consumer protocol joins. From now on, the broker assigns the partitions.
    let mut new = Client::new("n", &["t"]);
    world.beat(&mut new).unwrap();
    assert_eq!(world.kind(), "consumer");
    assert_eq!(new.count(), 0, "the other one has everything");
    let mut world = world.restarted();
    assert_eq!(world.classic_beat(&joined), Err(Kafka::RebalanceInProgress));
    // The classic member revokes the partitions that it must give up, and joins again.
    let again = world.join(&joined.member_id);
    assert_eq!((again.error_code, again.members.len()), (0, 0));
    let had = world.sync(&again, &[]);
    assert_eq!(had.error_code, 0);
    let again = world.join(&again.member_id);
    world.sync(&again, &[]);
    world.beat(&mut new).unwrap();
    assert_eq!((new.count(), world.state()), (1, "Stable"));
    // The last member with the consumer protocol leaves.
    world.leave(&new, -1).unwrap();
    assert_eq!(
        (world.kind(), world.state()),
        ("classic", "PreparingRebalance")
    );
    let mut world = world.restarted();
    assert_eq!((world.kind(), world.state()), ("classic", "Stable"));
    let last = world.join(&again.member_id);
    assert_eq!(
        (last.error_code, last.leader.clone()),
        (0, last.member_id.clone())
    );
}

#[test]
fn an_empty_group_takes_the_protocol_of_the_next_member() {
    let mut world = World::new(&[("t", 2)]);
    assert_eq!(world.commit("", -1, 0), Ok(()));
    let mut new = Client::new("n", &["t"]);
    world.beat(&mut new).unwrap();
    assert_eq!(world.kind(), "consumer");
    world.leave(&new, -1).unwrap();
    assert_eq!(world.shard.committed(G, "t", 0).map(|c| c.offset), Some(5));
    let stranger = world.join("stranger");
    assert_eq!(stranger.error_code, Kafka::UnknownMemberId.code());
    assert_eq!(world.kind(), "consumer");
    let joined = world.join("");
    assert_eq!((joined.error_code, world.kind()), (0, "classic"));
    world.sync(&joined, &[&joined.member_id]);
    let world = world.restarted();
    assert_eq!((world.kind(), world.state()), ("classic", "Stable"));
    assert_eq!(world.shard.committed(G, "t", 0).map(|c| c.offset), Some(5));
}

/// A cooperative member continues to read while it joins again.
#[test]
fn a_group_that_is_converted_in_a_rebalance_keeps_its_assignment() {
    for has_another_rebalance in [false, true] {
        let mut world = World::new(&[("t", 2)]);
        let joined = world.join("");
        world.sync(&joined, &[&joined.member_id]);
        let again = world.join(&joined.member_id);
        assert_eq!(again.error_code, 0);
        if has_another_rebalance {
            drop(world.ask_to_join(""));
        }
        let mut new = Client::new("n", &["t"]);
        world.beat(&mut new).unwrap();
        assert_eq!((world.kind(), new.count()), ("consumer", 0));
    }
}

#[test]
fn a_failed_conversion_does_not_end_the_rebalance() {
    let mut world = World::new(&[("t", 2)]);
    let mut first = world.ask_to_join("");
    world.is_disk_full = true;
    let _ = world.beat(&mut Client::new("n", &["t"]));
    world.is_disk_full = false;
    let refused = first.try_recv().unwrap();
    assert_eq!(refused.error_code, Kafka::RebalanceInProgress.code());
    assert_eq!(world.join(&refused.member_id).error_code, 0);
}

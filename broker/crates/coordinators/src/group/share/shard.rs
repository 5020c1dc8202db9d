//! The part of a shard that handles share groups.

use std::collections::BTreeSet;

use kafka_compat::protocol::{
    error::ResponseError as Kafka, messages::share_group_describe_response as described,
};
use settings::share_groups::ShareGroupConfig;

use super::{Change, Current, Member, ShareGroup, Subscription, record};
use crate::group::member_log;
use crate::{
    Decided, KeyValue, Now,
    group::{
        ConsumerHeartbeatResponse, GroupShard, Groups, Refused,
        classic::text,
        consumer::{invalid, refuse_blank},
        deadline::Deadline,
        shard::Decision,
    },
};

const JOINS: i32 = 0;
const LEAVES: i32 = -1;
/// The longest member id, as in Kafka: a UUID with its dashes.
const MEMBER_ID_MAX: usize = 36;
/// The longest group id, in bytes. The state of each partition repeats it.
pub const GROUP_ID_MAX: usize = 1_000;
/// The most bytes of all topic names of a member.
pub const SUBSCRIPTION_BYTES_MAX: usize = 100_000;

/// Records to append and a reply, or a refusal.
type Outcome<R> = Result<(Vec<KeyValue>, R), Refused>;

/// The heartbeat of a member of a share group.
#[derive(Clone, Debug, Default)]
pub struct ShareHeartbeat {
    /// The group id.
    pub group: String,
    /// The member id.
    pub member: String,
    /// The member's epoch: 0 joins, and -1 leaves.
    pub epoch: i32,
    /// The rack; `None` if it is unchanged.
    pub rack: Option<String>,
    /// The subscribed topics; `None` if they are unchanged.
    pub topics: Option<BTreeSet<String>>,
    /// The name that the client gave itself.
    pub client_id: String,
    /// The address of the client.
    pub client_host: String,
}

/// Returns whether a member of a share group may have this id.
pub fn is_share_member_id(id: &str) -> bool {
    (1..=MEMBER_ID_MAX).contains(&id.chars().count())
}

impl ShareHeartbeat {
    fn validate(&self) -> Result<(), Refused> {
        if !is_share_member_id(&self.member) {
            return Err(Kafka::InvalidRequest.into());
        }
        refuse_blank(Some(&self.group), "GroupId can't be empty.")?;
        refuse_blank(self.rack.as_ref(), "RackId can't be empty.")?;
        if self.topics.iter().flatten().map(String::len).sum::<usize>() > SUBSCRIPTION_BYTES_MAX {
            return invalid(&format!(
                "The names of the topics have more than {SUBSCRIPTION_BYTES_MAX} bytes."
            ));
        }
        match self.epoch {
            JOINS if self.topics.as_ref().is_none_or(BTreeSet::is_empty) => {
                invalid("SubscribedTopicNames must be set in first request.")
            }
            epoch if epoch < LEAVES => invalid("MemberEpoch is invalid."),
            _ => Ok(()),
        }
    }
}

impl Groups {
    /// Handles the heartbeat of a member of a share group.
    pub async fn share_heartbeat(
        &self,
        request: &ShareHeartbeat,
    ) -> Result<ConsumerHeartbeatResponse, Refused> {
        request.validate()?;
        self.decide(&request.group, |shard, now| {
            shard.share_heartbeat(request, now)
        })
        .await
    }

    /// Returns whether this node coordinates a share group with this id.
    pub fn is_share_group(&self, id: &str) -> bool {
        let has = |shard: &GroupShard| shard.shares.contains_key(id);
        self.shard(id)
            .is_ok_and(|shard| self.0.read(shard, has).unwrap_or(false))
    }

    /// Describes a share group and its members.
    pub fn share_describe(&self, id: &str) -> Result<described::DescribedGroup, Refused> {
        let described = self
            .0
            .read(self.shard(id)?, |shard| shard.share_describe(id));
        described.map_err(|e| e.code())?
    }

    /// Fails unless a share group has no members. With `create`, a group that does not exist is created.
    pub async fn check_share_group_empty(&self, id: &str, create: bool) -> Result<(), Refused> {
        let check = |shard: &mut GroupShard, _| {
            let new = ShareGroup::default();
            let group = shard.share_group_or(id, create.then_some(&new))?;
            if group.size() > 0 {
                return Err(Refused::new(
                    Kafka::NonEmptyGroup,
                    "The group is not empty.".into(),
                ));
            }
            // The commit proves that no other node has become the coordinator.
            Ok((vec![record::epoch(id, Some(group.epoch))], ()))
        };
        self.decide(id, check).await
    }

    /// Removes a share group whose state was deleted. If a member has joined since, the group stays as its new one.
    pub async fn remove_share_group(&self, id: &str) -> Result<(), Refused> {
        let remove = |shard: &mut GroupShard, _| {
            let is_empty = shard.share_group(id)?.size() == 0;
            Ok((
                Vec::from_iter(is_empty.then(|| record::epoch(id, None))),
                (),
            ))
        };
        self.decide(id, remove).await
    }

    async fn decide<R>(
        &self,
        id: &str,
        decide: impl FnOnce(&mut GroupShard, Now) -> Outcome<R>,
    ) -> Result<R, Refused> {
        let written = self
            .0
            .write(self.shard(id)?, |shard, now| decide(shard, now).into());
        written.await.map_err(|e| e.code())?
    }
}

impl GroupShard {
    fn share_config(&self, id: &str) -> ShareGroupConfig {
        self.config()
            .share
            .of_group(self.images.now().group_configs.get(id))
    }

    fn share_group(&self, id: &str) -> Result<&ShareGroup, Refused> {
        self.share_group_or(id, None)
    }

    /// Returns a share group, or `new` if no group has the id.
    fn share_group_or<'a>(
        &'a self,
        id: &str,
        new: Option<&'a ShareGroup>,
    ) -> Result<&'a ShareGroup, Refused> {
        let not_found = |why| Refused::new(Kafka::GroupIdNotFound, format!("Group {id} {why}."));
        if self.groups.contains_key(id) || self.consumers.contains_key(id) {
            return Err(not_found("is not a share group"));
        }
        if new.is_some() && id.len() > GROUP_ID_MAX {
            invalid(&format!(
                "The id of a share group has at most {GROUP_ID_MAX} bytes."
            ))?;
        }
        self.shares
            .get(id)
            .or(new)
            .ok_or_else(|| not_found("not found"))
    }

    pub(super) fn share_heartbeat(
        &mut self,
        request: &ShareHeartbeat,
        now: Now,
    ) -> Outcome<ConsumerHeartbeatResponse> {
        let (id, joins) = (&request.group, request.epoch == JOINS);
        let (new_group, new_member) = (ShareGroup::default(), Member::default());
        let group = self.share_group_or(id, joins.then_some(&new_group))?;
        let max_size = self.config().share.max_size;
        let member = match group.members.get(&request.member) {
            Some(member) => member,
            None if !joins => return Err(Refused::unknown_member(&request.member, id)),
            None if group.size() < max_size => &new_member,
            None => {
                let why = format!(
                    "The share group has {max_size} members, the limit of group.share.max.size."
                );
                return Err(Refused::new(Kafka::GroupMaxSizeReached, why));
            }
        };
        let mut response = ConsumerHeartbeatResponse {
            member: request.member.clone(),
            epoch: LEAVES,
            interval_ms: 0,
            assignment: None,
        };
        if request.epoch == LEAVES {
            member_log::removed(id, &request.member, member_log::LEAVES);
            return Ok((group.without(id, &request.member), response));
        }
        let Member {
            subscription: old,
            current,
        } = member;
        if ![JOINS, current.epoch, current.previous_epoch].contains(&request.epoch) {
            let why = format!(
                "The member has epoch {}, not {}. It must join again.",
                current.epoch, request.epoch
            );
            return Err(Refused::new(Kafka::FencedMemberEpoch, why));
        }
        if !group.members.contains_key(&request.member) {
            member_log::joined(
                id,
                &request.member,
                &request.client_id,
                &request.client_host,
            );
        }
        let subscription = Subscription {
            rack: request.rack.as_ref().or(old.rack.as_ref()).cloned(),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            topics: request.topics.as_ref().unwrap_or(&old.topics).clone(),
        };
        let assigned = group.assign(&request.member, &subscription.topics, &self.images.now());
        // Another assignment always has another epoch, so the epoch of a request shows whether the member knows it.
        let is_new_epoch = subscription.topics != old.topics
            || (assigned != current.assigned && current.epoch == group.epoch);
        let epoch = group.epoch + i32::from(is_new_epoch);
        let mut records = Vec::from_iter(is_new_epoch.then(|| record::epoch(id, Some(epoch))));
        if subscription != *old {
            records.push(record::subscription(
                id,
                &request.member,
                Some(&subscription),
            ));
        }
        if request.topics.is_some()
            || request.epoch != current.epoch
            || assigned != current.assigned
        {
            let topics = assigned
                .iter()
                .map(|(topic, all)| (*topic, all.iter().copied().collect()));
            response.assignment = Some(topics.collect());
        }
        if epoch != current.epoch {
            let current = Current {
                epoch,
                previous_epoch: request.epoch,
                assigned,
            };
            records.push(record::current(id, &request.member, Some(&current)));
        }
        (response.epoch, response.interval_ms) =
            (epoch, self.share_config(id).heartbeat_interval_ms);
        self.renew_share_session(id, &request.member, now);
        Ok((records, response))
    }

    fn renew_share_session(&mut self, id: &str, member: &str, now: Now) {
        let at = now.steady + i64::from(self.share_config(id).session_timeout_ms);
        self.deadlines
            .set(Deadline::ShareSession(id.to_owned(), member.to_owned()), at);
    }

    /// Removes a member that has sent no heartbeat.
    pub(in crate::group) fn on_share_deadline(
        &mut self,
        id: &str,
        member: &str,
        now: Now,
    ) -> Decision<()> {
        let group = self
            .shares
            .get(id)
            .filter(|group| group.members.contains_key(member));
        let Some(records) = group.map(|group| group.without(id, member)) else {
            return Decided::reply(());
        };
        member_log::removed(id, member, member_log::SILENT);
        // The write can fail.
        self.renew_share_session(id, member, now);
        Decided::write(records, ())
    }

    pub(super) fn share_describe(&self, id: &str) -> Result<described::DescribedGroup, Refused> {
        let (group, image) = (self.share_group(id)?, self.images.now());
        let members = group.members.iter().map(
            |(
                id,
                Member {
                    subscription,
                    current,
                },
            )| {
                let topics = current.assigned.iter().filter_map(|(topic, partitions)| {
                    let described = described::TopicPartitions::default()
                        .with_topic_id(*topic)
                        .with_topic_name(text(&image.topic_by_id(*topic)?.name).into());
                    Some(described.with_partitions(partitions.iter().copied().collect()))
                });
                let names = subscription.topics.iter().map(|name| text(name).into());
                let assignment =
                    described::Assignment::default().with_topic_partitions(topics.collect());
                described::Member::default()
                    .with_member_id(text(id))
                    .with_rack_id(subscription.rack.as_deref().map(text))
                    .with_member_epoch(current.epoch)
                    .with_client_id(text(&subscription.client_id))
                    .with_client_host(text(&subscription.client_host))
                    .with_subscribed_topic_names(names.collect())
                    .with_assignment(assignment)
            },
        );
        Ok(described::DescribedGroup::default()
            .with_group_id(text(id).into())
            .with_group_state(text(group.state()))
            .with_group_epoch(group.epoch)
            .with_assignment_epoch(group.epoch)
            .with_assignor_name(text("simple"))
            .with_members(members.collect()))
    }

    /// Applies a record.
    pub(in crate::group) fn replay_share(&mut self, id: String, change: Change) {
        match change {
            Change::Epoch(None) => drop(self.shares.remove(&id)),
            Change::Subscription(_, None) | Change::Current(_, None)
                if !self.shares.contains_key(&id) => {}
            change => self.shares.entry(id).or_default().replay(change),
        }
    }

    /// Begins the sessions of all members, after the log was read.
    pub(in crate::group) fn shares_loaded(&mut self, now: Now) {
        let groups = self.shares.iter();
        let members = groups.flat_map(|(id, group)| {
            group
                .members
                .keys()
                .map(move |member| (id.clone(), member.clone()))
        });
        for (id, member) in members.collect::<Vec<_>>() {
            self.renew_share_session(&id, &member, now);
        }
    }
}

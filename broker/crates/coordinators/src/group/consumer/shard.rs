//! The part of a shard that handles groups of the consumer protocol.

use kafka_compat::protocol::{
    error::ResponseError as Kafka,
    messages::{
        JoinGroupResponse, SyncGroupResponse, consumer_group_describe_response::DescribedGroup,
    },
};
use metadata::Image;
use settings::GroupConfig;

use super::{
    ConsumerContext, ConsumerDeadline, ConsumerGroup, ConsumerHeartbeatRequest,
    ConsumerHeartbeatResponse, DecodedRecord, Member, Outcome, Refused, Timer,
    convert::Downgrade,
    leave::{Leave, left},
    wait,
};
use crate::group::member_log;
use crate::{
    Decided, KeyValue, Now,
    group::{
        GroupShard, Groups, Identity, JoinRequest, Leaving, SyncRequest,
        classic::{ClassicContext, ClassicGroup, State, Step, refused_join},
        shard::{Decision, answered, decided},
        subscriber::Subscriber,
    },
};

/// So many subscribers of groups that do not exist are kept before they are removed.
const SUBSCRIBERS_SPARE: usize = 100;

impl Groups {
    /// Handles the heartbeat of a member.
    ///
    /// # Errors
    /// The reason why the member is refused.
    pub async fn consumer_heartbeat(
        &self,
        request: ConsumerHeartbeatRequest,
        caller: &dyn Subscriber,
    ) -> Result<ConsumerHeartbeatResponse, Refused> {
        let shard = self.shard(&request.group)?;
        let response = self.0.write(shard, |shard, now| {
            shard.note_subscriber(&request, caller);
            shard.consumer_heartbeat(request, now)
        });
        response.await.map_err(|e| e.code())?
    }

    /// Describes a group and its members.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND` if there is no such group.
    pub fn consumer_describe(&self, group: &str) -> Result<DescribedGroup, Refused> {
        let shard = self.shard(group)?;
        let described = self.0.read(shard, |shard| shard.consumer_describe(group));
        described.map_err(|e| e.code())?
    }

    /// Returns whether a group uses the consumer protocol.
    pub fn is_of_consumers(&self, group: &str) -> bool {
        let look = |shard: &GroupShard| shard.is_consumer_group(group);
        self.shard(group)
            .is_ok_and(|shard| self.0.read(shard, look).unwrap_or(false))
    }

    /// Returns whether a member uses the consumer protocol. Such members cannot commit offsets with old requests.
    pub fn is_new_member(&self, group: &str, member: &str) -> bool {
        let look = |shard: &GroupShard| {
            let group = shard.consumers.get(group);
            let member = group.and_then(|group| group.members.get(member));
            member.is_some_and(|member| !member.is_classic())
        };
        self.shard(group)
            .is_ok_and(|shard| self.0.read(shard, look).unwrap_or(false))
    }
}

impl GroupShard {
    /// Handles a heartbeat, with which a member joins, stays or leaves.
    pub fn consumer_heartbeat(
        &mut self,
        request: ConsumerHeartbeatRequest,
        now: Now,
    ) -> Decision<Result<ConsumerHeartbeatResponse, Refused>> {
        let leaves = request.epoch < 0;
        let decided = if leaves {
            self.consumer_leave(&request, now)
        } else {
            self.consumer_stay(request, now)
        };
        decided.unwrap_or_else(|refused| Decided::reply(Err(refused)))
    }

    /// Notes the client of a heartbeat that can make a group resolve its regular expressions.
    fn note_subscriber(&mut self, request: &ConsumerHeartbeatRequest, caller: &dyn Subscriber) {
        let group = self.consumers.get(&request.group);
        let subscribes = request
            .regex
            .as_ref()
            .is_some_and(|regex| !regex.is_empty());
        if subscribes || group.is_some_and(|group| !group.regexes.is_empty()) {
            if self.regex_subscribers.len() > 2 * self.consumers.len() + SUBSCRIBERS_SPARE {
                self.regex_subscribers
                    .retain(|id, _| self.consumers.contains_key(id));
            }
            self.regex_subscribers
                .insert(request.group.clone(), caller.to_boxed());
        }
    }

    /// Returns the settings of groups, with those of one group.
    fn config_of(&self, group: &str, image: &Image) -> GroupConfig {
        let config = self.config();
        GroupConfig {
            consumer: config.consumer.of_group(image.group_configs.get(group)),
            ..config
        }
    }

    fn consumer_stay(
        &mut self,
        mut request: ConsumerHeartbeatRequest,
        now: Now,
    ) -> Result<Decision<Result<ConsumerHeartbeatResponse, Refused>>, Refused> {
        let image = self.images.now();
        let config = self.config_of(&request.group, &image);
        let context = context(&image, &config, now);
        let id = request.group.clone();
        if self.shares.contains_key(&id) {
            return Err(not_a_consumer_group(&id));
        }
        let joins = request.epoch == 0;
        if request.member.is_empty() {
            request.member = metadata::random_uuid();
        }
        if let Some(group) = self.consumers.get_mut(&id) {
            let outcome = group.heartbeat(&request, Vec::new(), context)?;
            if outcome.is_current {
                group.seen_version = Some(image.version);
            }
            return Ok(self.take(outcome, now));
        }
        let Some(classic) = self.groups.get(&id) else {
            if !joins {
                let why = format!("Consumer group {id} not found.");
                return Err(Refused::new(Kafka::GroupIdNotFound, why));
            }
            let outcome = ConsumerGroup::new(&id).heartbeat(&request, Vec::new(), context)?;
            return Ok(self.take(outcome, now));
        };
        if !joins {
            return Err(not_a_consumer_group(&id));
        }
        let (group, records) = if classic.state == State::Empty {
            let removal = crate::group::record::group(&id, None);
            (ConsumerGroup::new(&id), vec![removal])
        } else {
            ConsumerGroup::upgraded(classic, context)?
        };
        let mut outcome = group.heartbeat(&request, records, context)?;
        let sessions = group.classic_sessions().into_iter();
        outcome.timers.extend(
            sessions
                .map(|(member, ms)| Timer::Set(ConsumerDeadline::Session(id.clone(), member), ms)),
        );
        // Members that wait for a rebalance have to join again, and then join the new group. The deadlines of the rebalance are kept: if
        // the disk is full, the group stays a classic one and needs them.
        self.with(&id, now, |classic, context| {
            classic.answer_all(Kafka::RebalanceInProgress, context);
        });
        Ok(self.take(outcome, now))
    }

    fn consumer_leave(
        &mut self,
        request: &ConsumerHeartbeatRequest,
        now: Now,
    ) -> Result<Decision<Result<ConsumerHeartbeatResponse, Refused>>, Refused> {
        let id = &request.group;
        let group = self.consumer_group(id)?;
        match group.leaving(request)? {
            Leave::ForAWhile(member) => {
                let outcome = group.leave_for_a_while(member);
                Ok(self.take(outcome, now))
            }
            Leave::ForGood(member) => {
                let gone = [member.id.clone()];
                let answer = left(&request.member, request.epoch);
                Ok(self.fence(id, &gone, member_log::LEAVES, Ok(answer), now))
            }
        }
    }

    fn consumer_group(&self, id: &str) -> Result<&ConsumerGroup, Refused> {
        match self.consumers.get(id) {
            Some(group) => Ok(group),
            None if self.groups.contains_key(id) || self.shares.contains_key(id) => {
                Err(not_a_consumer_group(id))
            }
            None => Err(Refused::new(
                Kafka::GroupIdNotFound,
                format!("Group {id} not found."),
            )),
        }
    }

    fn consumer_describe(&self, id: &str) -> Result<DescribedGroup, Refused> {
        let group = self.consumer_group(id)?;
        Ok(group.describe(&self.config().consumer, &self.images.now()))
    }

    fn take<R>(&mut self, outcome: Outcome<R>, now: Now) -> Decision<Result<R, Refused>> {
        wait(&mut self.deadlines, outcome.timers, now);
        Decided::write(outcome.records, Ok(outcome.reply))
    }

    /// Removes members. The group may become a classic one.
    fn fence<R>(
        &mut self,
        id: &str,
        gone: &[String],
        why: &str,
        reply: R,
        now: Now,
    ) -> Decision<R> {
        let image = self.images.now();
        let config = self.config_of(id, &image);
        let context = context(&image, &config, now);
        let Some(group) = self.consumers.get(id) else {
            return Decided::reply(reply);
        };
        let gone = gone.iter().filter_map(|id| group.members.get(id));
        let gone: Vec<&Member> = gone.collect();
        if gone.is_empty() {
            return Decided::reply(reply);
        }
        for member in &gone {
            member_log::removed(id, &member.id, why);
        }
        if group.downgrades_without(&gone, context, config.max_size) {
            let downgrade = group.downgrade(&gone, None, true, context);
            return self.go_classic(id, downgrade, reply, now);
        }
        let outcome = group.without(&gone, context);
        let is_last = gone.len() == group.size();
        wait(&mut self.deadlines, outcome.timers, now);
        if is_last && let Some(group) = self.consumers.get_mut(id) {
            group.empty_since = now.wall;
        }
        Decided::write(outcome.records, reply)
    }

    /// Converts a group to a classic one.
    fn go_classic<R>(&mut self, id: &str, downgrade: Downgrade, reply: R, now: Now) -> Decision<R> {
        if let Some(group) = self.consumers.remove(id) {
            let timers = group.members.keys().flat_map(|m| group.no_deadlines(m));
            wait(&mut self.deadlines, timers.collect(), now);
        }
        self.groups.insert(id.to_owned(), downgrade.group);
        let rebalances = downgrade.rebalances;
        let step = self.with(
            id,
            now,
            |group: &mut ClassicGroup, context: &mut ClassicContext<'_>| {
                group.loaded(context);
                if rebalances {
                    group.rebalance(context)
                } else {
                    Step::default()
                }
            },
        );
        let mut step = step.unwrap_or_default();
        step.records.splice(0..0, downgrade.records);
        decided(id, step, reply)
    }

    /// Returns whether requests of the classic protocol are for a group of the consumer protocol.
    pub(in crate::group) fn is_consumer_group(&self, id: &str) -> bool {
        self.consumers.contains_key(id)
    }

    /// Handles a JoinGroup request for a group of the consumer protocol.
    pub(in crate::group) fn join_consumers(
        &mut self,
        request: &JoinRequest,
        now: Now,
    ) -> Decision<tokio::sync::oneshot::Receiver<JoinGroupResponse>> {
        let image = self.images.now();
        let config = self.config_of(&request.group, &image);
        let context = context(&image, &config, now);
        let group = self.consumers.get(&request.group);
        let joined = match group {
            Some(group) => group.classic_join(request, context, config.max_size),
            None => Err(Kafka::UnknownMemberId.into()),
        };
        match joined {
            Err(refused) => Decided::reply(answered(refused_join(refused.code, ""))),
            Ok(joined) => {
                let reply = answered(joined.outcome.reply);
                if let Some(downgrade) = joined.downgrade {
                    return self.go_classic(&request.group, downgrade, reply, now);
                }
                wait(&mut self.deadlines, joined.outcome.timers, now);
                Decided::write(joined.outcome.records, reply)
            }
        }
    }

    /// Returns the records that remove an empty group, so that a classic group can have its id.
    pub(in crate::group) fn make_way(&mut self, id: &str) -> Vec<KeyValue> {
        let gone = self.consumers.remove(id);
        gone.map_or_default(|group| group.removal())
    }

    pub(in crate::group) fn sync_consumers(
        &mut self,
        request: &SyncRequest,
        now: Now,
    ) -> Result<SyncGroupResponse, Kafka> {
        let image = self.images.now();
        let config = self.config_of(&request.group, &image);
        let context = context(&image, &config, now);
        let group = self.consumers.get(&request.group);
        let group = group.ok_or(Kafka::UnknownMemberId)?;
        let outcome = group
            .classic_sync(request, context)
            .map_err(|refused| refused.code)?;
        wait(&mut self.deadlines, outcome.timers, now);
        Ok(outcome.reply)
    }

    pub(in crate::group) fn heartbeat_consumers(
        &mut self,
        id: &str,
        who: &Identity,
        generation: i32,
        now: Now,
    ) -> Result<(), Kafka> {
        let group = self.consumers.get(id).ok_or(Kafka::UnknownMemberId)?;
        let outcome = group.classic_heartbeat(who, generation);
        let outcome = outcome.map_err(|refused| refused.code)?;
        wait(&mut self.deadlines, outcome.timers, now);
        outcome.reply
    }

    pub(in crate::group) fn leave_consumers(
        &mut self,
        id: &str,
        leaving: &[Leaving],
        now: Now,
    ) -> Decision<Result<Vec<Result<(), Kafka>>, Kafka>> {
        let Some(group) = self.consumers.get(id) else {
            return Decided::reply(Err(Kafka::UnknownMemberId));
        };
        let (answers, gone) = group.classic_leaving(leaving);
        let gone: Vec<String> = gone.into_iter().map(|member| member.id.clone()).collect();
        self.fence(id, &gone, member_log::LEAVES, Ok(answers), now)
    }

    /// Deletes a group without members, and its committed offsets.
    pub(in crate::group) fn delete_consumers(&self, id: &str) -> Decision<Result<(), Kafka>> {
        match self.consumers.get(id) {
            None => Decided::reply(Err(Kafka::GroupIdNotFound)),
            Some(group) if !group.is_empty() => Decided::reply(Err(Kafka::NonEmptyGroup)),
            Some(group) => {
                let mut records = self.removals_of_all(id);
                records.extend(group.removal());
                Decided::write(records, Ok(()))
            }
        }
    }

    /// Handles a deadline.
    pub(in crate::group) fn on_consumer_deadline(
        &mut self,
        deadline: &ConsumerDeadline,
        now: Now,
    ) -> Decision<()> {
        let id = deadline.group();
        let Some(group) = self.consumers.get(id) else {
            return Decided::reply(());
        };
        if let ConsumerDeadline::Regexes(_) = deadline {
            let config = self.config();
            let image = self.images.now();
            let subscriber = self.regex_subscribers.get(id);
            if subscriber.is_none() && self.has_authorizer() {
                // A member of the classic protocol has set the deadline. The next heartbeat of another member sets it again.
                return Decided::reply(());
            }
            let is_visible =
                |topic: &str| subscriber.is_none_or(|subscriber| subscriber.sees_topic(topic));
            return Decided::write(group.resolve(context(&image, &config, now), is_visible), ());
        }
        let why = match deadline {
            ConsumerDeadline::Revoke(..) => member_log::NOT_REVOKED,
            ConsumerDeadline::Join(..) => member_log::NO_JOIN,
            ConsumerDeadline::Sync(..) => member_log::NO_SYNC,
            _ => member_log::SILENT,
        };
        match group.late(deadline).map(|member| member.id.clone()) {
            Some(late) => self.fence(id, &[late], why, (), now),
            None => Decided::reply(()),
        }
    }

    /// Applies a record.
    pub(in crate::group) fn replay_consumer(&mut self, said: DecodedRecord) {
        let DecodedRecord { group: id, content } = said;
        if !self.consumers.contains_key(&id) {
            if content.is_removal() {
                return;
            }
            // Until this record, the group had only offsets, or was a classic one.
            self.groups.remove(&id);
            self.consumers.insert(id.clone(), ConsumerGroup::new(&id));
        }
        let stays = self
            .consumers
            .get_mut(&id)
            .is_some_and(|group| group.replay(content));
        if !stays {
            self.consumers.remove(&id);
        }
    }

    /// Begins the sessions of all members, after the log was read.
    pub(in crate::group) fn consumers_loaded(&mut self, now: Now) {
        let image = self.images.now();
        for group in self.consumers.values_mut() {
            // The log does not say when the last member left.
            group.empty_since = now.wall;
        }
        for group in self.consumers.values() {
            let config = self.config_of(&group.id, &image);
            wait(
                &mut self.deadlines,
                group.loaded(context(&image, &config, now)),
                now,
            );
        }
    }
}

fn context<'a>(image: &'a Image, config: &'a GroupConfig, now: Now) -> ConsumerContext<'a> {
    ConsumerContext {
        image,
        config: &config.consumer,
        now,
    }
}

fn not_a_consumer_group(id: &str) -> Refused {
    let why = format!("Group {id} is not a consumer group.");
    Refused::new(Kafka::GroupIdNotFound, why)
}

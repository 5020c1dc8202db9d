//! Computes the partitions of a member of a share group.

use std::collections::BTreeSet;

use metadata::{Image, Topic};

use super::{Assignment, Member, ShareGroup};

/// The beginning of the member id of a gRPC stream. A stream takes records of all partitions, so it does not count when they are dealt out.
pub const STREAM_MEMBER_PREFIX: &str = "grpc-";

impl ShareGroup {
    /// Returns the partitions of a member that is subscribed to `topics`. The member may be new.
    pub(super) fn assign(
        &self,
        member: &str,
        topics: &BTreeSet<String>,
        image: &Image,
    ) -> Assignment {
        let topics = topics.iter().filter_map(|name| image.topics.get(name));
        topics
            .map(|topic| (topic.id, self.assign_topic(member, topic)))
            .collect()
    }

    /// Deals out the partitions in turn, until each has a member and each member has one.
    fn assign_topic(&self, member: &str, topic: &Topic) -> BTreeSet<i32> {
        if member.starts_with(STREAM_MEMBER_PREFIX) {
            return (0..).take(topic.partitions.len()).collect();
        }
        let others = self
            .members
            .iter()
            .filter(|(id, _)| !id.starts_with(STREAM_MEMBER_PREFIX))
            .filter(|(id, other)| *id != member && other.subscription.topics.contains(&topic.name));
        let members = others.clone().count() + 1;
        let rank = others
            .clone()
            .filter(|(id, _)| id.as_str() < member)
            .count();
        // Each topic begins at another member, so that the first ones do not get all remainders.
        let first = (rank + usize::from(topic.id.as_fields().1)) % members;
        let partitions = topic.partitions.len().max(1);
        let turns = (first..members.max(partitions)).step_by(members);
        let mut assigned: BTreeSet<i32> = turns
            .filter_map(|turn| (turn % partitions).try_into().ok())
            .collect();
        // A partition would otherwise wait for the heartbeat of its next member.
        let has = |other: &Member, index| {
            other
                .current
                .assigned
                .get(&topic.id)
                .is_some_and(|all| all.contains(index))
        };
        let before = self
            .members
            .get(member)
            .and_then(|member| member.current.assigned.get(&topic.id));
        for index in before.into_iter().flatten() {
            if !assigned.contains(index) && !others.clone().any(|(_, other)| has(other, index)) {
                assigned.insert(*index);
            }
        }
        assigned
    }
}

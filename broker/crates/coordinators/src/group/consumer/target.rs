//! Computes the partitions of all members when the group epoch has grown. Source: Apache Kafka,
//! `GroupMetadataManager.maybeUpdateTargetAssignment`, `TargetAssignmentBuilder`.

use std::collections::{BTreeMap, HashMap};

use settings::Assignor;

use super::{ConsumerContext, ConsumerGroup, Member, assign, member::Target, record};
use crate::KeyValue;

/// The target of a member, and its epoch.
pub(super) struct Targeted {
    pub(super) epoch: i32,
    pub(super) target: Target,
}

impl ConsumerGroup {
    /// Computes targets for a group epoch with a changed member. Returns the present target if it belongs to that epoch, or if the last
    /// assignment was just now.
    pub(super) fn targeted(
        &self,
        epoch: i32,
        changed: &Member,
        is_homogeneous: bool,
        context: ConsumerContext<'_>,
        records: &mut Vec<KeyValue>,
    ) -> Targeted {
        if self.assignment_epoch >= epoch || !self.may_assign(context) {
            return self.last_target(changed);
        }
        let group = self.seen_by_assignors(changed, is_homogeneous, context);
        let assignor = preferred_assignor(self.members_with(changed));
        let assignor = assignor.unwrap_or(context.config.assignors.first);
        let mut targets = assign::assign(assignor, &group);
        for id in group.members.keys() {
            let target = targets.entry(id.clone()).or_default();
            if self.targets.get(id) != Some(target) {
                records.push(record::target_of(&self.id, id, Some(target)));
            }
        }
        let made = (epoch, context.now.wall.0);
        records.push(record::target(&self.id, Some(made)));
        Targeted {
            epoch,
            target: targets.remove(&changed.id).unwrap_or_default(),
        }
    }

    /// Returns the present target. A static member that comes back has the target of its old id.
    pub(super) fn last_target(&self, member: &Member) -> Targeted {
        let id = match &member.instance {
            None => Some(&member.id),
            Some(instance) => self.instances.get(instance),
        };
        let target = id.and_then(|id| self.targets.get(id));
        Targeted {
            epoch: self.assignment_epoch,
            target: target.cloned().unwrap_or_default(),
        }
    }

    /// Returns whether enough time has passed since the last assignment (KIP-1263). If the clock was set back, the time is unknown,
    /// and this returns true.
    fn may_assign(&self, context: ConsumerContext<'_>) -> bool {
        let interval = context.config.assignment_interval_ms;
        let now = context.now.wall.0;
        self.assigned_at_ms == 0
            || interval == 0
            || now < self.assigned_at_ms
            || now >= self.assigned_at_ms.saturating_add(interval)
    }

    fn seen_by_assignors(
        &self,
        changed: &Member,
        is_homogeneous: bool,
        context: ConsumerContext<'_>,
    ) -> assign::Group {
        let mut partitions = HashMap::new();
        let members = self.members_with(changed).map(|member| {
            let topics = self.topic_ids(member, context.image);
            for topic in topics
                .iter()
                .filter_map(|id| context.image.topic_by_id(*id))
            {
                let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
                partitions.insert(topic.id, count);
            }
            let before = if member.id == changed.id {
                self.last_target_of(changed)
            } else {
                self.targets.get(&member.id)
            };
            let spec = assign::Spec {
                instance: member.instance.clone(),
                topics,
                before: before.cloned().unwrap_or_default(),
            };
            (member.id.clone(), spec)
        });
        let members = members.collect();
        assign::Group {
            members,
            is_homogeneous,
            partitions,
        }
    }

    /// Returns the target of the member, or of the static member that it replaces.
    fn last_target_of(&self, member: &Member) -> Option<&Target> {
        let of_instance = member.instance.as_ref();
        let replaced = of_instance.and_then(|instance| self.instances.get(instance));
        self.targets.get(replaced.unwrap_or(&member.id))
    }
}

/// Returns the assignor that most members prefer.
pub(super) fn preferred_assignor<'a>(
    members: impl Iterator<Item = &'a Member>,
) -> Option<Assignor> {
    let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
    for name in members.filter_map(|member| member.assignor.as_deref()) {
        *votes.entry(name).or_default() += 1;
    }
    // `max_by_key` returns the last of equal ones: that is `uniform`.
    let most = votes.into_iter().max_by_key(|(_, count)| *count);
    most.and_then(|(name, _)| Assignor::find(name))
}

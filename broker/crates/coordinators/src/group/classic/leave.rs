//! Handles LeaveGroup.

use kafka_compat::protocol::error::ResponseError as Kafka;

use super::{ClassicContext, ClassicGroup, Identity, State, Step, refused_join};
use crate::group::member_log;

/// A member that leaves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leaving {
    /// The member id, the instance id, or both.
    pub who: Identity,
}

impl ClassicGroup {
    /// Removes members, each with its own result. The others share their partitions.
    pub(in crate::group) fn leave(
        &mut self,
        leaving: &[Leaving],
        context: &mut ClassicContext<'_>,
    ) -> (Vec<Result<(), Kafka>>, Step) {
        let mut somebody_left = false;
        let answers = leaving.iter().map(|leaving| {
            let left = self.leave_one(&leaving.who, context);
            somebody_left |= left.is_ok();
            left
        });
        let answers = answers.collect();
        let step = if somebody_left && !self.is(State::Empty) {
            self.changed(context)
        } else {
            Step::default()
        };
        (answers, step)
    }

    fn leave_one(&mut self, who: &Identity, context: &mut ClassicContext<'_>) -> Result<(), Kafka> {
        let id = match (&who.instance, who.member.is_empty()) {
            // Administrators name the instance id without a member id.
            (Some(instance), true) => {
                let id = self.instances.get(instance).cloned();
                id.ok_or(Kafka::UnknownMemberId)?
            }
            (None, false) if self.pending_joins.contains(&who.member) => who.member.clone(),
            _ => {
                self.identify(who)?;
                who.member.clone()
            }
        };
        if let Some(member) = self.members.get_mut(&id) {
            member.answer_join(refused_join(Kafka::UnknownMemberId, ""));
        }
        self.remove(&id, member_log::LEAVES, context);
        Ok(())
    }
}

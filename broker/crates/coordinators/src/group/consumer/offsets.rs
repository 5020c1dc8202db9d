//! Decides which members of a consumer group may commit offsets, and which clients may read them.

use kafka_compat::protocol::error::ResponseError as Kafka;
use metadata::Image;

use super::{ConsumerGroup, Member};
use crate::group::{Commit, GroupShard, Groups, Identity};

impl Groups {
    /// Checks whether a client may read the committed offsets of a group.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`, `STALE_MEMBER_EPOCH` or `ILLEGAL_GENERATION`.
    pub fn may_fetch(&self, group: &str, member: Option<&str>, epoch: i32) -> Result<(), Kafka> {
        let shard = self.shard(group)?;
        let may = self
            .0
            .read(shard, |shard| match shard.consumers.get(group) {
                Some(group) => group.may_fetch(member, epoch),
                None => Ok(()),
            });
        may.map_err(|e| e.code())?
    }

    /// Returns what `read` returns, once the offsets that it can have seen are committed. Another coordinator could lack them before.
    pub async fn read_committed<R>(
        &self,
        group: &str,
        read: impl FnOnce() -> R,
    ) -> Result<R, Kafka> {
        let shard = self.shard(group)?;
        let result = self.0.read_committed(shard, read).await;
        result.map_err(|e| e.code())
    }
}

impl GroupShard {
    pub(in crate::group) fn consumers_may_commit(
        &self,
        id: &str,
        who: &Identity,
        epoch: i32,
        commits: &[Commit],
    ) -> Result<(), Kafka> {
        let group = self.consumers.get(id).ok_or(Kafka::GroupIdNotFound)?;
        group.may_commit(who, epoch, commits, &self.images.now())
    }

    /// Checks whether a client may commit offsets in a transaction. A client that names no member may do so, and the
    /// error for an old epoch is that of the classic protocol. Source: Apache Kafka,
    /// `OffsetMetadataManager.validateTransactionalOffsetCommit`.
    pub(in crate::group) fn consumers_may_commit_in_transaction(
        &self,
        id: &str,
        who: &Identity,
        generation: i32,
        commits: &[Commit],
    ) -> Result<(), Kafka> {
        if generation == -1 && who.member.is_empty() && who.instance.is_none() {
            return Ok(());
        }
        let allowed = self.consumers_may_commit(id, who, generation, commits);
        allowed.map_err(|code| match code {
            Kafka::StaleMemberEpoch => Kafka::IllegalGeneration,
            code => code,
        })
    }
}

impl ConsumerGroup {
    fn may_fetch(&self, member: Option<&str>, epoch: i32) -> Result<(), Kafka> {
        if member.is_none() && epoch < 0 {
            return Ok(());
        }
        let member = member.and_then(|id| self.members.get(id));
        let member = member.ok_or(Kafka::UnknownMemberId)?;
        if member.epoch == epoch {
            Ok(())
        } else {
            Err(outdated(member))
        }
    }

    /// Checks whether a client may commit these offsets. Source: Apache Kafka, `ConsumerGroup.validateOffsetCommit`.
    pub(in crate::group) fn may_commit(
        &self,
        who: &Identity,
        epoch: i32,
        commits: &[Commit],
        image: &Image,
    ) -> Result<(), Kafka> {
        if epoch < 0 && self.is_empty() {
            return Ok(());
        }
        let member = self.members.get(&who.member);
        let member = member.ok_or(Kafka::UnknownMemberId)?;
        if epoch > member.epoch {
            return Err(outdated(member));
        }
        // With an older epoch, a member may commit the partitions that it had in that epoch.
        let is_its_own = |commit: &Commit| {
            let topic = image.topics.get(&commit.topic);
            let since = topic.and_then(|topic| member.has_since(topic.id, commit.partition));
            since.is_some_and(|since| epoch >= since)
        };
        if epoch == member.epoch || commits.iter().all(is_its_own) {
            Ok(())
        } else {
            Err(outdated(member))
        }
    }
}

fn outdated(member: &Member) -> Kafka {
    if member.is_classic() {
        Kafka::IllegalGeneration
    } else {
        Kafka::StaleMemberEpoch
    }
}

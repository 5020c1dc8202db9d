//! The deadlines of consumer groups: a shard acts when one is over.

/// A deadline of a shard of groups, or of a group with the classic protocol. The first name is the group id, the second the member id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Deadline {
    /// Members must have joined the group for its next generation.
    Join(String),
    /// Members must have fetched their assignments of the new generation.
    Sync(String),
    /// Members that got a member id must have joined the group with it.
    PendingJoins(String),
    /// The member must have sent a heartbeat.
    Session(String, String),
    /// A deadline of a group with the consumer protocol.
    Consumer(ConsumerDeadline),
    /// The member of a share group must have sent a heartbeat.
    ShareSession(String, String),
}

/// A deadline of a group with the consumer protocol (KIP-848). The first name is the group id, the second the member id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum ConsumerDeadline {
    /// The member must have sent a heartbeat.
    Session(String, String),
    /// The member must have given up the partitions that were taken from it.
    Revoke(String, String),
    /// The member, which uses the classic protocol, must have joined again.
    Join(String, String),
    /// The member, which uses the classic protocol, must have fetched its assignment.
    Sync(String, String),
    /// The group matches its regular expressions with the names of the topics.
    Regexes(String),
}

impl ConsumerDeadline {
    /// Returns the id of the group.
    pub(super) fn group(&self) -> &str {
        match self {
            Self::Session(group, _)
            | Self::Revoke(group, _)
            | Self::Join(group, _)
            | Self::Sync(group, _)
            | Self::Regexes(group) => group,
        }
    }
}

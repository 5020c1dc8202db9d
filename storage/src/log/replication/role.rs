//! The role of a replica.

/// The role of a log in replication, which decides where its appends come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// This node appends new units.
    Leader,
    /// Only units of the leader are appended.
    Follower,
}

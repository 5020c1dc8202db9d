//! The role of a replica.

/// Who appends to a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// This node appends new units.
    Leader,
    /// Only units of the leader are appended.
    Follower,
}

//! Defines the names of the topics in which the broker keeps its own state.

/// The topic that has consumer groups and their committed offsets.
pub const CONSUMER_OFFSETS: &str = "__consumer_offsets";

/// The topic that has the state of transactions.
pub const TRANSACTION_STATE: &str = "__transaction_state";

/// The topic that has the progress of share groups. Users of level 1 could give this name to a topic, so a command of its own creates it.
pub const SHARE_GROUP_STATE: &str = "__share_group_state";

/// Returns whether the broker keeps its own state in a topic of this name.
pub fn is_internal(topic: &str) -> bool {
    [CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE].contains(&topic)
}

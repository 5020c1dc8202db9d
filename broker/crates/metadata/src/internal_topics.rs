//! Defines the names of the topics in which the broker keeps its own state.

use crate::level::Level;

/// The topic that has consumer groups and their committed offsets.
pub const CONSUMER_OFFSETS: &str = "__consumer_offsets";

/// The topic that has the state of transactions.
pub const TRANSACTION_STATE: &str = "__transaction_state";

/// A topic in which the broker keeps its own state.
#[derive(Clone, Copy, Debug)]
pub(super) enum InternalTopic {
    ConsumerOffsets,
    TransactionState,
}

impl InternalTopic {
    pub(super) fn named(name: &str) -> Option<Self> {
        match name {
            CONSUMER_OFFSETS => Some(Self::ConsumerOffsets),
            TRANSACTION_STATE => Some(Self::TransactionState),
            _ => None,
        }
    }

    /// Returns the level from which on all nodes know that the topic is internal.
    pub(super) fn level(self) -> Level {
        match self {
            Self::ConsumerOffsets | Self::TransactionState => Level::FIRST,
        }
    }
}

/// Returns whether the broker keeps its own state in this topic, so that clients cannot write to it.
pub fn is_internal(topic: &str) -> bool {
    InternalTopic::named(topic).is_some()
}

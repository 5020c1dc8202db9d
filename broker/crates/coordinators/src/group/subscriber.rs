//! The permissions of a client that subscribes with a regular expression.

use std::fmt::Debug;

/// A client that subscribes with a regular expression. Its group gets only topics that the client may describe.
pub trait Subscriber: Debug + Send + Sync {
    /// Returns whether the client may describe a topic.
    fn sees_topic(&self, name: &str) -> bool;

    /// Returns a copy that does not keep the client's request in memory.
    fn to_boxed(&self) -> Box<dyn Subscriber>;
}

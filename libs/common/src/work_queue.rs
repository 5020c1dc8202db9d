//! The rules of work queues that both the node and `chronosctl` need.

/// The entry of a request for a group's settings that asks for the defaults of a work queue. A new group gets them for the settings that the
/// request does not name. The entry itself is not stored.
pub const QUEUE_DEFAULTS: &str = "chronos.share.queue.defaults";

/// The growing waits between the tries of a record.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Waits {
    /// The first wait.
    pub first_ms: f64,
    /// The longest wait, unless the first one is longer.
    pub max_ms: f64,
    /// The factor by which each wait is longer than the one before.
    pub multiplier: f64,
}

impl Waits {
    /// Returns the longest wait.
    pub fn longest_ms(self) -> f64 {
        self.max_ms.max(self.first_ms)
    }

    /// Returns the wait after so many failed tries, if there were no longest one.
    pub fn uncapped_ms(self, failures: i32) -> f64 {
        self.first_ms * self.multiplier.powi(failures - 1)
    }

    /// Returns the wait after so many failed tries.
    pub fn after_ms(self, failures: i32) -> f64 {
        self.uncapped_ms(failures).min(self.longest_ms())
    }
}

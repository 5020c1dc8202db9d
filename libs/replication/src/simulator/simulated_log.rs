//! What the simulator needs of a log besides what replication does.

use super::log::Log;
use super::random::Random;
use crate::Offset;

/// A log that the simulator can crash.
pub trait SimulatedLog: Log {
    /// Returns an empty log. `acks_after_sync` is `flush.policy=ack`.
    fn create(acks_after_sync: bool) -> Self;
    /// Opens the log after the process has ended. `recorded_high_watermark` is that of the last checkpoint.
    fn open(&mut self, recorded_high_watermark: Offset);
    /// Loses some of what was not synced.
    fn lose_power(&mut self, random: &mut Random);
    /// Loses the units from `to` on, though they were synced. Does nothing if the log cannot do that.
    fn lose_tail(&mut self, _to: Offset) {}
    /// Returns the end of what the log may report as synced.
    fn promised_end(&self) -> Offset;
    /// Copies the log with its disk.
    #[must_use]
    fn copy(&self) -> Self;
    /// Makes the process stop soon within an operation of the log. Returns false if the log cannot do that.
    fn stop_later(&mut self, _random: &mut Random) -> bool {
        false
    }
    /// Takes [`Self::stop_later`] back.
    fn cancel_stop(&mut self) {}
    /// Returns whether the process has stopped there.
    fn has_stopped(&self) -> bool {
        false
    }
    /// Returns the first error that the log must not have.
    fn failure(&self) -> Option<String> {
        None
    }
}

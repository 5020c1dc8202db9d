//! Keeps the timers of held records, sorted by due time.
//!
//! A [`TimerStore`] has the timers of one partition. A timer has a key and a place in the log, but no record. All
//! timers are derived from the log of the partition: if the store is lost, a scan of the log builds it again. The [`TimingWheel`] is the tier in
//! memory: it has the next timer of each store, and the timeouts of groups and transactions.
//!
//! *Invariant*: nothing in this crate awaits, opens a socket, or reads the time other than from a [`Clock`].

pub mod clock;
pub mod store;
pub mod timer_key;
pub mod wheel;

pub use clock::{Agreement, Clock, ManualClock, ShiftedClock, SystemClock, TimeBounds};
pub use store::{
    Checkpoint, HoldPlace, Marks, RunPlaces, RunReader, Snapshot, StoreError, StoreOptions,
    TimerEntry, TimerStore,
};
pub use timer_key::{BOOKKEEPING, ENDED, REDIRECTS, TimerKey};
pub use wheel::TimingWheel;

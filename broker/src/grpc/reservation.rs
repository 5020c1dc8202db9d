//! Defines the memory that a part of a call has reserved.

use kafka_compat::memory::Reserved;
use tokio::sync::OwnedSemaphorePermit;

/// Counts memory until it is dropped.
#[derive(Debug)]
pub(super) enum Reservation {
    OfConnection { _permit: OwnedSemaphorePermit },
    OfUser { _reserved: Reserved },
}

//! Limits the memory that the requests and responses of a port take. One client gets half of it at most, so that it cannot stop the others.

use common::MemoryBudget;

/// The least memory for decoded requests, and for responses.
pub const DERIVED_BYTES_MIN: usize = 32 << 20;

/// The memory of a port or of a client, by its use. A request takes these in their order, so that requests never wait for each other in a circle.
#[derive(Clone, Debug)]
pub(crate) struct Budgets {
    /// Bytes that were received.
    pub(crate) received: MemoryBudget,
    /// The elements of Kafka requests, from their decoding until the response is encoded.
    pub(crate) decoded: MemoryBudget,
    /// Kafka responses that are not sent yet.
    pub(crate) responses: MemoryBudget,
}

impl Budgets {
    /// Returns the memory of a port.
    pub(crate) fn new(received_bytes: usize) -> Self {
        let half = || MemoryBudget::new((received_bytes / 2).max(DERIVED_BYTES_MIN));
        Self {
            received: MemoryBudget::new(received_bytes),
            decoded: half(),
            responses: half(),
        }
    }

    /// Returns the memory of a new client of the port.
    pub(crate) fn of_client(&self) -> Self {
        let half = |of_port: &MemoryBudget| of_port.part(of_port.max().div_ceil(2));
        Self {
            received: half(&self.received),
            decoded: half(&self.decoded),
            responses: half(&self.responses),
        }
    }
}

//! The limits of a Kafka port.

use std::time::Duration;

/// The current limits of connections.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The setting `socket.request.max.bytes`.
    pub request_bytes_max: usize,
    /// The setting `max.connections`.
    pub connections_max: usize,
    /// The setting `connections.max.idle.ms`.
    pub idle: Duration,
}

//! Logs errors of clients. The node limits the lines of each statement, so a client cannot fill the disk with its errors.

use std::net::SocketAddr;

use security::{Listener, tls::HandshakeError};
use tracing::warn;

/// Logs that a connection is closed because of its client.
pub fn closed(listener: &str, peer: SocketAddr, why: &str) {
    warn!(listener, %peer, why, "connection closed");
}

/// Logs why a new connection has no TLS. Port scanners and health checks, which send nothing, are not logged.
pub fn handshake_failed(listener: &Listener, peer: SocketAddr, error: &HandshakeError) {
    let why = match error {
        HandshakeError::Closed(_) => return,
        HandshakeError::NotTls => format!(
            "this looks like plain text on a TLS port: set security.protocol={} in the client",
            listener.protocol()
        ),
        HandshakeError::Refused(why) => why.clone(),
    };
    closed(&listener.name, peer, &why);
}

/// Logs that records of a producer are refused. Many clients do not show the reason to their users.
pub fn refused(topic: &str, partition: i32, why: &str) {
    warn!(topic, partition, why, "records refused");
}

//! Logs errors of clients, at most ten lines per second. Further lines are only counted, so that a client
//! cannot fill the disk with its errors.

use std::{net::SocketAddr, time::Duration};

use parking_lot::Mutex;
use security::{Listener, tls::HandshakeError};
use tokio::time::Instant;
use tracing::warn;

const LINES_MAX: u32 = 10;
const WINDOW: Duration = Duration::from_secs(1);

/// Limits the number of log lines.
#[derive(Debug, Default)]
pub struct ErrorLog(Mutex<Window>);

#[derive(Debug, Default)]
struct Window {
    since: Option<Instant>,
    lines: u32,
    left_out: u64,
}

impl ErrorLog {
    /// Logs that a connection is closed because of its client.
    pub fn closed(&self, listener: &str, peer: SocketAddr, why: &str) {
        if let Some(left_out) = self.0.lock().next(Instant::now()) {
            warn!(listener, %peer, why, left_out, "connection closed");
        }
    }

    /// Logs why a new connection has no TLS. Port scanners and health checks, which send nothing, are not logged.
    pub fn handshake_failed(&self, listener: &Listener, peer: SocketAddr, error: &HandshakeError) {
        let why = match error {
            HandshakeError::Closed(_) => return,
            HandshakeError::NotTls => format!(
                "this looks like plain text on a TLS port: set security.protocol={} in the client",
                listener.protocol()
            ),
            HandshakeError::Refused(why) => why.clone(),
        };
        self.closed(&listener.name, peer, &why);
    }

    /// Logs that records of a producer are refused. Many clients do not show the reason to their users.
    pub fn refused(&self, topic: &str, partition: i32, why: &str) {
        if let Some(left_out) = self.0.lock().next(Instant::now()) {
            warn!(topic, partition, why, left_out, "records refused");
        }
    }
}

impl Window {
    /// Returns whether a line may be logged now: `Some` has the number of lines that were suppressed before it.
    fn next(&mut self, now: Instant) -> Option<u64> {
        if self
            .since
            .is_none_or(|since| now.duration_since(since) >= WINDOW)
        {
            self.since = Some(now);
            self.lines = 0;
        }
        if self.lines == LINES_MAX {
            self.left_out += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suppressed_lines_are_counted() {
        let start = Instant::now();
        let mut window = Window::default();
        let logged = (0..100).filter(|_| window.next(start).is_some()).count();
        assert_eq!(logged, 10);
        assert_eq!(window.next(start + WINDOW), Some(90));
        assert_eq!(window.next(start + WINDOW), Some(0));
    }
}

//! Closes idle connections after `connections.max.idle.ms`.
//!
//! The reader of a connection closes it if no bytes went in either direction for that long. The writer closes it if the
//! client reads no responses for that long. A slow client that continues to read is not idle.

use std::{
    io,
    pin::{Pin, pin},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    task::Poll,
    time::Duration,
};

use futures::poll;
use tokio::{
    io::Interest,
    net::TcpStream,
    time::{Instant, Sleep, timeout},
};

/// The idle time of one connection, shared by its reader and its writer.
#[derive(Debug)]
pub(crate) struct Idle {
    max: Duration,
    opened: Instant,
    /// When the client last read something, in milliseconds after `opened`.
    last_read_ms: AtomicU64,
}

impl Idle {
    pub(crate) fn new(max: Duration) -> Self {
        Self {
            max,
            opened: Instant::now(),
            last_read_ms: AtomicU64::new(0),
        }
    }

    /// Notes that the client has read bytes.
    pub(crate) fn note_read(&self, now: Instant) {
        let ms = now.duration_since(self.opened).as_millis();
        self.last_read_ms
            .store(u64::try_from(ms).unwrap_or(u64::MAX), Relaxed);
    }

    /// Waits for a write. Fails if it takes longer than the allowed idle time.
    pub(crate) async fn limit_write<T>(
        &self,
        write: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let mut written = pin!(write);
        // The socket mostly accepts bytes at once. Then no timer is created and the clock is not read.
        if let Poll::Ready(written) = poll!(written.as_mut()) {
            return written;
        }
        let written = timeout(self.max, written).await.map_err(|_elapsed| {
            io::Error::new(io::ErrorKind::TimedOut, "the client takes no answers")
        })?;
        self.note_read(Instant::now());
        written
    }

    /// Returns when no bytes have gone in either direction for too long. The caller must have received bytes just
    /// before the first poll. `timer` may be in any state: it is set again only when it fires, not for each request.
    pub(crate) async fn wait_until_idle(&self, mut timer: Pin<&mut Sleep>) {
        let received = Instant::now();
        loop {
            timer.as_mut().await;
            let last_read = Duration::from_millis(self.last_read_ms.load(Relaxed));
            let end = received.max(self.opened + last_read) + self.max;
            if end <= Instant::now() {
                return;
            }
            timer.as_mut().reset(end);
        }
    }
}

/// The client's end of a connection, as the writer sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client<'a> {
    pub(crate) socket: &'a TcpStream,
    pub(crate) idle: &'a Idle,
}

impl Client<'_> {
    /// Waits until the socket accepts bytes, and calls `write` once. Fails if the client reads nothing for the allowed
    /// idle time.
    pub(crate) async fn write<T>(self, write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let write = self.socket.async_io(Interest::WRITABLE, write);
        self.idle.limit_write(write).await
    }
}

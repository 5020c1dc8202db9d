//! Lets the kernel collect most of a large request of a TLS connection before it wakes the reader (`SO_RCVLOWAT`).
//!
//! librdkafka encrypts and sends each record of a batch on its own. A wake-up for each of them costs more than all other work on the batch.

use std::os::fd::{AsRawFd, RawFd};

use tokio::net::TcpStream;

/// The most bytes of a request in one TLS record. Part of a record may have been read from the socket, though it is not decrypted yet.
const TLS_RECORD_BYTES_MAX: usize = 16 << 10;
/// One read takes no more.
const BYTES_MAX: usize = 64 << 10;

/// The number of bytes from which on a socket counts as readable. It must not be used after the socket is closed.
#[derive(Debug)]
pub(crate) struct LowWatermark {
    socket: RawFd,
    bytes: usize,
}

impl LowWatermark {
    /// Returns the watermark of a new socket.
    pub(crate) fn of(socket: &TcpStream) -> Self {
        Self {
            socket: socket.as_raw_fd(),
            bytes: 1,
        }
    }

    /// Sets the watermark before the reader waits. `missing` bytes of the request are not decrypted yet; 0 between requests.
    pub(crate) fn expect(&mut self, missing: usize) -> std::io::Result<()> {
        let bytes = missing
            .saturating_sub(TLS_RECORD_BYTES_MAX)
            .clamp(1, BYTES_MAX);
        if std::mem::replace(&mut self.bytes, bytes) == bytes {
            return Ok(());
        }
        let value = libc::c_int::try_from(bytes).map_err(std::io::Error::other)?;
        let len = size_of_val(&value)
            .try_into()
            .map_err(std::io::Error::other)?;
        #[expect(unsafe_code, reason = "rustix and socket2 do not have this option")]
        // SAFETY: the call reads `len` bytes at the pointer, which is the size of `value`.
        let result = unsafe {
            libc::setsockopt(
                self.socket,
                libc::SOL_SOCKET,
                libc::SO_RCVLOWAT,
                (&raw const value).cast(),
                len,
            )
        };
        match result {
            0 => Ok(()),
            _ => Err(std::io::Error::last_os_error()),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::{io::AsyncWriteExt, net::TcpListener, task::yield_now};

    use super::*;

    #[tokio::test]
    async fn a_reader_wakes_for_most_of_a_request_and_then_for_each_byte() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        let mut watermark = LowWatermark::of(&socket);
        watermark.expect(TLS_RECORD_BYTES_MAX + 100).unwrap();
        client.write_all(&[0; 99]).await.unwrap();
        yield_now().await;
        assert!(socket.readable().now_or_never().is_none());
        client.write_all(&[0]).await.unwrap();
        socket.readable().await.unwrap();
        assert_eq!(socket.try_read(&mut [0; 200]).unwrap(), 100);
        socket.try_read(&mut [0]).unwrap_err();
        client.write_all(&[0]).await.unwrap();
        watermark.expect(1).unwrap();
        socket.readable().await.unwrap();
    }
}

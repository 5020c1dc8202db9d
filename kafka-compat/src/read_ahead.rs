//! Reads the later requests of a connection while a Produce waits, to notice that the client has left. The end of a connection lies behind all
//! bytes that the client has sent.

use std::{pin::Pin, task::Poll, time::Duration};

use bytes::BytesMut;
use common::{MemoryBudget, Reservation};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

/// A shorter wait reads nothing.
const BEGINS_AFTER: Duration = Duration::from_millis(20);
/// A buffer of this size is not counted, like that of any busy connection.
const UNCOUNTED_BYTES: usize = 64 << 10;
/// The largest buffer. The five requests that an idempotent producer has in flight fit.
const BYTES_MAX: usize = 8 << 20;

/// The parts of a connection that reading ahead needs.
pub(crate) struct ReadAhead<'a, R> {
    pub(crate) reader: &'a mut R,
    pub(crate) buffer: &'a mut BytesMut,
    /// The memory of the client's user.
    pub(crate) memory: Option<&'a MemoryBudget>,
    /// Counts the buffer until its requests are handled.
    pub(crate) reserved: &'a mut Reservation,
}

impl<R: AsyncRead + Unpin> ReadAhead<'_, R> {
    /// Waits for the handling of a request. Cancels `hung_up` if the client leaves meanwhile, or sends so much that its leaving could not be noticed.
    pub(crate) async fn while_handling<T>(
        self,
        mut handling: Pin<&mut impl Future<Output = T>>,
        hung_up: &CancellationToken,
    ) -> T {
        // Most requests are handled at once, and need no timer.
        if let Poll::Ready(done) = futures::poll!(handling.as_mut()) {
            return done;
        }
        tokio::select! {
            biased;
            () = Box::pin(self.read_to_end()) => hung_up.cancel(),
            done = handling.as_mut() => return done,
        }
        handling.await
    }

    /// Returns when the connection has ended, or the buffer cannot grow.
    async fn read_to_end(mut self) {
        sleep(BEGINS_AFTER).await;
        while self.buffer.len() < self.buffer.capacity() || self.grow() {
            if !matches!(self.reader.read_buf(self.buffer).await, Ok(1..)) {
                return;
            }
        }
    }

    /// Doubles the buffer. It takes no memory if less than half of the user's is free, so that a wait delays no other connection.
    fn grow(&mut self) -> bool {
        let bytes = (2 * self.buffer.len()).clamp(UNCOUNTED_BYTES, BYTES_MAX);
        let has_memory = bytes == UNCOUNTED_BYTES
            || self.memory.is_some_and(|memory| {
                let is_half_free = memory.try_reserve(memory.max() / 2).is_some();
                is_half_free && memory.try_resize(self.reserved, bytes)
            });
        if !has_memory || bytes <= self.buffer.len() {
            return false;
        }
        let mut larger = BytesMut::with_capacity(bytes);
        larger.extend_from_slice(self.buffer);
        *self.buffer = larger;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    /// Lets a request wait for a second, while its client sends so many bytes. Returns whether it has hung up, and the bytes that were read.
    async fn after_wait(sent: usize, closes: bool, memory: usize) -> (bool, usize) {
        let (mut client, mut reader) = duplex(4_096);
        let client = tokio::spawn(async move {
            client.write_all(&vec![0; sent]).await.unwrap();
            (!closes).then_some(client)
        });
        let (mut buffer, hung_up) = (BytesMut::new(), CancellationToken::new());
        let ahead = ReadAhead {
            reader: &mut reader,
            buffer: &mut buffer,
            memory: Some(&MemoryBudget::new(memory)),
            reserved: &mut Reservation::default(),
        };
        (ahead.while_handling(pin!(sleep(Duration::from_secs(1))), &hung_up)).await;
        client.abort();
        (hung_up.is_cancelled(), buffer.len())
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_client_whose_connection_is_known_to_be_open_has_not_hung_up() {
        const ENOUGH: usize = 4 * BYTES_MAX;
        for sent in [0, 100, 5 << 20] {
            assert_eq!(after_wait(sent, false, ENOUGH).await, (false, sent));
            assert_eq!(after_wait(sent, true, ENOUGH).await, (true, sent));
        }
        assert_eq!(
            after_wait(2 * BYTES_MAX, false, ENOUGH).await,
            (true, BYTES_MAX)
        );
        assert_eq!(after_wait(5 << 20, false, 1 << 20).await, (true, 1 << 20));
    }
}

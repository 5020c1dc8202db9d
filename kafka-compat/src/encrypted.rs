//! Sends responses over TLS. Parts of files cannot be sent by the kernel, so they are read into a buffer that is used again and again.

use std::io;

use security::tls::TlsStream;
use storage::log::Chunk;
use tokio::io::{AsyncWriteExt, WriteHalf};

use crate::{cold_read, idle::Idle};

/// The most bytes that are encrypted at once. They stay in the processor's cache.
const BUFFER_BYTES: usize = 128 << 10;

/// The half of a TLS connection that writes.
#[derive(Debug)]
pub(crate) struct EncryptedWriter {
    stream: WriteHalf<TlsStream>,
    buffer: Vec<u8>,
}

impl EncryptedWriter {
    pub(crate) fn new(stream: WriteHalf<TlsStream>) -> Self {
        Self {
            stream,
            buffer: Vec::new(),
        }
    }

    /// Returns whether the buffer takes much memory.
    pub(crate) fn has_large_buffer(&self) -> bool {
        self.buffer.capacity() > BUFFER_BYTES / 16
    }

    pub(crate) fn free_buffer(&mut self) {
        self.buffer = Vec::new();
    }

    /// Sends chunks. Returns the number of bytes before they were encrypted.
    pub(crate) async fn send(
        &mut self,
        chunks: impl Iterator<Item = Chunk>,
        idle: &Idle,
    ) -> io::Result<usize> {
        let mut sent = 0;
        for chunk in chunks {
            let mut done = 0;
            while done < chunk.len() {
                let len = (chunk.len() - done).min(BUFFER_BYTES - self.buffer.len());
                match chunk.slice(done..done + len) {
                    Chunk::Bytes(bytes) => self.buffer.extend_from_slice(&bytes),
                    Chunk::File(slice) => {
                        cold_read::read(&*slice.file, slice.position, len, || {
                            slice.file.read_more(&mut self.buffer, len, slice.position)
                        })?;
                    }
                }
                done += len;
                if self.buffer.len() >= BUFFER_BYTES {
                    self.write_buffer(idle).await?;
                }
            }
            sent += done;
        }
        self.write_buffer(idle).await?;
        idle.limit_write(self.stream.flush()).await?;
        Ok(sent)
    }

    async fn write_buffer(&mut self, idle: &Idle) -> io::Result<()> {
        idle.limit_write(self.stream.write_all(&self.buffer))
            .await?;
        self.buffer.clear();
        Ok(())
    }

    /// Tells the client that the connection ends. Without this, clients report a broken connection.
    pub(crate) async fn close(&mut self, idle: &Idle) {
        // The client may be gone.
        let _ = idle.limit_write(self.stream.shutdown()).await;
    }
}

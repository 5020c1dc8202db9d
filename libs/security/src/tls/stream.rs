//! A connection with or without TLS. Code that has a faster way for plain sockets, such as `sendfile`, matches on the variant.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
};

use rustls::pki_types::CertificateDer;
use tokio::{
    io::{AsyncRead, AsyncWrite, BufReader, ReadBuf},
    net::{
        TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
};

/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 0x16;
/// rustls asks for 4 KiB at a time. With this buffer, one system call reads several records.
const READ_BUFFER_BYTES: usize = 64 << 10;
/// The label for channel binding (RFC 9266).
const CHANNEL_BINDING: &[u8] = b"EXPORTER-Channel-Binding";

/// A connection with TLS.
pub type TlsStream = Box<tokio_rustls::TlsStream<BufReader<TcpStream>>>;
/// A connection.
pub type Stream = MaybeTls<TcpStream, TlsStream>;
/// The half of a connection that reads.
pub type ReadHalf = MaybeTls<OwnedReadHalf, tokio::io::ReadHalf<TlsStream>>;
/// The half of a connection that writes. With TLS, written bytes may wait until it is flushed.
pub type WriteHalf = MaybeTls<OwnedWriteHalf, tokio::io::WriteHalf<TlsStream>>;

/// A connection, or a half of it.
#[derive(Debug)]
pub enum MaybeTls<P, T> {
    /// Without TLS.
    Plain(P),
    /// With TLS.
    Tls(T),
}

pub(super) fn buffered(socket: TcpStream) -> BufReader<TcpStream> {
    BufReader::with_capacity(READ_BUFFER_BYTES, socket)
}

/// Waits for the first byte of a connection, and returns whether it begins a TLS handshake. The byte stays unread.
pub async fn begins_with_tls(socket: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    match socket.peek(&mut first).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(first == [HANDSHAKE]),
    }
}

impl Stream {
    /// Splits the connection, so that two tasks can read and write.
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        match self {
            Self::Plain(socket) => {
                let (reader, writer) = socket.into_split();
                (MaybeTls::Plain(reader), MaybeTls::Plain(writer))
            }
            Self::Tls(stream) => {
                let (reader, writer) = tokio::io::split(stream);
                (MaybeTls::Tls(reader), MaybeTls::Tls(writer))
            }
        }
    }

    /// Joins the halves of a connection. Returns `None` if they belong to different ones.
    pub fn reunite(reader: ReadHalf, writer: WriteHalf) -> Option<Self> {
        match (reader, writer) {
            (MaybeTls::Plain(reader), MaybeTls::Plain(writer)) => {
                reader.reunite(writer).ok().map(Self::Plain)
            }
            (MaybeTls::Tls(reader), MaybeTls::Tls(writer)) if reader.is_pair_of(&writer) => {
                Some(Self::Tls(reader.unsplit(writer)))
            }
            _ => None,
        }
    }

    /// Returns a secret that only the two ends of this TLS connection have; `None` without TLS.
    pub fn channel_binding(&self) -> Option<[u8; 32]> {
        let Self::Tls(stream) = self else { return None };
        match &**stream {
            tokio_rustls::TlsStream::Client(stream) => {
                stream
                    .get_ref()
                    .1
                    .export_keying_material([0; 32], CHANNEL_BINDING, None)
            }
            tokio_rustls::TlsStream::Server(stream) => {
                stream
                    .get_ref()
                    .1
                    .export_keying_material([0; 32], CHANNEL_BINDING, None)
            }
        }
        .ok()
    }

    pub(crate) fn peer_certificate(&self) -> Option<&CertificateDer<'static>> {
        let Self::Tls(stream) = self else { return None };
        stream.get_ref().1.peer_certificates()?.first()
    }
}

/// Calls a method of the variant.
macro_rules! delegate {
    ($this:ident.$method:ident($($argument:expr),*)) => {
        match $this.get_mut() {
            MaybeTls::Plain(inner) => Pin::new(inner).$method($($argument),*),
            MaybeTls::Tls(inner) => Pin::new(inner).$method($($argument),*),
        }
    };
}

impl<P: AsyncRead + Unpin, T: AsyncRead + Unpin> AsyncRead for MaybeTls<P, T> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        delegate!(self.poll_read(context, buffer))
    }
}

impl<P: AsyncWrite + Unpin, T: AsyncWrite + Unpin> AsyncWrite for MaybeTls<P, T> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_shutdown(context))
    }
}

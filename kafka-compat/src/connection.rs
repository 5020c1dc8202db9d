//! Serves one connection. A reader handles requests in order, and a writer sends the responses in that order.
//!
//! Requests of a connection take effect in order, as in Kafka. If all earlier requests are handled, the reader handles
//! a request at once. If not, it leaves the request to the writer, which handles it after the earlier ones. Produce is
//! an exception: it does not wait for earlier Produce and Fetch requests, and the reader appends its records before it
//! reads the next request.
//!
//! A connection begins with the TLS handshake and the login ([`crate::login`]), if its listener has them.
//!
//! The queue between reader and writer is limited in requests and in bytes ([`crate::response_queue`]). If a client
//! does not read its responses, its requests are not read either. The announced length of a large frame is allocated only
//! when its user has that memory.

use std::{
    io,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use bytes::BytesMut;
use common::Reservation;
use futures::FutureExt;
use kafka_protocol::messages::ApiKey;
use security::{
    Session,
    sasl::LoginError,
    tls::{self, HandshakeError, ReadHalf, Stream},
};
use tokio::{
    io::AsyncReadExt,
    net::TcpStream,
    time::{Instant, Sleep, error::Elapsed, sleep, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::{
    dispatch::{NO_MEMORY, dispatch},
    error_log,
    frame::{self, FrameError},
    header,
    idle::Idle,
    login::{ConnectionLogin, Route},
    read_ahead::ReadAhead,
    response_queue::{ResponseQueue, WriterEnded},
    response_writer::write_responses,
    server::Shared,
    service::{LoginEvent, Service},
    slots::Slot,
};

/// The buffer has space for at least this many bytes before each read. An idle connection keeps no more.
const READ_BYTES_MIN: usize = 4 * 1024;
/// The most bytes that one read of a busy connection takes.
pub const READ_BYTES_MAX: usize = 64 * 1024;
/// Without memory of its user, the buffer grows by at most this much at a time for the rest of a large frame.
const FRAME_STEP: usize = 1 << 20;
/// After its last request, a connection has this long to send the remaining responses.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest pause within a large request. Other requests wait for its memory, and its link may be dead.
pub const FRAME_PAUSE_MAX: Duration = Duration::from_secs(10);
/// The frames of these requests count only until the service has them. Produce frees its frame before it waits for the
/// disk. The members of a group wait for each other, so none may wait for the memory of another.
const FREED_EARLY: [ApiKey; 3] = [ApiKey::Produce, ApiKey::JoinGroup, ApiKey::SyncGroup];
/// The frames of other requests count this many times: their names are copied, and repeated in the response.
const COPIES: usize = 4;
/// The reason for closing a connection without traffic.
const IDLE: &str = "idle for too long";
/// The reason for closing a connection whose writer has ended.
const CLOSED: &str = "the client reads no more";

pub(crate) async fn run<S: Service>(
    stream: TcpStream,
    (peer, slot): (SocketAddr, &Arc<Slot>),
    service: Arc<S>,
    shared: &Shared,
    shutdown: CancellationToken,
) {
    if stream.set_nodelay(true).is_err() {
        return;
    }
    let accepted = tokio::select! {
    biased;
    () = shutdown.cancelled() => return,
    () = slot.evicted() => return shared.log_full(peer),
    accepted = accept(stream, peer, &*service, shared) => accepted,
    };
    let Some((stream, session)) = accepted else {
        return;
    };
    let login = ConnectionLogin::new(&shared.listener, session, slot);
    let (reader, writer) = stream.into_split();
    let input = Input {
        reader,
        buffer: BytesMut::new(),
        read_ahead: Reservation::default(),
        read_bytes: READ_BYTES_MIN,
    };
    let (responses, pending, progress) = ResponseQueue::new(&*service);
    let idle = Arc::new(Idle::new(service.limits().idle));
    let writing = write_responses(
        writer,
        pending,
        progress,
        Arc::clone(&service),
        Arc::clone(&idle),
        Arc::clone(slot),
    );
    let mut write = tokio::spawn(writing);
    tokio::select! {
        biased;
        () = shutdown.cancelled() => {}
        () = service.interrupted() => return write.abort(),
        () = slot.evicted() => {
            shared.log_full(peer);
            return write.abort();
        }
        why = read_requests(input, (peer, slot), login, &service, shared, &responses, &idle) => {
            if let Some(why) = why {
                debug!(%peer, why, "connection closed");
            }
        }
    }
    drop(responses);
    // Responses to requests that were read are still sent, as long as the client reads them. The timeout ends fetches
    // that wait for records.
    tokio::select! {
        _ = timeout(DRAIN_TIMEOUT, &mut write) => {}
        () = slot.evicted() => {}
    }
    write.abort();
}

/// Does the TLS handshake, if the listener has TLS. Returns `None` if it fails.
async fn accept(
    socket: TcpStream,
    peer: SocketAddr,
    service: &impl Service,
    shared: &Shared,
) -> Option<(Stream, Session)> {
    let listener = &shared.listener;
    match listener.accept(socket, peer).await {
        Ok((stream, session)) => {
            if session.mechanism == tls::MECHANISM {
                service.on_login(&session, LoginEvent::Succeeded);
            }
            Some((stream, session))
        }
        Err(error) => {
            error_log::handshake_failed(listener, peer, &error);
            if let HandshakeError::Refused(why) = &error {
                let session = Session::anonymous(&listener.name, peer.ip());
                service.on_login(&session, LoginEvent::Failed(&LoginError::public(why)));
            }
            None
        }
    }
}

/// Reads and handles requests until the connection ends. Returns the reason, or `None` if the client closed it or the
/// reason is already logged.
async fn read_requests<S: Service>(
    mut input: Input,
    (peer, slot): (SocketAddr, &Slot),
    mut login: ConnectionLogin<'_>,
    service: &Arc<S>,
    shared: &Shared,
    responses: &ResponseQueue<'_, S>,
    idle: &Idle,
) -> Option<String> {
    let log = |why: &str| {
        error_log::closed(&shared.listener.name, peer, why);
        None
    };
    let mut reserved = None;
    let mut timer = pin!(sleep(Duration::ZERO));
    while !login.has_failed() {
        let limits = service.limits();
        let frame = match frame::take(
            &mut input.buffer,
            login.request_bytes_max(limits.request_bytes_max),
        ) {
            Err(error) => return log(&frame_refusal(error, &login)),
            Ok(Some(frame)) => frame,
            Ok(None) => {
                input.end_read_ahead();
                if reserved.is_none() && frame::missing(&input.buffer) > READ_BYTES_MAX {
                    let reserving = reserve_frame(&mut input.buffer, slot, &mut login, limits.idle);
                    match Box::pin(reserving).await {
                        Ok(taken) => reserved = taken,
                        Err(_late) => return log(NO_MEMORY),
                    }
                }
                let read = input.read(idle, timer.as_mut());
                match in_time(read, login.deadline(), reserved.is_some()).await {
                    Ok(0) => return None,
                    Ok(_) => continue,
                    Err(error) => return Some(error.to_string()),
                }
            }
        };
        service.on_bytes(frame.len() + frame::LENGTH_LEN, 0);
        let is_large = frame.len() > FRAME_STEP;
        if login.origin().is_muted() {
            Box::pin(login.wait_while_muted(limits.idle)).await;
        }
        let route = login.route(&frame, &**service);
        let is_produce = header::has_api_key(&frame, ApiKey::Produce);
        if is_produce && responses.must_produce_wait() {
            tokio::select! {
                biased;
                waited = responses.wait_to_produce() => {
                    if let Err(WriterEnded) = waited {
                        return Some(CLOSED.into());
                    }
                }
                () = idle.wait_until_idle(timer.as_mut()) => return Some(IDLE.into()),
            }
        }
        let encoded = match route {
            Route::Service => {
                let client = (login.origin(), slot);
                let must_wait = responses.is_handling();
                // This future takes several KiB. Without the box, each idle connection would keep them.
                let mut handling = Box::pin(dispatch(frame, client, service, must_wait));
                if is_produce {
                    let (ahead, hung_up) = (input.ahead(slot), &login.origin().hung_up);
                    ahead.while_handling(handling.as_mut(), hung_up).await
                } else {
                    handling.await
                }
            }
            Route::Login => Box::pin(login.handle(frame, &**service)).await.map(Some),
            Route::Close(why) => Err(why),
        };
        if is_large {
            input.buffer = copy_buffer(&input.buffer, input.read_bytes);
        }
        let reserved = reserved.take();
        let mut pending = match encoded {
            Ok(Some(pending)) => pending,
            Ok(None) => continue,
            Err(why) => return log(&why),
        };
        pending
            .memory
            .extend(reserved.filter(|_| !FREED_EARLY.contains(&pending.api)));
        if let Err(why) = pending.count_response(slot) {
            return log(&why);
        }
        let left = match input.quiet_socket() {
            Some(socket) => responses.send_at_once(socket, pending),
            None => Ok(Some(pending)),
        };
        let sent = match left {
            // This also ends a connection whose client has gone away: its fetches could wait for weeks.
            Ok(Some(pending)) => tokio::select! {
                biased;
                pushed = responses.push(pending) => pushed,
                () = idle.wait_until_idle(timer.as_mut()) => return Some(IDLE.into()),
            },
            left => left.map(|_none| ()),
        };
        if let Err(WriterEnded) = sent {
            return Some(CLOSED.into());
        }
    }
    None
}

/// Returns why a frame is refused.
fn frame_refusal(error: FrameError, login: &ConnectionLogin<'_>) -> String {
    match error {
        FrameError::TooLarge { len, max } if login.deadline().is_some() => {
            format!("frame length {len} is above sasl.server.max.receive.size {max}")
        }
        error => error.to_string(),
    }
}

/// Waits for the memory of the large frame at the start of the buffer, and allocates it. Returns `None` until its API is known, and before the
/// login, when requests are small.
async fn reserve_frame(
    buffer: &mut BytesMut,
    slot: &Slot,
    login: &mut ConnectionLogin<'_>,
    wait_max: Duration,
) -> Result<Option<Reservation>, Elapsed> {
    let (Some(memory), Some(bytes)) = (slot.memory(), memory_of(buffer)) else {
        return Ok(None);
    };
    // A muted connection takes no memory that others wait for.
    login.wait_while_muted(wait_max).await;
    let reserved = timeout(wait_max, memory.reserve(bytes)).await?;
    // The last read needs space behind the frame. A buffer that grows would take twice the counted memory, and more while it is copied.
    buffer.reserve(frame::missing(buffer) + READ_BYTES_MAX);
    Ok(Some(reserved))
}

/// Waits for a read. Fails at the deadline of the login, or if a frame that has memory of the port stalls.
async fn in_time(
    read: impl Future<Output = io::Result<usize>>,
    login_deadline: Option<Instant>,
    has_memory: bool,
) -> io::Result<usize> {
    let (deadline, why) = match login_deadline {
        Some(deadline) => (deadline, "the login takes too long"),
        None if has_memory => (
            Instant::now() + FRAME_PAUSE_MAX,
            "the rest of a large request does not arrive",
        ),
        None => return read.await,
    };
    let read = Box::pin(timeout_at(deadline, read)).await;
    read.unwrap_or_else(|_late| Err(io::Error::other(why)))
}

/// Returns the memory that the frame at the start of the buffer takes until it is answered; `None` until its API is known.
fn memory_of(buffer: &[u8]) -> Option<usize> {
    let key = buffer.get(frame::LENGTH_LEN..frame::LENGTH_LEN + 2)?;
    let is = |api| header::has_api_key(key, api);
    let times = if FREED_EARLY.into_iter().any(is) {
        1
    } else {
        COPIES
    };
    Some(times * (buffer.len() + frame::missing(buffer)))
}

/// The half of a connection that reads, and the bytes that are not handled yet.
struct Input {
    reader: ReadHalf,
    buffer: BytesMut,
    /// Counts the buffer while it has requests that were read during a wait.
    read_ahead: Reservation,
    /// The least space that the buffer has before a read. It grows while reads fill it.
    read_bytes: usize,
}

impl Input {
    fn ahead<'a>(&'a mut self, slot: &'a Slot) -> ReadAhead<'a, ReadHalf> {
        ReadAhead {
            reader: &mut self.reader,
            buffer: &mut self.buffer,
            memory: slot.memory(),
            reserved: &mut self.read_ahead,
        }
    }

    /// Frees the memory of reading ahead, after its complete requests are handled.
    fn end_read_ahead(&mut self) {
        if self.read_ahead.bytes() > 0 {
            self.buffer = copy_buffer(&self.buffer, self.read_bytes);
            self.read_ahead = Reservation::default();
        }
    }

    /// Returns the socket if it has no TLS, and no other request is complete. Responses to requests that arrived together are sent together.
    fn quiet_socket(&self) -> Option<&TcpStream> {
        match &self.reader {
            ReadHalf::Plain(socket) if !frame::follows(&self.buffer) => Some(socket.as_ref()),
            _ => None,
        }
    }

    /// Reads more bytes. Returns 0 if the client has closed the connection.
    async fn read(&mut self, idle: &Idle, timer: Pin<&mut Sleep>) -> io::Result<usize> {
        let Self {
            reader,
            buffer,
            read_bytes,
            ..
        } = self;
        // Frees the memory of earlier frames while the client sends nothing. `capacity` does not count this
        // memory until it is reclaimed.
        if buffer.is_empty() && buffer.try_reclaim(READ_BYTES_MAX + 1) {
            let is_quiet = match reader {
                ReadHalf::Plain(socket) => socket.readable().now_or_never().is_none(),
                ReadHalf::Tls(stream) => match stream.read_buf(buffer).now_or_never() {
                    Some(read) => return read,
                    None => true,
                },
            };
            if is_quiet {
                *buffer = BytesMut::with_capacity(*read_bytes);
            }
        }
        // A large frame is counted when its API is known. Until then, only a little is read.
        let missing = memory_of(buffer).map_or(0, |_| frame::missing(buffer));
        // More space would double the buffer of a large frame that already fits.
        let fits = (1..=buffer.capacity() - buffer.len()).contains(&missing);
        if !fits || buffer.len() < READ_BYTES_MAX {
            buffer.reserve(missing.min(FRAME_STEP).max(*read_bytes));
        }
        let room_left = buffer.capacity() - buffer.len();
        let read = tokio::select! {
            biased;
            read = reader.read_buf(buffer) => read?,
            () = idle.wait_until_idle(timer) => return Err(io::Error::other(IDLE)),
        };
        if read == room_left {
            *read_bytes = (*read_bytes * 2).min(READ_BYTES_MAX);
        } else if read < READ_BYTES_MIN {
            *read_bytes = READ_BYTES_MIN;
        }
        Ok(read)
    }
}

/// Copies the bytes into a new buffer. The old buffer keeps the memory of all frames that were taken out of it.
fn copy_buffer(buffer: &[u8], capacity_min: usize) -> BytesMut {
    let mut copy = BytesMut::with_capacity(buffer.len().max(capacity_min));
    copy.extend_from_slice(buffer);
    copy
}

#[cfg(test)]
mod tests;

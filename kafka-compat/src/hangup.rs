//! Notices that a client has closed its connection while one of its requests is handled. A read would not: its later requests are before the end.

use std::{io, os::fd::BorrowedFd, pin::Pin, task::Poll, time::Duration};

use tokio::{io::Interest, net::TcpStream, time::sleep};
use tokio_util::sync::CancellationToken;

/// Watching takes system calls, so it begins only after this time.
const WATCHED_AFTER: Duration = Duration::from_millis(20);

/// Waits for the handling of a request, and cancels `hung_up` if the client closes the socket meanwhile.
pub(crate) async fn while_handling<T>(
    mut handling: Pin<&mut impl Future<Output = T>>,
    socket: BorrowedFd<'_>,
    hung_up: &CancellationToken,
) -> T {
    // Most requests are handled at once, and need no timer.
    if let Poll::Ready(done) = futures::poll!(handling.as_mut()) {
        return done;
    }
    tokio::select! {
        biased;
        Ok(()) = Box::pin(closed(socket)) => hung_up.cancel(),
        done = handling.as_mut() => return done,
    }
    handling.await
}

async fn closed(socket: BorrowedFd<'_>) -> io::Result<()> {
    sleep(WATCHED_AFTER).await;
    // The copy has its own readiness, so the reader misses no bytes.
    let copy = TcpStream::from_std(socket.try_clone_to_owned()?.into())?;
    while !copy.ready(Interest::READABLE).await?.is_read_closed() {
        // This makes the copy wait for its next event.
        let _ = copy.try_io::<()>(Interest::READABLE, || Err(io::ErrorKind::WouldBlock.into()));
    }
    Ok(())
}

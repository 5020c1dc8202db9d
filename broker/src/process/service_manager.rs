//! Tells systemd the state of the node, as `sd_notify` does. The unit has `Type=notify`, so `systemctl start` returns
//! when clients can connect, and `systemctl status` shows why a node of a cluster waits. Without systemd, nothing happens.

use std::{
    ffi::OsStr,
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::{
            ffi::OsStrExt,
            net::{SocketAddr, UnixDatagram},
        },
    },
};

use tokio::sync::watch;

/// Clients can connect.
pub(super) const READY: &str = "READY=1";
/// The node is stopping.
pub(super) const STOPPING: &str = "STOPPING=1";

/// Sends a state to the socket in the variable `NOTIFY_SOCKET`, if it is set.
pub(super) fn notify(state: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    if let Err(error) = send(&socket, state) {
        tracing::warn!(%error, state, socket = %socket.display(), "cannot tell systemd the state of the node");
    }
}

/// Sends each new text as the status of the service.
pub(super) async fn report_status(mut status: watch::Receiver<String>) {
    while status.changed().await.is_ok() {
        // A line break would begin another state.
        let text = status.borrow_and_update().replace('\n', " ");
        notify(&format!("STATUS={text}"));
    }
}

fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    // A name that begins with '@' is in the abstract namespace.
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        path => SocketAddr::from_pathname(OsStr::from_bytes(path))?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_arrives_at_both_kinds_of_sockets() -> io::Result<()> {
        let folder = tempfile::tempdir()?;
        let path = folder.path().join("notify");
        let name = format!("@{}", path.display());
        let abstract_name = SocketAddr::from_abstract_name(name.trim_start_matches('@'))?;
        for (socket, receiver) in [
            (path.as_os_str(), UnixDatagram::bind(&path)?),
            (OsStr::new(&name), UnixDatagram::bind_addr(&abstract_name)?),
        ] {
            send(socket, READY)?;
            let mut received = [0; 32];
            let length = receiver.recv(&mut received)?;
            assert_eq!(received.get(..length), Some(READY.as_bytes()));
        }
        Ok(())
    }
}

//! Opens the ports for clients.

use std::{io, net::SocketAddr, time::Duration};

use anyhow::anyhow;
use rustix::net::sockopt::{
    set_tcp_congestion, set_tcp_keepcnt, set_tcp_keepidle, set_tcp_keepintvl,
};
use settings::{Config, ListenerConfig};
use tokio::net::{TcpListener, TcpSocket};
use tracing::debug;

/// The TCP congestion control without pacing. Every Linux kernel has it.
const WITHOUT_PACING: &str = "reno";
/// A silent connection is probed after this time, and closed if so many probes get no answer: after a minute in all.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_PROBES: u32 = 6;

/// A port for clients. Connections are refused until it listens.
pub(super) struct Port {
    socket: TcpSocket,
    setting: &'static str,
    backlog: u32,
}

/// The ports for Kafka clients, HTTP and gRPC.
pub(super) struct Ports<P> {
    pub(super) kafka: Vec<P>,
    pub(super) http: P,
    pub(super) grpc: P,
}

impl Ports<Port> {
    /// Binds all ports.
    pub(super) fn bind(config: &Config) -> anyhow::Result<Self> {
        let bind = |listener: &ListenerConfig, setting| {
            Port::bind(listener.listen, setting, config.listen_backlog)
        };
        let listeners = &config.listeners;
        Ok(Self {
            kafka: listeners
                .kafka
                .iter()
                .map(|listener| bind(listener, "listeners"))
                .collect::<Result<_, _>>()?,
            http: bind(&listeners.http, "http.listen")?,
            grpc: bind(&listeners.grpc, "grpc.listen")?,
        })
    }
}

impl Port {
    /// Binds a port. An error message names `setting`.
    pub(super) fn bind(
        address: SocketAddr,
        setting: &'static str,
        backlog: u32,
    ) -> anyhow::Result<Self> {
        let bind = || -> io::Result<TcpSocket> {
            let socket = match address {
                SocketAddr::V4(_) => TcpSocket::new_v4()?,
                SocketAddr::V6(_) => TcpSocket::new_v6()?,
            };
            socket.set_reuseaddr(true)?;
            keep_alive(&socket)?;
            if address.ip().is_loopback() {
                do_not_pace(&socket);
            }
            socket.bind(address)?;
            Ok(socket)
        };
        let socket = bind().map_err(|error| cannot_bind(setting, address, &error))?;
        Ok(Self {
            socket,
            setting,
            backlog,
        })
    }

    /// Returns the address.
    pub(super) fn address(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// Begins to accept connections.
    pub(super) fn listen(self) -> anyhow::Result<TcpListener> {
        let address = self.address()?;
        // Another process may have bound the port meanwhile, if it does not listen either.
        let listening = self.socket.listen(self.backlog);
        listening.map_err(|error| cannot_bind(self.setting, address, &error))
    }
}

/// Returns a second listener on a port. A child process does not inherit it: a worker would keep the port after the node is killed.
pub(super) fn copy(port: &TcpListener) -> io::Result<TcpListener> {
    TcpListener::from_std(rustix::io::fcntl_dupfd_cloexec(port, 0)?.into())
}

fn cannot_bind(setting: &str, address: SocketAddr, error: &io::Error) -> anyhow::Error {
    anyhow!("{setting}: cannot bind {address}: {error}; name another address or port")
}

/// Lets the connections of a port end when the host of their client is gone. They inherit the options.
fn keep_alive(socket: &TcpSocket) -> io::Result<()> {
    socket.set_keepalive(true)?;
    set_tcp_keepidle(socket, KEEPALIVE_IDLE)?;
    set_tcp_keepintvl(socket, KEEPALIVE_INTERVAL)?;
    Ok(set_tcp_keepcnt(socket, KEEPALIVE_PROBES)?)
}

/// Turns off TCP pacing for connections within the machine. Many machines use BBR, which sends data in pieces with a
/// timer for each piece. Locally this has no benefit, and the timers took three quarters of the cost of a fetch.
/// Connections inherit this option from their listener; it cannot be changed after they are accepted.
fn do_not_pace(socket: &TcpSocket) {
    if let Err(error) = set_tcp_congestion(socket, WITHOUT_PACING) {
        debug!(%error, "cannot turn off TCP pacing for local connections");
    }
}

#[cfg(test)]
mod tests {
    use rustix::net::sockopt::{socket_keepalive, tcp_congestion, tcp_keepidle};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn a_child_process_does_not_inherit_the_copy_of_a_port() {
        let copy = copy(&TcpListener::bind("127.0.0.1:0").await.unwrap()).unwrap();
        let flags = rustix::io::fcntl_getfd(&copy).unwrap();
        assert!(flags.contains(rustix::io::FdFlags::CLOEXEC));
    }

    #[tokio::test]
    async fn connections_of_this_machine_are_kept_alive_and_not_paced() {
        let port = Port::bind("127.0.0.1:0".parse().unwrap(), "listeners", 8).unwrap();
        let listener = port.listen().unwrap();
        let address = listener.local_addr().unwrap();
        let (connected, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
        let (_client, (accepted, _)) = (connected.unwrap(), accepted.unwrap());
        assert_eq!(tcp_congestion(&accepted).unwrap(), WITHOUT_PACING);
        assert!(socket_keepalive(&accepted).unwrap());
        assert_eq!(tcp_keepidle(&accepted).unwrap(), KEEPALIVE_IDLE);
    }
}

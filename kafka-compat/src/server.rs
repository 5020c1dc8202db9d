//! Accepts connections, limits their number, and closes them when the node stops.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use parking_lot::Mutex;
use security::{Listener, Session};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::{
    connection, error_log,
    service::Service,
    slots::{SlotLimits, Slots},
};

/// The pause after a failed accept, for example when there are too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves connections until `shutdown` is cancelled.
pub async fn serve<S: Service>(
    listeners: Vec<(TcpListener, Listener)>,
    service: Arc<S>,
    slots: SlotLimits,
    shutdown: CancellationToken,
) {
    let (open, slots) = (Arc::new(Open::default()), Slots::new(slots));
    let accepting = listeners.into_iter().map(|(port, listener)| {
        let shared = Shared {
            listener,
            slots: Arc::clone(&slots),
        };
        accept(port, Arc::new(shared), &service, &open, shutdown.clone())
    });
    join_all(accepting).await;
}

async fn accept<S: Service>(
    listener: TcpListener,
    shared: Arc<Shared>,
    service: &Arc<S>,
    open: &Arc<Open>,
    shutdown: CancellationToken,
) {
    loop {
        let (stream, peer) = tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            accepted = next_connection(&listener, &shared.listener.name) => accepted,
        };
        let ip = peer.ip().to_canonical();
        let counted = match open.count(service, ip, &shared.slots) {
            Ok(counted) => counted,
            Err(why) => {
                error_log::closed(&shared.listener.name, peer, &why);
                continue;
            }
        };
        let Some(slot) = shared.slots.take(ip).await else {
            shared.log_full(peer);
            continue;
        };
        if !shared.listener.requires_login {
            slot.log_in(&Session::anonymous(&shared.listener.name, ip));
        }
        // Each poll of a token locks it, so connections do not share one.
        let (service, shutdown) = (Arc::clone(service), shutdown.child_token());
        let shared = Arc::clone(&shared);
        tokio::spawn(async move {
            let _counted = counted;
            if let Some(delay) = service.throttle_connection(ip) {
                debug!(%peer, "the address opens too many connections; this one is closed");
                // The client would connect again at once if the connection were closed at once.
                let _ = tokio::time::timeout(delay, slot.evicted()).await;
                return;
            }
            connection::run(stream, (peer, &Arc::new(slot)), service, &shared, shutdown).await;
        });
    }
}

/// Waits for the next connection. If accepting fails, logs that with the name of the listener, and tries again after a pause.
pub async fn next_connection(port: &TcpListener, listener: &str) -> (TcpStream, SocketAddr) {
    loop {
        match port.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => warn!(listener, %error, "accepting a connection failed"),
        }
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
}

/// State that all connections of a listener share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) listener: Listener,
    /// The connections of all listeners.
    pub(crate) slots: Arc<Slots>,
}

impl Shared {
    /// Logs that a connection is closed because the node has too many.
    pub(crate) fn log_full(&self, peer: SocketAddr) {
        let why = format!(
            "max.connections or max.connections.per.ip is reached, or {}",
            self.slots.why_full()
        );
        error_log::closed(&self.listener.name, peer, &why);
    }
}

/// The number of open connections per address.
#[derive(Debug, Default)]
struct Open(Mutex<HashMap<IpAddr, usize>>);

impl Open {
    /// Counts a new connection. At a limit, it replaces one without a login. Fails with the limit if there is none.
    fn count<S: Service>(
        self: &Arc<Self>,
        service: &Arc<S>,
        ip: IpAddr,
        slots: &Slots,
    ) -> Result<Counted<S>, String> {
        let (all_max, of_ip_max) = (
            service.limits().connections_max,
            service.connections_max_of(ip),
        );
        let mut open = self.0.lock();
        let all: usize = open.values().sum();
        let of_ip = open.get(&ip).copied().unwrap_or(0);
        if of_ip >= of_ip_max {
            if !slots.evict_without_login(ip, false) {
                return Err(format!(
                    "max.connections.per.ip allows {of_ip_max} connections of this address"
                ));
            }
        } else if all >= all_max && !slots.evict_without_login(ip, true) {
            return Err(format!("max.connections allows {all_max} connections"));
        }
        open.insert(ip, of_ip + 1);
        service.on_connections(all + 1);
        Ok(Counted {
            open: Arc::clone(self),
            service: Arc::clone(service),
            ip,
        })
    }
}

/// Counts a connection until it is dropped.
struct Counted<S: Service> {
    open: Arc<Open>,
    service: Arc<S>,
    ip: IpAddr,
}

impl<S: Service> Drop for Counted<S> {
    fn drop(&mut self) {
        let mut open = self.open.0.lock();
        if let Some(count) = open.get_mut(&self.ip) {
            *count -= 1;
            if *count == 0 {
                open.remove(&self.ip);
            }
        }
        self.service.on_connections(open.values().sum());
    }
}

//! Resolves the names of nodes.

use std::{
    collections::BTreeSet,
    net::{SocketAddr, ToSocketAddrs},
    time::Duration,
};

use tokio::{task::spawn_blocking, time::timeout};

/// How long the addresses of a seed may take.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the addresses of HOST:PORT; none if the name does not resolve. Blocks on the resolver.
pub(super) fn resolve_blocking(name: &str) -> Vec<SocketAddr> {
    let mut known = BTreeSet::new();
    let addresses = name.to_socket_addrs().into_iter().flatten();
    addresses.filter(|address| known.insert(*address)).collect()
}

/// Returns the addresses of HOST:PORT; none if the name does not resolve.
pub(super) async fn resolve(name: &str) -> Vec<SocketAddr> {
    if let Ok(address) = name.parse() {
        return vec![address];
    }
    let name = name.to_owned();
    let addresses = spawn_blocking(move || resolve_blocking(&name)).await;
    addresses.unwrap_or_default()
}

/// Returns the family of an address: IPv4 or IPv6, on loopback or not. A name can have an address of the same node in each family.
pub(super) fn family(address: SocketAddr) -> (bool, bool) {
    (address.is_ipv4(), address.ip().is_loopback())
}

/// Returns the addresses at which a seed is called.
pub(super) async fn addresses_of(seed: &str) -> Vec<String> {
    match timeout(RESOLVE_TIMEOUT, resolve(seed)).await {
        Ok(addresses) if addresses.len() > 1 => addresses.iter().map(ToString::to_string).collect(),
        // Errors then have the name, and an open connection is used while the resolver fails.
        _ => vec![seed.to_owned()],
    }
}

//! Finds where this node listens for other nodes, and the address at which they reach it.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use anyhow::bail;
use futures::future::join_all;
use settings::ClusterConfig;
use tracing::warn;

use super::{
    names::{family, resolve, resolve_blocking},
    waiting::{StartupWait, WaitReason},
};

/// How long a node that could advertise its IP address waits for names. It may be none of the seeds, and a name may never resolve.
const OWN_NAME_TIMEOUT: Duration = Duration::from_secs(15);

/// Where the node listens for other nodes, and the address at which they reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OwnAddress {
    pub(crate) listen: SocketAddr,
    pub(crate) advertised: String,
}

/// The result of one search for the own address.
#[derive(Debug, PartialEq, Eq)]
enum Search {
    Found(OwnAddress),
    /// A name may belong to this node later. The node takes the `fallback` if that takes too long.
    Wait {
        why: String,
        fallback: Option<OwnAddress>,
    },
}

/// A seed or `cluster.advertised`, with the addresses that it resolves to.
struct Resolved<'a> {
    name: &'a str,
    addresses: Vec<SocketAddr>,
}

impl Resolved<'_> {
    /// Returns whether the addresses can change.
    fn is_dynamic(&self) -> bool {
        ClusterConfig::fixed_address(self.name).is_none()
    }

    /// Returns whether a hosts file maps the name to loopback, as Debian's does with the name of the machine.
    fn is_mapped_to_loopback(&self) -> bool {
        let mut addresses = self.addresses.iter();
        self.is_dynamic() && !self.addresses.is_empty() && addresses.all(|a| a.ip().is_loopback())
    }
}

/// Returns the names and addresses among which the own address is searched.
fn candidates(config: &ClusterConfig) -> &[String] {
    match (&config.advertised, config.listen) {
        (Some(_), Some(_)) => &[],
        (Some(advertised), None) => std::slice::from_ref(advertised),
        (None, _) => &config.seeds,
    }
}

/// Finds the own address. Waits until the name of this node resolves.
pub(crate) async fn find(
    config: &ClusterConfig,
    reason: &WaitReason,
) -> anyhow::Result<OwnAddress> {
    let mut waiting = StartupWait::new(reason, "waiting for the name of this node");
    loop {
        let names = candidates(config).iter().map(|name| async move {
            let addresses = resolve(name).await;
            Resolved { name, addresses }
        });
        let names = join_all(names).await;
        match search(config, &names, is_local)? {
            Search::Found(own) => return Ok(own),
            Search::Wait {
                why,
                fallback: Some(own),
            } if waiting.elapsed() >= OWN_NAME_TIMEOUT => {
                warn!(why, "the node advertises its IP address to the other nodes");
                return Ok(own);
            }
            Search::Wait { why, .. } => waiting.report(why),
        }
        waiting.pause().await;
    }
}

/// Checks `cluster.secret` as a start does. The settings may be those of another machine, so they need not have an address of this one. Blocks.
pub fn validate(config: &ClusterConfig) -> anyhow::Result<()> {
    config.read_secrets()?;
    let names = candidates(config).iter().map(|name| Resolved {
        name,
        addresses: resolve_blocking(name),
    });
    if let Ok(Search::Found(own)) = search(config, &names.collect::<Vec<_>>(), is_local) {
        config.check_secret(own.listen)?;
    }
    Ok(())
}

/// Decides from the addresses that the [`candidates`] have now.
fn search(
    config: &ClusterConfig,
    names: &[Resolved<'_>],
    is_local: impl Fn(SocketAddr) -> bool,
) -> anyhow::Result<Search> {
    let found = |listen, advertised| Ok(Search::Found(OwnAddress { listen, advertised }));
    if let (Some(listen), Some(advertised)) = (config.listen, &config.advertised) {
        return found(listen, advertised.clone());
    }
    let own: Vec<_> = names
        .iter()
        .filter_map(|name| Some((name, own_address(name, config.listen, &is_local)?)))
        .collect();
    let Some(&(name, address)) = own.first() else {
        return without_own_name(config, names);
    };
    if config.listen.is_none() {
        let is_other = |other: SocketAddr| {
            other != address && family(other) == family(address) && other.ip().is_loopback()
        };
        if own.len() > 1 || name.addresses.iter().copied().any(is_other) {
            bail!(
                "cluster.listen: several of cluster.seeds belong to this machine; name the one of this node"
            );
        }
        let is_remote = |other: &&Resolved<'_>| other.addresses.iter().any(|a| !is_local(*a));
        if let Some(remote) = names.iter().find(is_remote)
            && name.is_mapped_to_loopback()
        {
            bail!(
                "cluster.listen: {} resolves to {} on this machine, which {} cannot reach; set cluster.listen=0.0.0.0:{}, or correct /etc/hosts",
                name.name,
                address.ip(),
                remote.name,
                address.port()
            );
        }
    }
    // A name can stand for all nodes. If there is no other seed, their addresses may not have appeared yet.
    let in_family = |other: &&SocketAddr| family(**other) == family(address);
    // A machine in two networks has two addresses of its own, and the other nodes may reach only one of them.
    let is_other_node = |other: &SocketAddr| {
        other.ip() != address.ip() && (other.ip().is_loopback() || !is_local(*other))
    };
    let is_shared =
        name.addresses.iter().filter(in_family).any(is_other_node) || own.len() == names.len();
    let listen = config.listen.unwrap_or(address);
    let is_reachable = listen.ip().is_loopback() || !address.ip().is_loopback();
    let prefers_ip = is_shared && is_reachable && name.is_dynamic() && config.advertised.is_none();
    let advertised = if prefers_ip {
        address.to_string()
    } else {
        name.name.to_owned()
    };
    found(listen, advertised)
}

/// Returns the address of this node, if the name stands for it.
fn own_address(
    name: &Resolved<'_>,
    listen: Option<SocketAddr>,
    is_local: impl Fn(SocketAddr) -> bool,
) -> Option<SocketAddr> {
    let has_port = |address: &SocketAddr| listen.is_none_or(|l| l.port() == address.port());
    let mut addresses = name.addresses.iter().copied().filter(has_port);
    match listen {
        Some(listen) if !listen.ip().is_unspecified() => {
            let is_host_name = !listen.ip().is_loopback() && name.is_mapped_to_loopback();
            let is_own = addresses.any(|address| is_host_name || address.ip() == listen.ip());
            is_own.then_some(listen)
        }
        _ => {
            // A listener on 0.0.0.0 has no IPv6 address, and other machines cannot reach loopback.
            let is_unserved = |a: &SocketAddr| a.is_ipv6() && listen.is_some_and(|l| l.is_ipv4());
            let local = addresses.filter(|address| is_local(*address));
            local.min_by_key(|address| (is_unserved(address), address.ip().is_loopback()))
        }
    }
}

/// Decides for a node that none of the names stands for.
fn without_own_name(config: &ClusterConfig, names: &[Resolved<'_>]) -> anyhow::Result<Search> {
    let unresolved = names.iter().filter(|name| name.addresses.is_empty());
    let unresolved: Vec<_> = unresolved.map(|name| name.name).collect();
    let wait = |why: &str, fallback| {
        let why = match unresolved.as_slice() {
            [] => why.to_owned(),
            names => format!("cannot resolve {} yet, and {why}", names.join(", ")),
        };
        Ok(Search::Wait { why, fallback })
    };
    let why = match config.listen {
        Some(listen) if !listen.ip().is_unspecified() => {
            let advertised = listen.to_string();
            let own = OwnAddress { listen, advertised };
            let port = format!(":{}", listen.port());
            if names.len() == 1 || !unresolved.iter().any(|name| name.ends_with(&port)) {
                return Ok(Search::Found(own));
            }
            let why = format!(
                "none of cluster.seeds is {listen}; if this node is not a seed, set cluster.advertised"
            );
            return wait(&why, Some(own));
        }
        Some(listen) => format!(
            "none of cluster.seeds belongs to this machine and has the port of cluster.listen={listen}; set cluster.advertised to the address at which the other nodes reach this one"
        ),
        None if config.advertised.is_some() => {
            "cluster.advertised does not belong to this machine; if it is forwarded to this machine, set cluster.listen".to_owned()
        }
        None => {
            "none of cluster.seeds belongs to this machine; if this node is not a seed, set cluster.listen".to_owned()
        }
    };
    // A name that resolves can still have the address of an earlier machine, or only those of other nodes.
    if names.iter().any(Resolved::is_dynamic) {
        return wait(&why, None);
    }
    bail!(why)
}

/// Returns whether this machine has the address.
fn is_local(address: SocketAddr) -> bool {
    let unspecified: IpAddr = match address {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    // This sends nothing. To reach one of its own addresses, a machine uses the same one.
    let source = || {
        let socket = UdpSocket::bind((unspecified, 0))?;
        socket.connect(address)?;
        socket.local_addr()
    };
    address.ip().is_loopback() || source().is_ok_and(|source| source.ip() == address.ip())
}

#[cfg(test)]
mod tests;

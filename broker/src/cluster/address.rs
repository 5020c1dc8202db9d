//! Finds the address of this node among the seeds.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use anyhow::bail;
use tokio::net::lookup_host;

use crate::settings::ClusterConfig;

/// Where the node listens for other nodes, and the address at which they reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OwnAddress {
    pub(super) listen: SocketAddr,
    pub(super) advertised: String,
}

/// Finds the address for other nodes: `cluster.listen`, or the one seed that belongs to this machine.
pub(super) async fn find(config: &ClusterConfig) -> anyhow::Result<OwnAddress> {
    let mut local = Vec::new();
    for seed in &config.seeds {
        // A name that does not resolve yet belongs to another machine, or to none.
        let mut addresses = lookup_host(seed).await.into_iter().flatten();
        let own = addresses.find(|address| is_local(*address));
        local.extend(own.map(|address| (seed.clone(), address)));
    }
    let Some(listen) = config.listen else {
        return match local.as_slice() {
            [(seed, address)] => Ok(OwnAddress {
                listen: *address,
                advertised: seed.clone(),
            }),
            [] => bail!(
                "cluster.listen: none of cluster.seeds belongs to this machine; name the address for the other nodes"
            ),
            _ => bail!(
                "cluster.listen: several of cluster.seeds belong to this machine; name the one of this node"
            ),
        };
    };
    let is_own = |(_, seed): &&(String, SocketAddr)| {
        seed.port() == listen.port() && (listen.ip().is_unspecified() || seed.ip() == listen.ip())
    };
    let seed = local.iter().find(is_own).map(|(seed, _)| seed.clone());
    let Some(advertised) =
        seed.or_else(|| (!listen.ip().is_unspecified()).then(|| listen.to_string()))
    else {
        bail!(
            "cluster.listen={listen}: the other nodes need an address that they can reach; name one of this machine, or add it to cluster.seeds"
        );
    };
    Ok(OwnAddress { listen, advertised })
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
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::settings::Secret;

    fn config(seeds: &[&str], listen: Option<&str>) -> ClusterConfig {
        ClusterConfig {
            seeds: seeds.iter().map(|seed| (*seed).to_owned()).collect(),
            listen: listen.map(|address| address.parse().unwrap()),
            secret: Secret(String::new()),
            clock_skew_max: Duration::ZERO,
            replica_lag_time_max: Duration::ZERO,
            timeouts: crate::settings::ClusterTimeouts::default(),
        }
    }

    #[tokio::test]
    async fn the_seed_of_this_machine_is_the_address() {
        // The last two addresses belong to no machine.
        let seeds = ["127.0.0.1:9093", "198.51.100.1:9093", "203.0.113.1:9093"];
        let found = find(&config(&seeds, None)).await.unwrap();
        assert_eq!(found.advertised, "127.0.0.1:9093");
        let found = find(&config(&seeds, Some("0.0.0.0:9093"))).await.unwrap();
        assert_eq!(found.advertised, "127.0.0.1:9093");
    }

    #[tokio::test]
    async fn several_seeds_of_this_machine_need_the_setting() {
        let seeds = ["127.0.0.1:9093", "127.0.0.2:9093"];
        let error = find(&config(&seeds, None)).await.unwrap_err();
        assert!(error.to_string().contains("cluster.listen"), "{error}");
        let found = find(&config(&seeds, Some("127.0.0.2:9093"))).await.unwrap();
        assert_eq!(found.advertised, "127.0.0.2:9093");
        assert!(find(&config(&seeds, Some("0.0.0.0:1"))).await.is_err());
    }
}

//! The settings of a cluster of several nodes.

use std::{fmt, net::SocketAddr, time::Duration};

use super::{ClusterTimeouts, ConfigError, Loaded, address, list_items};

/// The settings with which a node takes part in a cluster.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// `cluster.seeds`: HOST:PORT each.
    pub seeds: Vec<String>,
    /// `cluster.listen`; `None` for the seed that belongs to this machine.
    pub listen: Option<SocketAddr>,
    /// `cluster.secret`
    pub secret: Secret,
    /// `cluster.clock.skew.max.ms`
    pub clock_skew_max: Duration,
    /// `replica.lag.time.max.ms`
    pub replica_lag_time_max: Duration,
    /// The times after which nodes give up on each other.
    pub timeouts: ClusterTimeouts,
}

/// A secret, which is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

impl ClusterConfig {
    /// Returns `None` if the node runs alone.
    pub(super) fn read(l: &Loaded) -> Result<Option<Self>, ConfigError> {
        let seeds: Vec<String> = list_items(l.text("cluster.seeds"))
            .into_iter()
            .map(ToOwned::to_owned)
            .collect();
        if seeds.is_empty() {
            return Ok(None);
        }
        if seeds
            .iter()
            .any(|seed| address::host_and_port(seed).is_none())
        {
            let why = "allowed is a list of HOST:PORT, separated by commas";
            return Err(l.invalid("cluster.seeds", why));
        }
        let listen = match l.text("cluster.listen") {
            "" => None,
            _ => Some(l.address("cluster.listen")?),
        };
        Ok(Some(Self {
            seeds,
            listen,
            secret: Secret(l.text("cluster.secret").to_owned()),
            clock_skew_max: l.millis("cluster.clock.skew.max.ms")?,
            replica_lag_time_max: l.millis("replica.lag.time.max.ms")?,
            timeouts: ClusterTimeouts::read(l)?,
        }))
    }
}

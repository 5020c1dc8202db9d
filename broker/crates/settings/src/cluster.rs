//! The settings of a cluster of several nodes.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use anyhow::{anyhow, ensure};
use common::units::NodeId;
use security::secret::Secret;

use crate::{ClusterTimeouts, ConfigError, Layer, Loaded, UPGRADE_WITHOUT, address, list_items};

/// The settings with which a node takes part in a cluster.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// `cluster.seeds`: HOST:PORT each.
    pub seeds: Vec<String>,
    /// `cluster.listen`; `None` for the seed that belongs to this machine.
    pub listen: Option<SocketAddr>,
    /// `cluster.advertised`: HOST:PORT; `None` for the seed of this node, or else `listen`.
    pub advertised: Option<String>,
    /// `cluster.secret`, which can name a file or a variable.
    secret: Secret,
    /// `cluster.accepted.secret`, in the same form.
    accepted_secret: Secret,
    /// Whether `replica.selector.class` sends consumers to a replica in their rack.
    pub has_rack_selector: bool,
    /// `cluster.clock.skew.max.ms`
    pub clock_skew_max: Duration,
    /// `replica.lag.time.max.ms`
    pub replica_lag_time_max: Duration,
    /// See [`UPGRADE_WITHOUT`].
    pub upgrade_without: BTreeSet<NodeId>,
    /// The times after which nodes give up on each other.
    pub timeouts: ClusterTimeouts,
}

impl ClusterConfig {
    /// Returns `None` if the node runs alone.
    pub(super) fn read(l: &Loaded) -> Result<Option<Self>, ConfigError> {
        let has_rack_selector = has_rack_selector(l)?;
        if l.given("cluster.seeds").is_none() {
            return Ok(None);
        }
        let seeds = list_items(seed_list(l)).into_iter();
        let seeds: Vec<String> = seeds.map(ToOwned::to_owned).collect();
        if seeds.is_empty()
            || seeds
                .iter()
                .any(|seed| address::host_and_port(seed).is_none())
        {
            let why = "expected a list of HOST:PORT, separated by commas";
            return Err(l.invalid("cluster.seeds", why));
        }
        let listen = match l.text("cluster.listen") {
            "" => None,
            _ => Some(l.address("cluster.listen")?),
        };
        let upgrade_without = list_items(l.text(UPGRADE_WITHOUT)).into_iter();
        let upgrade_without: Result<_, _> = upgrade_without.map(str::parse).collect();
        let config = Self {
            seeds,
            listen,
            advertised: advertised(l)?,
            secret: Secret::new(l.text("cluster.secret")),
            accepted_secret: Secret::new(l.text("cluster.accepted.secret")),
            has_rack_selector,
            clock_skew_max: l.millis("cluster.clock.skew.max.ms")?,
            replica_lag_time_max: l.millis("replica.lag.time.max.ms")?,
            upgrade_without: upgrade_without.map_err(|_| {
                l.invalid(
                    UPGRADE_WITHOUT,
                    "expected ids of nodes, separated by commas",
                )
            })?,
            timeouts: ClusterTimeouts::read(l)?,
        };
        if let Some(address) = config.public_address() {
            config.require_secret(&address)?;
        }
        Ok(Some(config))
    }

    /// Returns the address of HOST:PORT if it does not depend on a resolver: the host is an IP address or `localhost`.
    pub fn fixed_address(text: &str) -> Option<SocketAddr> {
        address::listen(text)
    }

    /// Returns where other machines can reach this node, if that follows from the settings alone.
    fn public_address(&self) -> Option<String> {
        let is_loopback = |text: &String| Self::fixed_address(text).map(|at| at.ip().is_loopback());
        let advertised = self.advertised.clone();
        let advertised = advertised.filter(|text| is_loopback(text) != Some(true));
        let are_public = self
            .seeds
            .iter()
            .all(|seed| is_loopback(seed) == Some(false));
        advertised.or_else(|| match self.listen {
            Some(listen) => (!listen.ip().is_loopback()).then(|| listen.to_string()),
            None => are_public.then(|| self.seeds.join(", ")),
        })
    }

    /// Fails if other machines can reach a node that listens at this address, and it has no secret.
    pub fn check_secret(&self, listen: SocketAddr) -> Result<(), ConfigError> {
        if listen.ip().is_loopback() {
            return Ok(());
        }
        self.require_secret(&listen.to_string())
    }

    fn require_secret(&self, address: &str) -> Result<(), ConfigError> {
        if !self.secret.expose().is_empty() {
            return Ok(());
        }
        Err(ConfigError::Invalid {
            key: "cluster.secret".to_owned(),
            value: String::new(),
            layer: Layer::Default,
            why: format!(
                "needed, because other machines can reach {address}; set the same text on all nodes"
            ),
        })
    }

    /// Returns `cluster.secret`, and `cluster.accepted.secret` if it is set. Blocks on the disk.
    pub fn read_secrets(&self) -> anyhow::Result<(Secret, Option<Secret>)> {
        let own = read_secret("cluster.secret", &self.secret)?;
        let accepted = read_secret("cluster.accepted.secret", &self.accepted_secret)?;
        Ok((own, Some(accepted).filter(|s| !s.expose().is_empty())))
    }
}

/// Returns a secret, from the file or variable that its setting may name.
pub(super) fn read_secret(key: &str, given: &Secret) -> anyhow::Result<Secret> {
    let given = given.expose();
    let secret = security::secret::read(given, |name| std::env::var(name).ok());
    let secret = secret.map_err(|why| anyhow!("{key}: {why}"))?;
    // Settings are trimmed, too, so a node with the file matches a node with the text.
    let secret = secret.expose().trim();
    ensure!(
        given.is_empty() || !secret.is_empty(),
        "{key}: {given} is empty; give it the same text on all nodes"
    );
    Ok(Secret::new(secret))
}

fn has_rack_selector(l: &Loaded) -> Result<bool, ConfigError> {
    const KEY: &str = "replica.selector.class";
    const CLASS: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    match l.text(KEY) {
        "" => Ok(false),
        CLASS | "RackAwareReplicaSelector" => Ok(true),
        _ => Err(l.invalid(KEY, &format!("expected {CLASS}, or nothing"))),
    }
}

/// Returns `cluster.seeds` without a comma at its end.
fn seed_list(l: &Loaded) -> &str {
    let text = l.text("cluster.seeds");
    text.strip_suffix(',').unwrap_or(text)
}

fn advertised(l: &Loaded) -> Result<Option<String>, ConfigError> {
    match l.given("cluster.advertised") {
        Some(text) if !address::advertised(text).is_ok_and(|(_, port)| port != 0) => {
            let why = "set it to a HOST:PORT that the other nodes can connect to";
            Err(l.invalid("cluster.advertised", why))
        }
        text => Ok(text.map(ToOwned::to_owned)),
    }
}

impl Loaded {
    /// Returns the probable mistakes in the settings of the cluster. The node starts with them.
    pub(super) fn cluster_warnings(&self) -> Vec<String> {
        if self.given("cluster.seeds").is_none() {
            let keys = ["cluster.listen", "cluster.advertised", "cluster.secret"].into_iter();
            return keys
                .filter(|key| self.given(key).is_some())
                .map(|key| format!("{key} has no effect, and the node runs alone; for a cluster, set cluster.seeds"))
                .collect();
        }
        let mut known = BTreeSet::new();
        let seeds = seed_list(self).split(',').map(str::trim);
        let warnings = seeds.filter_map(|seed| {
            let (host, port) = address::host_and_port(seed)?;
            if port == 0 {
                return Some(format!(
                    "cluster.seeds has {seed}, but no node can listen at port 0; correct the port"
                ));
            }
            let is_repeated = !known.insert((host.to_ascii_lowercase(), port));
            is_repeated.then(|| {
                format!(
                    "cluster.seeds has {seed} twice, which counts as one node; name each node once"
                )
            })
        });
        warnings.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load;

    fn loaded(settings: &[&str]) -> Loaded {
        let settings: Vec<String> = settings.iter().map(|s| (*s).to_owned()).collect();
        load(None, &[], &settings).unwrap()
    }

    fn read(settings: &[&str]) -> Result<ClusterConfig, String> {
        let config = ClusterConfig::read(&loaded(settings));
        config
            .map(Option::unwrap)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn the_seeds_may_end_with_a_comma() {
        let config = read(&["cluster.seeds=a:1, b:1, "]).unwrap();
        assert_eq!(config.seeds, ["a:1", "b:1"]);
        // Variables that are not set leave such gaps.
        for seeds in ["cluster.seeds=,", "cluster.seeds=a:1,,"] {
            assert!(read(&[seeds]).is_err(), "{seeds}");
        }
    }

    #[test]
    fn probable_mistakes_get_a_warning() {
        for (setting, expected) in [
            ("cluster.seeds=a:1,b:0", "has b:0, but no node can listen"),
            ("cluster.seeds=a:1,b:1,A:1", "has A:1 twice"),
            ("cluster.listen=127.0.0.1:1", "the node runs alone"),
            ("cluster.secret=s", "the node runs alone"),
        ] {
            let loaded = loaded(&[setting]);
            assert!(ClusterConfig::read(&loaded).is_ok(), "{setting}");
            let warnings = loaded.cluster_warnings();
            assert!(
                matches!(&warnings[..], [one] if one.contains(expected)),
                "{warnings:?}"
            );
        }
        let right = loaded(&["cluster.seeds=a:1,a:2,", "cluster.secret=s"]);
        assert!(right.cluster_warnings().is_empty());
    }

    #[test]
    fn a_node_that_other_machines_can_reach_needs_a_secret() {
        for setting in [
            "cluster.listen=0.0.0.0:1",
            "cluster.advertised=a:1",
            "cluster.seeds=192.0.2.1:1,192.0.2.2:1",
        ] {
            let why = read(&["cluster.seeds=a:1", setting]).unwrap_err();
            assert!(why.starts_with("cluster.secret"), "{why}");
            assert!(read(&["cluster.seeds=a:1", setting, "cluster.secret=s"]).is_ok());
        }
        let by_name = read(&["cluster.seeds=a:1"]).unwrap();
        assert!(by_name.check_secret("127.0.0.1:1".parse().unwrap()).is_ok());
        assert!(
            by_name
                .check_secret("192.0.2.1:1".parse().unwrap())
                .is_err()
        );
    }

    #[test]
    fn the_advertised_address_is_one_to_connect_to() {
        for address in [
            "a",
            "a:0",
            "0.0.0.0:1",
            "[::]:1",
            ":1",
            "PLAINTEXT://a:1",
            "a:1,b:1",
        ] {
            let why = read(&[
                "cluster.seeds=a:1",
                &format!("cluster.advertised={address}"),
            ]);
            assert!(
                why.unwrap_err().starts_with("cluster.advertised"),
                "{address}"
            );
        }
    }

    #[test]
    fn the_secret_is_read_from_a_file_as_editors_save_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("secret");
        let setting = format!("cluster.secret=file:{}", path.display());
        let config = read(&["cluster.seeds=a:1", &setting]).unwrap();
        let why = config.read_secrets().unwrap_err().to_string();
        assert!(why.starts_with("cluster.secret: cannot read"), "{why}");
        for text in ["a b", "a b\n", "\u{feff}a b \r\n\r\n"] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(config.read_secrets().unwrap().0.expose(), "a b");
        }
        for text in ["", "\u{feff} \r\n"] {
            std::fs::write(&path, text).unwrap();
            let why = config.read_secrets().unwrap_err().to_string();
            assert!(why.contains("is empty"), "{why}");
        }
    }
}

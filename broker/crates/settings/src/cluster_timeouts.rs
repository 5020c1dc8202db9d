//! The times after which the nodes of a cluster give up on each other. Slow links and disks need longer ones.

use std::time::Duration;

use crate::{ConfigError, Loaded};

/// The settings with the times, and the times that follow from them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterTimeouts {
    /// `cluster.heartbeat.interval.ms`
    pub heartbeat_interval: Duration,
    /// `cluster.election.timeout.ms`
    pub election: Duration,
    /// `cluster.session.timeout.ms`
    pub session: Duration,
}

impl ClusterTimeouts {
    pub(super) fn read(l: &Loaded) -> Result<Self, ConfigError> {
        let timeouts = Self {
            heartbeat_interval: l.millis("cluster.heartbeat.interval.ms")?,
            election: l.millis("cluster.election.timeout.ms")?,
            session: l.millis("cluster.session.timeout.ms")?,
        };
        if timeouts.heartbeat_interval * 2 > timeouts.election {
            let why = format!(
                "must be at most half of cluster.election.timeout.ms, which is {}",
                timeouts.election.as_millis()
            );
            return Err(l.invalid("cluster.heartbeat.interval.ms", &why));
        }
        Ok(timeouts)
    }

    /// Returns how long the voters elect no other controller after a heartbeat. It is also the longest election timeout.
    pub fn lease(&self) -> Duration {
        self.election * 5 / 3
    }

    /// Returns the longest round trip with which a controller keeps its lease: it sends a heartbeat when the one before is answered.
    pub fn round_trip_max(&self) -> Duration {
        self.lease() / 2
    }

    /// Returns how long a leader waits for the workers of share groups before a planned change. The controller decides nothing else meanwhile.
    pub fn workers(&self) -> Duration {
        self.session / 4
    }

    /// Returns how long a leader waits for its records to be committed before a planned change.
    pub fn drain(&self) -> Duration {
        self.session / 2
    }

    /// Returns how long another node may take for a request that it must write to the metadata log.
    pub fn request(&self) -> Duration {
        self.session * 5 / 2
    }
}

#[cfg(any(test, feature = "testing"))]
#[expect(clippy::unwrap_used, reason = "only for tests")]
impl Default for ClusterTimeouts {
    fn default() -> Self {
        Self::read(&crate::load(None, &[], &[]).unwrap()).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load;

    #[test]
    fn a_heartbeat_interval_near_the_election_timeout_is_refused() {
        let read = |set: &[&str]| {
            let set: Vec<String> = set.iter().map(ToString::to_string).collect();
            ClusterTimeouts::read(&load(None, &[], &set).unwrap())
        };
        let slow = "cluster.heartbeat.interval.ms=500";
        let error = read(&[slow]).unwrap_err().to_string();
        assert!(error.contains("cluster.election.timeout.ms"), "{error}");
        let timeouts = read(&[slow, "cluster.election.timeout.ms=1200"]).unwrap();
        assert_eq!(timeouts.round_trip_max(), Duration::from_secs(1));
    }
}

//! Cluster levels: what the nodes of a cluster may send to each other and store (ADR 15).
//!
//! A release has a level, and understands everything of that level and below. A cluster has a level, too, which only rises. Its nodes use nothing above
//! it, so that any release with that level can take part; they refuse releases below it.
//!
//! | what | states its level in | is checked in |
//! |---|---|---|
//! | metadata commands, also those that create internal topics | `Command::level` | `Metadata::propose`, and again on the leader |
//! | calls between nodes | `Kind::level` | `Peer::start_call`, `Peer::notify` |
//! | requests to the controller | `ControlRequest::level` | `ClusterMember::control` |
//! | hidden frames | [`of_frame`] | `Image::has_schedule_level`, and the build |
//!
//! An optional field needs no level if an earlier release may drop it.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, de};
use storage::frame::FrameFormat;
use thiserror::Error;

/// The level of a release or of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u32);

impl Level {
    /// The level of releases that do not state one.
    pub const FIRST: Self = Self(1);
    /// The metadata has the defaults of topics.
    pub const SHARED_SETTINGS: Self = Self(2);
    /// The controller lets leaders finish their appends before a planned change.
    pub const DRAINED_LEADERS: Self = Self(2);
    /// The metadata says which replicas lack message ids.
    pub const LACKING_IDS: Self = Self(2);
    /// Share groups: their APIs, settings, calls and topic.
    pub const SHARE_GROUPS: Self = Self(2);
    /// Recurring schedules, deadlines and limits of deliveries: their headers, settings, frame and call.
    pub const SCHEDULES: Self = Self(2);
    /// Throttles of copies, reads from followers, and the pause of all deliveries.
    pub const MAINTENANCE: Self = Self(2);
    /// Each node gets the progress of forward jobs, and names the partitions that it has counted.
    pub const FORWARD_REPORTS: Self = Self(2);
    /// Replicas fetch with binary messages.
    pub const COMPACT_FETCHES: Self = Self(2);
    /// Copied headers, message ids of cancels, records that are set aside, and ended schedules: their headers, settings and frames.
    pub const COPIED_HEADERS: Self = Self(3);
    /// The marker of a transaction with only hidden frames does not move the visible end.
    pub const HIDDEN_TRANSACTIONS: Self = Self(3);
    /// The coordinators of groups ask the leaders of partitions for due times, and for the records that groups have left.
    pub const GROUP_CALLS: Self = Self(3);
    /// The metadata marks replicas that are unproven or damaged, and nodes report damage.
    pub const REPAIRS: Self = Self(3);
    /// Replicas copy the message ids of their leader, and the index has a key for each such partition.
    pub const COPIED_IDS: Self = Self(3);
    /// Share groups keep the order of keys, can be paused, and remember which dead letters are redriven.
    pub const WORK_QUEUES: Self = Self(3);
    /// Producer ids and leader epochs follow the clock.
    pub const TIMED_IDS: Self = Self(3);
    /// The controller calls the nodes for backups.
    pub const BACKUPS: Self = Self(3);
    /// The metadata has pull jobs and their states.
    pub const PULL_JOBS: Self = Self(3);
    /// Searches in the content of held records.
    pub const SEARCHES: Self = Self(3);
    /// Transactions have cancels and schedule keys, cancels reach the records of open transactions and the originals of resent ones, and overdue records lose their schedule keys.
    pub const CANCELS: Self = Self(4);
    /// Topics choose their partitioner, and whether they remember ended schedules.
    pub const SCHEDULE_SETTINGS: Self = Self(4);
    /// Topics delay records without headers, and take record keys as schedule keys.
    pub const RECORD_DEFAULTS: Self = Self(4);
    /// Deliveries wait until the pull job has read its inbox.
    pub const INBOX_WAITS: Self = Self(4);
    /// Jobs take requests of operators, report dead letters, and have options for partitioners, the way back, a delay and the headers of etf1.
    pub const JOB_REQUESTS: Self = Self(4);
    /// The metadata has the newest generation of the backup, and the times that do not count for retention after a restore.
    pub const BACKUP_STATE: Self = Self(4);
    /// Leaders push new units to the replicas in sync.
    pub const PUSHES: Self = Self(4);
    /// The level of this release.
    pub const LATEST: Self = Self(5);

    /// Returns whether this is [`Self::FIRST`], which is left out of stored metadata.
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
    pub fn is_first(&self) -> bool {
        *self == Self::FIRST
    }

    /// Fails if a cluster of this level may not use a feature of the level `needed`.
    pub fn require(self, needed: Self, feature: impl fmt::Debug) -> Result<(), LevelTooLow> {
        if needed <= self {
            return Ok(());
        }
        Err(LevelTooLow {
            feature: format!("{feature:?}"),
            needed,
            level: self,
        })
    }

    /// Reads a level of the metadata. Refuses one above [`Self::LATEST`]: this release would drop the parts that it does not know.
    pub fn deserialize_supported<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let level = Self::deserialize(from)?;
        if level > Self::LATEST {
            return Err(de::Error::custom(format!(
                "the cluster has level {level}, and this release has level {}; start the node with a later release",
                Self::LATEST
            )));
        }
        Ok(level)
    }
}

impl Default for Level {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A feature that the level of the cluster does not allow.
#[derive(Clone, Debug, Error)]
#[error(
    "{feature} needs cluster level {needed}, and the cluster has level {level}; upgrade all nodes, and run chronosctl cluster finish-upgrade"
)]
pub struct LevelTooLow {
    feature: String,
    needed: Level,
    level: Level,
}

/// Returns the level from which on all replicas can read a hidden frame.
const fn of_frame(format: FrameFormat) -> Level {
    match format {
        FrameFormat::Hold1 | FrameFormat::Cancel1 | FrameFormat::Cancel2 | FrameFormat::Forget1 => {
            Level::FIRST
        }
        FrameFormat::Hold2 => Level::SCHEDULES,
        FrameFormat::Hold3 | FrameFormat::Commands1 => Level::CANCELS,
    }
}

const _: () = {
    let mut formats = FrameFormat::ALL.as_slice();
    while let [format, others @ ..] = formats {
        assert!(
            of_frame(*format).0 == Level::FIRST.0
                || matches!(
                    format,
                    FrameFormat::Hold2 | FrameFormat::Hold3 | FrameFormat::Commands1
                ),
            "no writer of frames checks the level of the cluster; add that check for this format"
        );
        formats = others;
    }
    assert!(
        storage::data_dir::FORMAT == Level::LATEST.0,
        "the format of a data folder is the level of its cluster"
    );
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_above_the_level_is_refused_with_the_command_that_allows_it() {
        Level::LATEST.require(Level::FIRST, "a").unwrap();
        Level::LATEST.require(Level::LATEST, "a").unwrap();
        let refused = Level::FIRST.require(Level::LATEST, "a").unwrap_err();
        let why = refused.to_string();
        assert!(why.contains("chronosctl cluster finish-upgrade"), "{why}");
    }
}

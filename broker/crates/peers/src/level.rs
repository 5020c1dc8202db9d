//! Cluster levels: what the nodes of a cluster may send to each other and store (ADR 15).
//!
//! A release has a level, and understands everything of that level and below. A cluster has a level, too, which only rises. Its nodes use nothing above
//! it, so that any release with that level can take part; they refuse releases below it. No node serves in a cluster below [`Level::FLOOR`], so only
//! features above that level need a check.
//!
//! | what | states its level in | is checked in |
//! |---|---|---|
//! | metadata commands, also those that create internal topics | `Command::level` | `Metadata::propose`, and again on the leader |
//! | calls between nodes | `Kind::level` | `Peer::start_call`, `Peer::notify` |
//! | requests to the controller | `ControlRequest::level` | `ClusterMember::control` |
//! | hidden frames | [`of_frame`] | the build |
//!
//! An optional field needs no level if the last release may drop it.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, de};
use storage::frame::FrameFormat;
use thiserror::Error;

/// The level of a release or of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u32);

impl Level {
    /// The level of metadata and releases that do not state one.
    pub const FIRST: Self = Self(1);
    /// The level of the last release. A cluster below it is migrated before its nodes register.
    pub const FLOOR: Self = Self(4);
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

/// The advice for a cluster below [`Level::FLOOR`] whose nodes run different releases.
pub const WAYS_TO_UPGRADE: &str = "either upgrade node by node to release 0.4.0, and run chronosctl cluster finish-upgrade there first, or stop all nodes, and start them all with the new release";

/// Returns the level from which on all replicas can read a hidden frame.
const fn of_frame(format: FrameFormat) -> Level {
    match format {
        FrameFormat::Hold1
        | FrameFormat::Hold2
        | FrameFormat::Hold3
        | FrameFormat::Cancel1
        | FrameFormat::Cancel2
        | FrameFormat::Forget1
        | FrameFormat::Commands1 => Level::FLOOR,
    }
}

const _: () = {
    let mut formats = FrameFormat::ALL.as_slice();
    while let [format, others @ ..] = formats {
        assert!(
            of_frame(*format).0 <= Level::FLOOR.0,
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

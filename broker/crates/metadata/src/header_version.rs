//! The version of the rules by which a topic treats the headers of produced records.

use common::partitioner::PartitionerSetting;
use serde::{Deserialize, Serialize};

/// The rules with which a topic was created. It keeps them, because its stored records and its producers rely on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HeaderVersion(u32);

impl HeaderVersion {
    /// The rules of topics from before cluster level 3: copied headers act again, and quotation marks are a part of a schedule key.
    pub const FIRST: Self = Self(1);
    /// The rules of topics from the cluster levels 3 and 4: a schedule key may lie in any partition, and a tombstone only cancels.
    pub const OF_LEVEL_3: Self = Self(3);
    /// The rules of a new topic.
    pub const LATEST: Self = Self(5);

    /// Returns the default of `chronos.schedule.partitioner`.
    pub fn default_partitioner(self) -> PartitionerSetting {
        if self > Self::OF_LEVEL_3 {
            PartitionerSetting::Auto
        } else {
            PartitionerSetting::Any
        }
    }

    /// Returns whether this is [`Self::FIRST`], which is left out of stored metadata.
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
    pub fn is_first(&self) -> bool {
        *self == Self::FIRST
    }
}

impl Default for HeaderVersion {
    fn default() -> Self {
        Self::FIRST
    }
}

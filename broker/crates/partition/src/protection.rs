//! Says who keeps records beyond the retention of their topic.

use std::fmt;

use common::units::Offset;
use serde::{Deserialize, Serialize};
use storage::log::{NeededRecords, NeededSegments};

/// The reader for which records are kept.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Protector {
    /// A forward job. Its id is empty if it may not be shown.
    ForwardJob(String),
    /// A share group. Its id is empty if it may not be shown, or is not known.
    ShareGroup(String),
    /// The operator, who has not redriven the dead letters yet.
    DeadLetters,
    /// Any reader: the node does not know yet which records are needed.
    Unknown,
    /// Consumers after a restore, or in a test that has moved the clock.
    Consumers,
}

impl Protector {
    /// Returns whether the records are known to be unfinished work. An operator can then end the protection.
    pub fn has_work(&self) -> bool {
        !matches!(self, Self::Unknown | Self::Consumers)
    }
}

impl fmt::Display for Protector {
    /// Names the protected records.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = |kind: &str, id: &str| match id {
            "" => format!("a {kind}"),
            id => format!("the {kind} {}", id.escape_debug()),
        };
        match self {
            Self::ForwardJob(id) => write!(
                f,
                "records that {} has not forwarded",
                named("forward job", id)
            ),
            Self::ShareGroup(id) => write!(
                f,
                "records that {} has not finished",
                named("share group", id)
            ),
            Self::DeadLetters => f.write_str("open dead letters"),
            Self::Unknown => f.write_str("records that share groups may not have finished"),
            Self::Consumers => f.write_str("records that consumers may not have read"),
        }
    }
}

/// Records that outlive the retention of their topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protection {
    /// The reader that needs them.
    pub by: Protector,
    /// The records, and the limits of the protection.
    pub records: NeededRecords,
}

impl Protection {
    /// Returns whether a protected record can lie between `start` and `end`.
    pub fn covers_any(&self, start: Offset, end: Offset) -> bool {
        self.records.from.max(start) < end
    }
}

/// The expired segments that the last retention check has kept for unfinished work.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeldBack {
    /// Their size.
    pub bytes: u64,
    /// The readers that need a record of them.
    pub by: Vec<Protector>,
}

impl HeldBack {
    pub(crate) fn of(segments: NeededSegments, protections: &[Protection]) -> Self {
        let needing = protections.iter().filter(|protection| {
            protection.by.has_work() && protection.records.from < segments.visible_end
        });
        Self {
            bytes: segments.bytes,
            by: needing.map(|protection| protection.by.clone()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_readers_with_work_in_the_expired_segments_are_named() {
        let group = |id: &str| Protector::ShareGroup(id.into());
        let protections = [
            (group("slow"), 9),
            (group("fast"), 10),
            (Protector::Unknown, 0),
        ];
        let protections = protections.map(|(by, from)| Protection {
            by,
            records: NeededRecords {
                from: Offset(from),
                ..NeededRecords::ALL
            },
        });
        let segments = NeededSegments {
            bytes: 500,
            visible_end: Offset(10),
        };
        assert_eq!(HeldBack::of(segments, &protections).by, [group("slow")]);
        assert_eq!(
            HeldBack::of(NeededSegments::default(), &protections),
            HeldBack::default()
        );
    }
}

//! The limits of the rate at which replicas copy that are not in sync: ours for all of them, and Kafka's for those that a topic lists.

use common::units::NodeId;

use crate::{COPY_RATE, ConfigError, FOLLOWER_RATE, LEADER_RATE, Loaded, list_items};

/// The setting of a topic that lists the leaders with a limit.
pub const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
/// The setting of a topic that lists the followers with a limit.
pub const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// The limits of a node, in bytes per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyRates {
    /// [`COPY_RATE`]
    pub all: Option<u64>,
    /// [`LEADER_RATE`]
    pub leader: Option<u64>,
    /// [`FOLLOWER_RATE`]
    pub follower: Option<u64>,
}

impl CopyRates {
    pub(super) fn read(l: &Loaded) -> Result<Self, ConfigError> {
        // Kafka's default is the largest number.
        let of_kafka = |key| Ok(Some(l.number(key)?).filter(|rate| *rate < u64::MAX / 2));
        Ok(Self {
            all: l.optional(COPY_RATE)?.map(i64::unsigned_abs),
            leader: of_kafka(LEADER_RATE)?,
            follower: of_kafka(FOLLOWER_RATE)?,
        })
    }
}

/// Returns whether a list of throttled replicas has the replica of a partition on a node.
pub fn lists(list: &str, partition: i32, node: NodeId) -> bool {
    let is_replica = |item: &str| {
        let numbers = item.split_once(':');
        numbers.is_some_and(|(a, b)| (a.parse(), b.parse()) == (Ok(partition), Ok(node)))
    };
    let mut items = list.split(',').map(str::trim);
    items.any(|item| item == "*" || is_replica(item))
}

/// Returns why a list of throttled replicas is refused, or `None` if it is allowed.
pub(super) fn refuse_list(list: &str) -> Option<&'static str> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let is_replica = |item: &&str| {
        let numbers = item.split_once(':');
        item.is_empty() || numbers.is_some_and(|(a, b)| is_number(a) && is_number(b))
    };
    let items = list_items(list);
    let is_valid = items == ["*"] || items.iter().all(is_replica);
    (!is_valid).then_some("expected *, or PARTITION:NODE separated by commas")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_names_all_replicas_or_pairs_of_partition_and_node() {
        for (list, has_it) in [
            ("*", true),
            ("0:1, 3:2", true),
            ("2:3,13:2", false),
            ("", false),
        ] {
            assert_eq!(refuse_list(list), None, "{list}");
            assert_eq!(lists(list, 3, NodeId(2)), has_it, "{list}");
        }
        for wrong in ["x", "3", "*,0:1", "0:-1", "0:1:2"] {
            assert!(refuse_list(wrong).is_some(), "{wrong}");
        }
    }
}

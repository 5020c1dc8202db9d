//! Decides when a cluster below [`Level::FLOOR`] is raised to that level (ADR 15).
//!
//! The nodes of such a cluster run only Raft, and keep asking the controller to register them. The controller raises the level when all of them ask,
//! and their settings allow it. Until then it changes no metadata, and no node opens a partition, so each node can go back to its earlier release.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use common::units::NodeId;
use metadata::Image;
use peers::level::{Level, WAYS_TO_UPGRADE};
use serde::{Deserialize, Serialize};
use settings::{SettingValues, UPGRADE_WITHOUT};
use tokio::time::Instant;

use super::{ComparedSettings, SettingsOfNodes, check_settings};

/// A node that has not asked for this time may have gone back to its earlier release. Each silent address delays the next request of a node.
const REQUEST_VALID_FOR: Duration = Duration::from_secs(30);

/// Why a cluster is not migrated, in words for the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Obstacle {
    /// The nodes wait until the operator has removed the cause.
    Wait(String),
    /// Nodes of an earlier release serve the cluster. A node of this release must end: it could become their controller, and would decide nothing.
    MixedReleases(String),
}

/// A node of this release that waits for the migration.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MigratingNode {
    pub(crate) settings: ComparedSettings,
    /// The nodes that the operator has given up in the settings of this node.
    pub(crate) without: BTreeSet<NodeId>,
}

/// A node's request to be registered.
#[derive(Debug)]
struct Request {
    node: MigratingNode,
    received_at: Instant,
}

/// The state of a migration on the controller.
#[derive(Debug, Default)]
pub(crate) struct Migration {
    /// The last request of each node that waits.
    requests: BTreeMap<NodeId, Request>,
}

impl Migration {
    /// Notes that a node asks to be registered.
    pub(crate) fn on_request(&mut self, id: NodeId, node: MigratingNode, now: Instant) {
        let request = Request {
            node,
            received_at: now,
        };
        self.requests.insert(id, request);
    }

    /// Returns the shared settings of the migrated cluster, or why it is not migrated. The `earlier` nodes run the last release.
    pub(crate) fn check(
        &mut self,
        image: &Image,
        earlier: &[NodeId],
        now: Instant,
    ) -> Result<SettingValues, Obstacle> {
        self.requests
            .retain(|_, request| now - request.received_at <= REQUEST_VALID_FOR);
        let requests = &self.requests;
        let is_given_up = |id: &NodeId| {
            requests
                .values()
                .any(|request| request.node.without.contains(id))
        };
        let needed = || image.brokers.keys().filter(|id| !is_given_up(id));
        if let Some(node) = needed().find(|id| earlier.contains(id)) {
            let why = mixed_releases(&format!("node {node}"));
            return Err(Obstacle::MixedReleases(why));
        }
        let mut reasons = Vec::new();
        let missing = needed().filter(|id| !requests.contains_key(id));
        let missing: Vec<String> = missing.map(ToString::to_string).collect();
        if !missing.is_empty() {
            reasons.push(format!(
                "node {} must start with this release and its data; {WAYS_TO_UPGRADE}; if a node never returns, restart one of the others with {UPGRADE_WITHOUT}={}",
                missing.join(" and node "),
                missing.join(",")
            ));
        }
        let settings: SettingsOfNodes = requests
            .iter()
            .map(|(id, request)| (*id, request.node.settings.clone()))
            .collect();
        match check_settings(image, &settings) {
            Ok(shared) if reasons.is_empty() => return Ok(shared),
            Ok(_) => {}
            Err(refusals) => reasons.extend(refusals),
        }
        Err(Obstacle::Wait(format!(
            "the cluster has level {}, and serves clients after its migration to level {}: {}. Nothing has changed, so all nodes can still go back to their earlier release",
            image.level,
            Level::FLOOR,
            reasons.join(". ")
        )))
    }
}

/// Returns why a node of this release cannot run beside `other`, a node of the last release whose upgrade was never finished.
pub(crate) fn mixed_releases(other: &str) -> String {
    format!(
        "the cluster is below level {}, and its nodes run different releases: {other} runs an earlier one; {WAYS_TO_UPGRADE}",
        Level::FLOOR
    )
}

#[cfg(test)]
mod tests {
    use metadata::{Command, HeaderVersion, SHARE_GROUP_STATE};

    use super::*;

    fn why_it_waits(migration: &mut Migration, image: &Image, now: Instant) -> String {
        match migration.check(image, &[], now) {
            Err(Obstacle::Wait(why)) => why,
            other => panic!("{other:?}"),
        }
    }

    fn node(retention: &str, without: &[NodeId]) -> MigratingNode {
        let mut node = MigratingNode::default();
        node.settings
            .shared
            .insert("log.retention.ms".into(), retention.into());
        node.without.extend(without);
        node
    }

    /// Returns a migration for which nodes 1 and 2 have asked.
    fn of_two_nodes(now: Instant) -> Migration {
        let mut migration = Migration::default();
        for id in [NodeId(1), NodeId(2)] {
            migration.on_request(id, node("5", &[]), now);
        }
        migration
    }

    #[test]
    fn it_waits_until_all_nodes_ask_at_the_same_time() {
        let image = Image::of_three_nodes_at_first_level(&[NodeId(3)]);
        let now = Instant::now();
        let mut migration = of_two_nodes(now);
        let why = why_it_waits(&mut migration, &image, now);
        assert!(
            why.contains("node 3 must start") && why.contains(WAYS_TO_UPGRADE),
            "{why}"
        );
        migration.on_request(NodeId(3), node("5", &[]), now + REQUEST_VALID_FOR);
        let shared = migration
            .check(&image, &[], now + REQUEST_VALID_FOR)
            .unwrap();
        assert_eq!(shared, node("5", &[]).settings.shared);
        let why = why_it_waits(&mut migration, &image, now + 2 * REQUEST_VALID_FOR);
        assert!(why.contains("cluster.upgrade.without.nodes=1,2"), "{why}");
    }

    #[test]
    fn one_node_can_give_up_another_whose_settings_count_if_it_returns() {
        let image = Image::of_three_nodes_at_first_level(&[]);
        let now = Instant::now();
        let mut migration = of_two_nodes(now);
        migration.on_request(NodeId(2), node("5", &[NodeId(3)]), now);
        migration.check(&image, &[], now).unwrap();
        migration.on_request(NodeId(3), node("6", &[]), now);
        let why = why_it_waits(&mut migration, &image, now);
        assert!(
            why.contains("it is 5 on nodes 1, 2, and 6 on node 3"),
            "{why}"
        );
    }

    #[test]
    fn only_a_needed_node_of_the_last_release_makes_the_cluster_a_mixed_one() {
        let image = Image::of_three_nodes_at_first_level(&[]);
        let now = Instant::now();
        let mut migration = of_two_nodes(now);
        let earlier = [NodeId(3), NodeId(7)];
        let mixed = Obstacle::MixedReleases(mixed_releases("node 3"));
        assert_eq!(migration.check(&image, &earlier, now), Err(mixed));
        migration.on_request(NodeId(2), node("5", &[NodeId(3)]), now);
        migration.check(&image, &earlier, now).unwrap();
    }

    #[test]
    fn a_topic_with_the_name_of_an_internal_one_stops_it() {
        let mut image = Image::of_three_nodes_at_first_level(&[]);
        let now = Instant::now();
        image.apply(Command::CreateTopic {
            name: SHARE_GROUP_STATE.into(),
            topic_id: common::units::TopicId::from_u128(1),
            assignments: vec![vec![NodeId(1)]],
            configs: [].into(),
            header_version: HeaderVersion::FIRST,
        });
        let mut migration = of_two_nodes(now);
        migration.on_request(NodeId(3), node("5", &[]), now);
        let why = why_it_waits(&mut migration, &image, now);
        assert!(why.contains(SHARE_GROUP_STATE), "{why}");
    }
}

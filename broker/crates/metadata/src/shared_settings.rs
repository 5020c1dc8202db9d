//! The settings that belong to the cluster: the defaults of topics (ADR 15).
//!
//! Each node declares the values of its settings file. A value becomes the agreed one when all registered nodes have declared it, and stays until they all
//! declare another.

use std::{collections::BTreeMap, sync::Arc};

use common::units::NodeId;
use peers::level::Level;
use serde::{Deserialize, Serialize};
use settings::{MIN_INSYNC, SettingValues, UNCLEAN_ELECTIONS};

use crate::{REPLICAS, image::Image, outcome::Outcome};

/// The shared settings of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedSettings {
    /// The values that apply on all nodes, unless a client has set others.
    pub agreed: SettingValues,
    /// The values that each node has declared last, by its id.
    pub files: BTreeMap<NodeId, SettingValues>,
}

impl SharedSettings {
    pub(super) fn is_empty(&self) -> bool {
        self.agreed.is_empty() && self.files.is_empty()
    }
}

impl Image {
    /// Returns whether the metadata has the defaults of topics. A node that runs alone uses those of its settings file.
    pub fn shares_settings(&self) -> bool {
        !self.level.is_first()
    }

    /// Returns `min.insync.replicas` of a partition that has so many replicas (before a move), in a topic with these settings.
    pub fn min_insync_replicas(
        &self,
        configs: &BTreeMap<String, String>,
        replicas: usize,
    ) -> usize {
        let value = self.cluster_value(configs, MIN_INSYNC);
        let value = value.and_then(|text| text.trim().parse().ok());
        // A record is acked when two nodes have it, so that one can be lost.
        value.unwrap_or(if replicas >= REPLICAS { 2 } else { 1 })
    }

    /// Returns whether a replica that may lack committed records can lead a topic's partition. A default of the cluster is meant to let another
    /// replica lead. So only the topic's own setting counts if there is none: a replica that a move adds may be empty.
    pub fn allows_unclean_elections(
        &self,
        configs: &BTreeMap<String, String>,
        has_other_replica: bool,
    ) -> bool {
        let value = self.cluster_value(configs, UNCLEAN_ELECTIONS);
        (has_other_replica || configs.contains_key(UNCLEAN_ELECTIONS))
            && value.is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
    }

    /// Returns a topic's setting, or the one that a client has set for all nodes, or the agreed one. Values of single nodes do not count.
    fn cluster_value<'a>(
        &'a self,
        configs: &'a BTreeMap<String, String>,
        key: &str,
    ) -> Option<&'a String> {
        let of_clients = || self.broker_configs.get("")?.get(key);
        let agreed = || self.shared_settings.agreed.get(key);
        configs.get(key).or_else(of_clients).or_else(agreed)
    }

    /// Raises the level, and migrates the metadata of the levels that it passes. `settings` count only if the cluster had no shared ones: afterwards, only
    /// the declarations of all nodes change them.
    ///
    /// A start applies stored entries again, so the result for a stored level must never change.
    pub(super) fn raise_level(&mut self, level: Level, settings: SettingValues) -> Outcome {
        let before = self.level;
        let shared_before = self.shares_settings();
        let passes = |step: Level| before < step && step <= level;
        if self.has_members() && passes(Level(3)) {
            self.free_lost_ids();
        }
        if self.has_members() && passes(Level(4)) {
            // Below level 3, all topics forgot ended schedules.
            self.keep_ended_rule(before < Level(3));
        }
        self.level = self.level.max(level);
        if self.shares_settings() && !shared_before {
            if !self.has_members() {
                self.share_settings_of_founder(&settings);
            }
            let files = self.brokers.keys().map(|node| (*node, settings.clone()));
            self.shared_settings = Arc::new(SharedSettings {
                files: files.collect(),
                agreed: settings,
            });
        }
        Outcome::Done
    }

    /// Raises the level in a recovery. If the cluster had no shared settings, the values that the survivor declares at its next start become the agreed
    /// ones: the command may lack some of them, and so may the new nodes.
    pub fn raise_level_for_survivor(&mut self, node: NodeId) {
        self.raise_level(Level::LATEST, SettingValues::new());
        let files = &mut Arc::make_mut(&mut self.shared_settings).files;
        files.retain(|id, file| *id == node || !file.is_empty());
    }

    /// Gives all nodes the values that clients have set for the founder while it ran alone. They have applied to all of its topics.
    fn share_settings_of_founder(&mut self, shared: &SettingValues) {
        let founder = self.controller.to_string();
        let Some(of_founder) = self.broker_configs.get_mut(&founder) else {
            return;
        };
        let moved: SettingValues = of_founder
            .extract_if(.., |name, _| shared.contains_key(name))
            .collect();
        self.broker_configs
            .entry(String::new())
            .or_default()
            .extend(moved);
        self.broker_configs.retain(|_, set| !set.is_empty());
    }

    pub(super) fn declare_settings(&mut self, node: NodeId, settings: SettingValues) -> Outcome {
        let shared = Arc::make_mut(&mut self.shared_settings);
        if shared.files.get(&node).is_some_and(SettingValues::is_empty) {
            shared.agreed.clone_from(&settings);
        }
        shared.files.insert(node, settings);
        self.agree_on_settings();
        Outcome::Done
    }

    /// Returns a setting that gets another value when a node is removed, and that value.
    pub fn setting_changed_without(&self, node: NodeId) -> Option<(String, String)> {
        let mut after = self.clone();
        after.brokers.remove(&node);
        after.agree_on_settings();
        let mut agreed = after.shared_settings.agreed.clone().into_iter();
        agreed.find(|(name, value)| self.shared_settings.agreed.get(name) != Some(value))
    }

    /// Forgets the files of removed nodes, and takes over the values that all nodes have declared.
    pub(super) fn agree_on_settings(&mut self) {
        let SharedSettings { agreed, files } = Arc::make_mut(&mut self.shared_settings);
        files.retain(|node, _| self.brokers.contains_key(node));
        if files.len() < self.brokers.len() {
            return;
        }
        for (name, value) in files.values().next().into_iter().flatten() {
            if files.values().all(|file| file.get(name) == Some(value)) {
                agreed.insert(name.clone(), value.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterChange, Command};

    const RETENTION: &str = "log.retention.ms";

    fn values(pairs: &[(&str, &str)]) -> SettingValues {
        let pairs = pairs.iter();
        pairs.map(|(k, v)| ((*k).into(), (*v).into())).collect()
    }

    fn cluster(settings: &[(&str, &str)]) -> Image {
        let mut image = Image::of_three_nodes_at_first_level(&[NodeId(3)]);
        image.apply(Command::RaiseLevel {
            level: Level::FLOOR,
            settings: values(settings),
        });
        image
    }

    /// Returns the agreed retention after a node has declared its own.
    fn declare(image: &mut Image, node: NodeId, retention: &str) -> String {
        let settings = values(&[(RETENTION, retention)]);
        image.apply(Command::DeclareSettings { node, settings });
        image.shared_settings.agreed[RETENTION].clone()
    }

    #[test]
    fn a_value_applies_when_all_nodes_have_it_lost_ones_too() {
        let mut image = cluster(&[(RETENTION, "-1")]);
        assert_eq!(declare(&mut image, NodeId(1), "5"), "-1");
        assert_eq!(declare(&mut image, NodeId(2), "5"), "-1");
        assert_eq!(declare(&mut image, NodeId(7), "5"), "-1", "no such node");
        assert_eq!(declare(&mut image, NodeId(3), "5"), "5");
        assert_eq!(declare(&mut image, NodeId(3), "-1"), "5");
    }

    #[test]
    fn a_node_counts_from_its_registration_until_its_removal() {
        let mut image = cluster(&[(RETENTION, "-1")]);
        let brokers = BTreeMap::from([(NodeId(4), image.brokers[&NodeId(1)].clone())]);
        image.apply(Command::ChangeCluster(ClusterChange {
            brokers,
            ..ClusterChange::default()
        }));
        for node in 1..=3 {
            assert_eq!(declare(&mut image, NodeId(node), "5"), "-1");
        }
        let changed = Some((RETENTION.to_owned(), "5".to_owned()));
        assert_eq!(image.setting_changed_without(NodeId(4)), changed);
        assert_eq!(image.setting_changed_without(NodeId(1)), None);
        image.apply(Command::ChangeCluster(ClusterChange {
            removed: vec![NodeId(4)],
            ..ClusterChange::default()
        }));
        assert_eq!(image.shared_settings.agreed[RETENTION], "5");
    }

    #[test]
    fn a_value_that_a_client_has_set_for_the_founder_applies_to_all_nodes() {
        let (retention, own) = (
            values(&[(RETENTION, "-1")]),
            values(&[("max.connections", "5")]),
        );
        let mut image = Image::default();
        image.controller = NodeId(1);
        let both = retention.clone().into_iter().chain(own.clone());
        image.broker_configs.insert("1".into(), both.collect());
        image.apply(Command::RaiseLevel {
            level: Level::FLOOR,
            settings: values(&[(RETENTION, "5")]),
        });
        let expected = [(String::new(), retention), ("1".into(), own)];
        assert_eq!(image.broker_configs, expected.into());
    }

    #[test]
    fn a_repeated_raise_changes_no_setting() {
        let mut image = cluster(&[(RETENTION, "-1")]);
        image.apply(Command::RaiseLevel {
            level: Level::FLOOR,
            settings: values(&[(RETENTION, "5")]),
        });
        assert_eq!(image.shared_settings.agreed[RETENTION], "-1");
    }

    #[test]
    fn a_further_level_keeps_the_agreed_and_the_declared_values() {
        let mut image = cluster(&[(RETENTION, "-1")]);
        declare(&mut image, NodeId(3), "5");
        let before = Arc::clone(&image.shared_settings);
        image.apply(Command::RaiseLevel {
            level: Level::LATEST,
            settings: values(&[(RETENTION, "5")]),
        });
        assert_eq!(
            (image.level, image.shared_settings),
            (Level::LATEST, before)
        );
    }

    #[test]
    fn a_recovery_that_raises_the_level_keeps_the_agreed_values() {
        let mut image = cluster(&[(RETENTION, "-1")]);
        declare(&mut image, NodeId(3), "5");
        image.raise_level_for_survivor(NodeId(3));
        assert_eq!(image.level, Level::LATEST);
        assert_eq!(declare(&mut image, NodeId(3), "5"), "-1");
    }

    #[test]
    fn three_replicas_need_two_in_sync_unless_a_value_is_set() {
        let none = BTreeMap::new();
        let unset = cluster(&[(MIN_INSYNC, "")]);
        let by_replicas = [1, 2, 3, 5].map(|n| unset.min_insync_replicas(&none, n));
        assert_eq!(by_replicas, [1, 1, 2, 2]);
        let mut image = cluster(&[(MIN_INSYNC, "1")]);
        assert_eq!(image.min_insync_replicas(&none, 3), 1);
        let set = values(&[(MIN_INSYNC, "3")]);
        image.broker_configs.insert(String::new(), set);
        assert_eq!(image.min_insync_replicas(&none, 3), 3);
        let own = values(&[(MIN_INSYNC, "2")]);
        assert_eq!(image.min_insync_replicas(&own, 3), 2);
    }

    #[test]
    fn the_files_of_all_nodes_can_allow_unclean_elections() {
        let image = cluster(&[(UNCLEAN_ELECTIONS, "true")]);
        let own = |value| values(&[(UNCLEAN_ELECTIONS, value)]);
        assert!(image.allows_unclean_elections(&BTreeMap::new(), true));
        assert!(!image.allows_unclean_elections(&own("false"), true));
        assert!(!image.allows_unclean_elections(&BTreeMap::new(), false));
        assert!(image.allows_unclean_elections(&own("true"), false));
    }

    #[test]
    fn the_values_of_a_survivor_become_the_agreed_ones() {
        let mut image = Image::of_three_nodes_at_first_level(&[]);
        image.raise_level_for_survivor(NodeId(3));
        let retention = |ms: &str| SettingValues::from([("log.retention.ms".into(), ms.into())]);
        for (node, ms) in [(1, "5"), (3, "-1"), (1, "6")] {
            image.declare_settings(NodeId(node), retention(ms));
        }
        assert_eq!(image.shared_settings.agreed, retention("-1"));
        assert_eq!(image.setting_changed_without(NodeId(2)), None);
    }
}

//! Compares the releases and the settings of the nodes: for `health`, and before an upgrade is finished.

use std::collections::BTreeMap;

use cluster::upgrade::{self, ComparedSettings, SettingsOfNodes, value_on_nodes};
use common::units::NodeId;
use metadata::Image;
use peers::level::Level;
use settings::{SettingValues, join_address};

use super::{Problem, Reason, problem};
use crate::report::{NoReport, Reports};

/// Returns the settings that differ, and a reminder if the level of the cluster could be higher.
pub(super) fn problems(image: &Image, reports: &Reports) -> Vec<Problem> {
    let mut found = differing_settings(image, reports);
    found.extend(set_for_one_node(image));
    found.extend(shared_addresses(image));
    let level_of = |node: &NodeId| reports.get(node)?.as_ref().ok().map(|report| report.level);
    let lowest = image.brokers.keys().map(level_of).min().flatten();
    if let Some(lowest) = lowest.filter(|lowest| *lowest > image.level && image.has_members()) {
        let why = format!(
            "all nodes run a release of level {lowest}, and the cluster has level {}; when no node has to go back to the earlier release, run chronosctl cluster finish-upgrade",
            image.level
        );
        found.push(problem(Reason::UpgradeNotFinished, "", why));
    }
    found
}

/// Returns the defaults of topics that clients have set for single nodes. Their topics change with the leader.
fn set_for_one_node(image: &Image) -> impl Iterator<Item = Problem> {
    let nodes = image.brokers.keys().filter(|_| image.brokers.len() > 1);
    nodes.flat_map(|node| {
        let set = image.broker_configs.get(&node.to_string()).into_iter().flatten();
        let shared = set.filter(|(name, _)| image.shared_settings.agreed.contains_key(*name));
        shared.map(move |(name, value)| {
            let why = format!("it is {value} only while node {node} leads; with kafka-configs, delete it there, and set it for all brokers");
            problem(Reason::SettingsDiffer, name, why)
        })
    })
}

/// Returns the addresses that several live nodes advertise. Calls for one of them reach another.
fn shared_addresses(image: &Image) -> impl Iterator<Item = Problem> {
    let mut advertised: BTreeMap<_, Vec<NodeId>> = BTreeMap::new();
    for (node, broker) in image.live_brokers() {
        let Some(member) = &broker.member else {
            continue;
        };
        let of_clients = join_address(&broker.host, broker.port);
        for address in [
            ("advertised.listeners", of_clients),
            ("cluster.advertised", member.address.clone()),
        ] {
            advertised.entry(address).or_default().push(node);
        }
    }
    advertised.retain(|_, nodes| nodes.len() > 1);
    advertised.into_iter().map(|((name, address), nodes)| {
        let given = value_on_nodes(&address, &nodes);
        let why = format!("it is {given}; give each node its own address");
        problem(Reason::SettingsDiffer, name, why)
    })
}

/// Checks whether the cluster can get the level of this release. Returns the shared settings of all nodes, or all reasons against it.
pub fn check_upgrade(image: &Image, reports: &Reports) -> Result<SettingValues, Vec<String>> {
    let mut reasons = Vec::new();
    for node in image.brokers.keys() {
        match reports.get(node) {
            Some(Ok(report)) if report.level >= Level::LATEST => {}
            Some(Ok(report)) => reasons.push(format!(
                "node {node} runs version {}, which has level {}; upgrade it",
                report.version, report.level
            )),
            Some(Err(NoReport::Starting)) => reasons.push(format!("node {node} is starting; wait until it is ready")),
            Some(Err(NoReport::Silent)) | None => reasons.push(format!(
                "node {node} does not respond, so its release is not known; start it, or run chronosctl cluster remove {node}"
            )),
        }
    }
    match upgrade::check_settings(image, &settings_of_nodes(image, reports)) {
        Ok(shared) if reasons.is_empty() => return Ok(shared),
        Ok(_) => {}
        Err(refusals) => reasons.extend(refusals),
    }
    Err(reasons)
}

/// Returns the settings of all nodes. A node without a report counts with the values that it has declared.
fn settings_of_nodes(image: &Image, reports: &Reports) -> SettingsOfNodes {
    let of_node = |node: &NodeId| match reports.get(node) {
        Some(Ok(report)) => report.settings.clone(),
        _ => ComparedSettings {
            shared: image
                .shared_settings
                .files
                .get(node)
                .cloned()
                .unwrap_or_default(),
            own: SettingValues::new(),
        },
    };
    image
        .brokers
        .keys()
        .map(|node| (*node, of_node(node)))
        .collect()
}

/// Returns a problem for each setting of which nodes have different values.
fn differing_settings(image: &Image, reports: &Reports) -> Vec<Problem> {
    let settings = settings_of_nodes(image, reports);
    let problems = upgrade::differences(&settings).into_iter().map(|(name, values)| {
        let meanwhile = match image.shared_settings.agreed.get(name).map(String::as_str) {
            Some("") => "it counts as not set".to_owned(),
            Some(agreed) => format!("it counts as {agreed}"),
            None => "each node uses its own".to_owned(),
        };
        let why = format!(
            "it is {values}; give all nodes the same value, and reload or restart them (until then, {meanwhile})"
        );
        problem(Reason::SettingsDiffer, name, why)
    });
    problems.collect()
}

#[cfg(test)]
mod tests {
    use metadata::Command;
    use settings::{Config, MIN_INSYNC, load};

    use super::*;
    use crate::report::NodeReport;

    fn report(set: &[&str]) -> NodeReport {
        let set: Vec<String> = set.iter().map(|s| (*s).to_owned()).collect();
        let config = Config::new(load(None, &[], &set).unwrap()).unwrap();
        NodeReport {
            level: Level::LATEST,
            settings: ComparedSettings {
                shared: config.shared_values(),
                own: config.own_values(),
            },
            ..NodeReport::default()
        }
    }

    /// Returns the reports of two nodes with default settings, and this one of node 3.
    fn reports(third: Result<NodeReport, NoReport>) -> Reports {
        Reports::from([
            (NodeId(1), Ok(report(&[]))),
            (NodeId(2), Ok(report(&[]))),
            (NodeId(3), third),
        ])
    }

    #[test]
    fn an_address_of_two_nodes_is_reported() {
        let mut image = Image::of_three_nodes(&[]);
        assert_eq!(shared_addresses(&image).count(), 0);
        image
            .brokers
            .insert(NodeId(3), image.brokers[&NodeId(2)].clone());
        let found: Vec<_> = shared_addresses(&image).map(|p| p.to_string()).collect();
        assert_eq!(found.len(), 2);
        assert!(found[0].contains("on nodes 2, 3"), "{found:?}");
    }

    fn reasons(image: &Image, reports: &Reports) -> Vec<Reason> {
        problems(image, reports).iter().map(|p| p.reason).collect()
    }

    #[test]
    fn an_upgrade_can_be_finished_when_all_nodes_have_the_level() {
        let mut image = Image::of_three_nodes(&[]);
        let all = reports(Ok(report(&[])));
        assert_eq!(reasons(&image, &all), [Reason::UpgradeNotFinished]);
        let earlier = serde_json::from_str(r#"{"version":"0.4.0","level":4}"#).unwrap();
        for (third, expected) in [
            (Ok(earlier), "node 3 runs version 0.4.0, which has level 4"),
            (Err(NoReport::Silent), "node 3 does not respond"),
            (Err(NoReport::Starting), "node 3 is starting"),
        ] {
            let reports = reports(third);
            assert_eq!(reasons(&image, &reports), []);
            let why = check_upgrade(&image, &reports).unwrap_err();
            assert!(why.len() == 1 && why[0].contains(expected), "{why:?}");
        }
        let settings = check_upgrade(&image, &all).unwrap();
        assert_eq!(settings, report(&[]).settings.shared);
        let level = Level::LATEST;
        image.apply(Command::RaiseLevel { level, settings });
        assert_eq!(reasons(&image, &all), []);
    }

    #[test]
    fn a_setting_that_differs_is_named_with_its_nodes_and_stops_the_upgrade() {
        let image = Image::of_three_nodes(&[]);
        for (set, expected) in [
            (
                "log.retention.hours=1",
                "log.retention.ms: it is 3600000 on node 3, and 604800000 on nodes 1, 2",
            ),
            (
                "authorizer.class.name=StandardAuthorizer",
                "authorizer.class.name: it is not set on nodes 1, 2, and StandardAuthorizer on node 3",
            ),
            (
                "allow.everyone.if.no.acl.found=true",
                "allow.everyone.if.no.acl.found: it is false on nodes 1, 2, and true on node 3",
            ),
            (
                "super.users=User:ann",
                "super.users: it is not set on nodes 1, 2, and a list",
            ),
        ] {
            let reports = reports(Ok(report(&[set])));
            assert!(reasons(&image, &reports).contains(&Reason::SettingsDiffer));
            let why = check_upgrade(&image, &reports).unwrap_err();
            assert!(why.len() == 1 && why[0].starts_with(expected), "{why:?}");
        }
    }

    #[test]
    fn a_lost_node_that_keeps_a_value_from_being_agreed_is_named() {
        let mut image = Image::of_three_nodes_at_first_level(&[NodeId(3)]);
        image.apply(Command::RaiseLevel {
            level: Level::LATEST,
            settings: report(&["log.retention.ms=-1"]).settings.shared,
        });
        let found = problems(&image, &reports(Err(NoReport::Silent)));
        let why = &found[0].message;
        assert!(
            why.contains("-1 on node 3") && why.contains("it counts as -1"),
            "{why}"
        );
    }

    #[test]
    fn a_value_for_one_node_that_the_upgrade_would_drop_stops_it() {
        let mut image = Image::of_three_nodes(&[]);
        let set = SettingValues::from([(MIN_INSYNC.into(), "3".into())]);
        image.broker_configs.insert("2".into(), set);
        let why = check_upgrade(&image, &reports(Ok(report(&[])))).unwrap_err();
        assert!(why[0].contains("is set for node 2 alone"), "{why:?}");
    }
}

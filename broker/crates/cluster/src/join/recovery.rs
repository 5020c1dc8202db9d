//! Makes a stopped node the only voter of its cluster, after most voters have lost their disks (ADR 23).

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, bail, ensure};
use common::units::NodeId;
use futures::future::join_all;
use metadata::{Image, PartitionState, RaftNode, StoppedMetadata, leader_epochs};
use peers::{CallError, Identity, Peers, Transport, level::Level, outdated_node};
use settings::{ClusterConfig, DELIVERIES_PAUSED};
use storage::{data_dir::DataDir, disk::RealDisk, log};

use super::{
    awaited_nodes::AwaitedNodes, member_file::MemberFile, names::addresses_of, other_members,
    seeds::ask,
};

/// The state of the cluster's partitions on the surviving node.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SurvivingPartitions {
    /// The number of partitions whose replica was in sync, as far as the node knows.
    pub in_sync: usize,
    /// The partitions whose replica was not in sync.
    pub behind: Vec<String>,
    /// The partitions whose replica was in sync, but whose files are missing, too short or known to be damaged.
    pub damaged: Vec<String>,
    /// The partitions of which the node has no replica.
    pub absent: Vec<String>,
}

/// A recovery that has not changed anything yet.
#[derive(Debug)]
pub struct Recovery {
    node: NodeId,
    dir: PathBuf,
    file: MemberFile,
    metadata: StoppedMetadata,
}

impl Recovery {
    /// Reads the locked folder of a node. Returns `None` if the node needs no other one to start.
    pub fn read(dir: &Path, node: NodeId) -> anyhow::Result<Option<Self>> {
        let file = MemberFile::open(dir)?.with_context(|| {
            format!("node {node} has no data of a cluster, so there is nothing to recover; use a node that has its disk")
        })?;
        ensure!(
            file.content.last_registered.is_some(),
            "node {node} has never completed a start in its cluster, so it has no data; use another node"
        );
        super::outdated::check_unmarked(dir)?;
        let metadata = StoppedMetadata::read(dir)?;
        if metadata.voters == BTreeSet::from([file.content.raft_id]) {
            return Ok(None);
        }
        Ok(Some(Self {
            node,
            dir: dir.to_owned(),
            file,
            metadata,
        }))
    }

    /// Returns the other nodes of the cluster.
    pub fn other_nodes(&self) -> Vec<NodeId> {
        let all = self.metadata.image.brokers.keys().copied();
        all.filter(|id| *id != self.node).collect()
    }

    /// Returns the address at which the other nodes call this one.
    fn address(&self) -> anyhow::Result<String> {
        let own = self.metadata.image.brokers.get(&self.node);
        let member = own.and_then(|broker| broker.member.as_ref());
        Ok(member
            .context("the metadata does not have this node; use another node")?
            .address
            .clone())
    }

    /// Returns what this node has.
    pub fn surviving_partitions(&self, folder: &DataDir) -> SurvivingPartitions {
        let is_whole = |topic: &str, index| {
            let left = log::segments_left(&RealDisk, &folder.partition_dir(topic, index));
            left.is_ok_and(|left| left == log::SegmentsLeft::All)
        };
        surviving_partitions(&self.metadata.image, self.node, is_whole)
    }

    /// Fails if a node with data responds at a seed, or at the last address of a member.
    pub async fn check_alone(
        &self,
        config: &ClusterConfig,
        transport: Transport,
    ) -> anyhow::Result<()> {
        let (own, node) = (&self.file.content.cluster, self.node);
        let identity = Identity::with_secrets(node, config.read_secrets()?, transport);
        identity.set_cluster(own.clone());
        let peers = Peers::new(identity);
        let members = other_members(&self.metadata.image, node).into_values();
        let seeds = join_all(config.seeds.iter().map(|seed| addresses_of(seed))).await;
        let addresses = members
            .map(|(address, _)| address)
            .chain(seeds.into_iter().flatten());
        let addresses: BTreeSet<String> = addresses.collect();
        let timeout = peers.timeouts().session;
        let calls = addresses
            .iter()
            .map(|address| ask(&peers, address, "", timeout));
        let answers = join_all(calls).await;
        for (address, answer) in addresses.iter().zip(answers) {
            match answer {
                Ok(other) if other.cluster.is_some() => bail!(
                    "node {} responds at {address}, and has data; start all nodes that have their disks. If they are too few, stop them, and recover one",
                    other.node_id
                ),
                // An earlier recovery has left that node behind.
                Err(CallError::Refused { why, .. })
                    if outdated_node(&why).is_some_and(|id| id != node) => {}
                Err(error @ (CallError::Refused { .. } | CallError::Failed(_))) => {
                    bail!("a node responds at {address}, and may have data ({error})")
                }
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Changes the folder. If that is interrupted, it can be done again.
    pub fn apply(mut self, folder: &DataDir) -> anyhow::Result<()> {
        let mut image = recovered(self.metadata.image.clone(), self.node);
        // The other nodes join anew with this release, so a cluster of an earlier level needs no migration.
        image.raise_level_for_survivor(self.node);
        folder.raise_format(Level::LATEST.0)?;
        let own = RaftNode {
            broker: Some(self.node),
            address: self.address()?,
        };
        // The other nodes must be refused before this one can elect itself.
        let cluster = &mut self.file.content.cluster;
        // Two nodes that are both recovered must refuse each other, too.
        cluster.generation = cluster
            .generation
            .wrapping_add(rand::random_range(1..=u32::MAX));
        cluster.recoveries = Some(cluster.recoveries.unwrap_or(0) + 1);
        self.file.write()?;
        AwaitedNodes::default().store(&self.dir, None)?;
        Ok(self
            .metadata
            .replace(image, self.file.content.raft_id, own)?)
    }
}

fn surviving_partitions(
    image: &Image,
    node: NodeId,
    is_whole: impl Fn(&str, i32) -> bool,
) -> SurvivingPartitions {
    let mut surviving = SurvivingPartitions::default();
    for topic in image.topics.values() {
        for (index, partition) in (0..).zip(&topic.partitions) {
            let is_damaged = || partition.damaged.contains(&node) || !is_whole(&topic.name, index);
            if partition.isr.contains(&node) && is_damaged() {
                surviving.damaged.push(format!("{}-{index}", topic.name));
            } else if partition.isr.contains(&node) {
                surviving.in_sync += 1;
            } else if partition.replicas.contains(&node) {
                surviving.behind.push(format!("{}-{index}", topic.name));
            } else {
                surviving.absent.push(format!("{}-{index}", topic.name));
            }
        }
    }
    surviving
}

/// Returns the metadata in which only `node` has records. The other nodes keep their replicas, and copy them when they join again.
fn recovered(mut image: Image, node: NodeId) -> Image {
    for member in image.brokers.values_mut().filter_map(|b| b.member.as_mut()) {
        member.fenced = true;
    }
    for topic in image.topics.values_mut() {
        for partition in &mut Arc::make_mut(topic).partitions {
            keep_only(partition, node);
        }
    }
    image.skip_producer_ids();
    image.set_for_all_nodes(DELIVERIES_PAUSED, "true");
    image
}

fn keep_only(partition: &mut PartitionState, node: NodeId) {
    partition.leader = None;
    partition.leader_epoch = partition
        .leader_epoch
        .saturating_add(leader_epochs::RECOVERY_STEP);
    partition.partition_epoch += 1;
    partition.isr = partition
        .replicas
        .iter()
        .copied()
        .filter(|id| *id == node)
        .collect();
    partition.survivor = (partition.isr.first().copied()).filter(|_| partition.replicas.len() > 1);
    // The first replica that returns leads such a partition, since none has records.
    if partition.isr.is_empty() {
        partition.unclean_epoch = Some(partition.leader_epoch);
    }
    partition.offline.clear();
    partition.unproven.clear();
    partition.damaged.clear();
    // The other replicas begin empty, so none of them is a source of message ids.
    let lacking = partition.lacking_ids.get(&node).copied();
    let replicas = partition.replicas.iter();
    partition.lacking_ids = replicas.filter_map(|id| Some((*id, lacking?))).collect();
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use common::units::TopicId;
    use metadata::Command;

    use super::*;
    use crate::join::admission;

    #[test]
    fn the_survivor_has_the_only_records_and_empty_nodes_may_join() {
        let mut image = Image::of_three_nodes(&[]);
        image.apply(Command::CreateTopic {
            header_version: metadata::HeaderVersion::FIRST,
            name: "t".into(),
            topic_id: TopicId::from_u128(1),
            assignments: vec![
                vec![NodeId(2), NodeId(3), NodeId(1)],
                vec![NodeId(2), NodeId(3), NodeId(1)],
                vec![NodeId(2)],
                vec![NodeId(1)],
            ],
            configs: BTreeMap::new(),
        });
        Arc::make_mut(image.topics.get_mut("t").unwrap()).partitions[1].isr =
            vec![NodeId(2), NodeId(3)];
        let expected = SurvivingPartitions {
            in_sync: 1,
            behind: vec!["t-1".into()],
            damaged: vec!["t-3".into()],
            absent: vec!["t-2".into()],
        };
        assert_eq!(
            surviving_partitions(&image, NodeId(1), |_, index| index != 3),
            expected
        );
        Arc::make_mut(image.topics.get_mut("t").unwrap()).partitions[3]
            .damaged
            .extend([NodeId(1)]);
        assert_eq!(
            surviving_partitions(&image, NodeId(1), |_, _| true),
            expected
        );
        let image = recovered(image, NodeId(1));
        let partitions = &image.topics["t"].partitions;
        let in_sync: Vec<_> = partitions.iter().map(|p| p.isr.clone()).collect();
        assert_eq!(
            in_sync,
            [vec![NodeId(1)], vec![NodeId(1)], vec![], vec![NodeId(1)]]
        );
        assert_eq!(
            (partitions[1].survivor, partitions[2].survivor),
            (Some(NodeId(1)), None)
        );
        assert!((1..=image.next_producer_id).contains(&image.first_producer_id_since_recovery()));
        assert_eq!(partitions[0].replicas, [NodeId(2), NodeId(3), NodeId(1)]);
        assert_eq!(admission::check(&image, NodeId(2)), Ok(()));
        assert_eq!(image.broker_configs[""][DELIVERIES_PAUSED], "true");
    }
}

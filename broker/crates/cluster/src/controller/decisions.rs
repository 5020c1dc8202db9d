//! Applies the rules of replication to the metadata image, and collects what changes. The controller then proposes it as one command.

use std::collections::{BTreeMap, BTreeSet};

use common::units::{NodeId, TopicId};
use metadata::{Broker, ClusterChange, Image, Member, PartitionChange, PartitionState, Topic};
use replication::{
    comparison::{self, Outcome, Reports},
    election::{self, CandidateLog},
    isr_change::{self, IsrProposal, IsrRefusal},
    lacking_ids,
    partition::{ConfiguredPartition, Nodes},
    repair,
};

/// A partition: its topic and its index.
pub type PartitionId = (TopicId, i32);

/// The changes that follow from one event.
#[derive(Debug)]
pub(crate) struct Draft<'a> {
    image: &'a Image,
    nodes: Nodes,
    /// Nodes that lead only if no other can.
    last_choice: &'a [NodeId],
    brokers: BTreeMap<NodeId, Broker>,
    partitions: BTreeMap<PartitionId, PartitionChange>,
    removed: Vec<NodeId>,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(image: &'a Image, last_choice: &'a [NodeId]) -> Self {
        Self {
            image,
            nodes: image.nodes(),
            last_choice,
            brokers: BTreeMap::new(),
            partitions: BTreeMap::new(),
            removed: Vec::new(),
        }
    }

    /// Returns the nodes as they are after the changes so far.
    pub(super) fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    /// Returns the command.
    pub(crate) fn finish(self) -> ClusterChange {
        let partitions = self.partitions.into_values();
        let differs = |change: &PartitionChange| change.state.partition_epoch != change.from_epoch;
        ClusterChange {
            brokers: self.brokers,
            partitions: partitions.filter(differs).collect(),
            removed: self.removed,
        }
    }

    /// Changes a broker. Its partitions are not changed yet.
    pub(super) fn set_broker(&mut self, id: NodeId, broker: Broker) {
        if let Some(member) = &broker.member {
            let node = self.nodes.entry(id).or_insert_with(|| NEW_NODE.clone());
            node.start = member.start;
            node.broker_epoch = member.broker_epoch;
            node.fenced = member.fenced;
        }
        self.brokers.insert(id, broker);
    }

    /// Fences a node, or lets it take part again. Returns false if it is not a member of the cluster.
    pub(crate) fn set_fenced(&mut self, id: NodeId, fenced: bool) -> bool {
        self.change_member(id, |member| member.fenced = fenced)
    }

    /// Notes whether other nodes lead the partitions of a node until it starts again.
    pub(super) fn set_drained(&mut self, id: NodeId, drained: bool) -> bool {
        self.change_member(id, |member| member.drained = drained)
    }

    /// Removes a node from the cluster.
    pub(super) fn remove_broker(&mut self, id: NodeId) {
        let all = self.nodes.keys().copied().collect();
        self.each_with(&all, |_, partition, _, _| {
            lacking_ids::remove_node(partition, id);
        });
        self.removed.push(id);
    }

    fn change_member(&mut self, id: NodeId, change: impl FnOnce(&mut Member)) -> bool {
        let broker = self
            .brokers
            .get(&id)
            .or_else(|| self.image.brokers.get(&id));
        let Some(mut broker) = broker.cloned() else {
            return false;
        };
        let Some(member) = &mut broker.member else {
            return false;
        };
        change(member);
        self.set_broker(id, broker);
        true
    }

    /// Takes nodes out of their leaderships, and out of each ISR that stays large enough.
    pub(crate) fn resign_leaderships(&mut self, nodes: &BTreeSet<NodeId>) {
        self.each_with(nodes, |_, partition, all, last_choice| {
            for node in nodes {
                election::fence(partition, all, *node, last_choice);
            }
        });
    }

    /// Takes a node out of the ISR of partitions whose log may lack committed records; of all its partitions if `damaged` is `None`.
    pub(super) fn leave_isr(&mut self, node: NodeId, damaged: Option<&BTreeSet<PartitionId>>) {
        self.each_with(
            &BTreeSet::from([node]),
            |id, partition, all, last_choice| {
                if damaged.is_none_or(|damaged| damaged.contains(&id)) {
                    election::remove_lost(partition, all, node, last_choice);
                }
            },
        );
    }

    /// Takes a node that has started out of its leaderships, and marks it as unproven. It stays in each ISR: the leader may be gone, too, and a
    /// live one removes it.
    pub(super) fn restart(&mut self, node: NodeId) {
        self.each_with(&BTreeSet::from([node]), |_, partition, _, _| {
            comparison::mark_unproven(partition, node);
        });
    }

    /// Handles the losses of a node that no comparison will find, since it is not marked as unproven. `maybe_shorter` logs may lack unsynced records.
    pub(super) fn distrust(&mut self, node: NodeId, maybe_shorter: &BTreeSet<PartitionId>) {
        self.each_with(
            &BTreeSet::from([node]),
            |id, partition, all, last_choice| {
                if maybe_shorter.contains(&id) && !partition.unproven.contains(&node) {
                    election::distrust(partition, all, node, last_choice);
                }
            },
        );
    }

    /// Notes that a replica is damaged, or has replaced its log.
    pub(super) fn report_damage(&mut self, id: PartitionId, node: NodeId, report: repair::Report) {
        self.one(id, |partition, _, _| {
            repair::apply_report(partition, node, report);
        });
    }

    /// Elects leaders for partitions without one, since a node has returned.
    pub(super) fn elect_for(&mut self, node: NodeId) {
        self.each_with(&BTreeSet::from([node]), |_, _, _, _| {});
    }

    /// Applies an ISR that a leader proposes.
    pub(super) fn change_isr(
        &mut self,
        id: PartitionId,
        proposal: &IsrProposal,
    ) -> Result<(), IsrRefusal> {
        let mut result = Err(IsrRefusal::NotController);
        self.one(id, |partition, nodes, last_choice| {
            result = isr_change::change_isr(partition, nodes, proposal);
            if isr_change::complete_reassignment(partition, nodes) {
                election::elect(partition, nodes, last_choice);
            }
        });
        result
    }

    /// Moves a partition to other brokers, or back to those before.
    pub(super) fn reassign(&mut self, id: PartitionId, to: Option<&[NodeId]>) {
        self.one(id, |partition, nodes, last_choice| {
            match to {
                Some(to) => isr_change::reassign(partition, to),
                None => isr_change::cancel_reassignment(partition, nodes),
            }
            isr_change::complete_reassignment(partition, nodes);
            election::elect(partition, nodes, last_choice);
        });
    }

    /// Lets the first replica of each partition lead, if it is in sync and no other is a better choice.
    pub(super) fn prefer_first_replicas(&mut self) {
        let all = self.nodes.keys().copied().collect();
        self.each_with(&all, |_, partition, nodes, last_choice| {
            election::improve_leader(partition, nodes, last_choice);
        });
    }

    /// Lets other nodes lead the partitions of `nodes`, which are the last choice, if they can.
    pub(super) fn move_leaders_away(&mut self, nodes: &BTreeSet<NodeId>) {
        self.each_with(nodes, |_, partition, all, last_choice| {
            if partition.leader.is_some_and(|node| nodes.contains(&node)) {
                election::improve_leader(partition, all, last_choice);
            }
        });
    }

    /// Makes another replica the leader, if it can lead. Returns whether it leads.
    pub(super) fn hand_over(&mut self, id: PartitionId, epoch: i32, target: NodeId) -> bool {
        let mut leads = false;
        self.one(id, |partition, nodes, _| {
            leads =
                partition.leader_epoch == epoch && election::hand_over(partition, nodes, target);
        });
        leads
    }

    /// Elects a leader from these logs, if they allow it. `has_waited` means that a member has waited long enough for a second one.
    pub(super) fn elect_by_logs(
        &mut self,
        id: PartitionId,
        logs: &[CandidateLog],
        has_waited: bool,
    ) -> Option<(CandidateLog, Outcome)> {
        let image = self.image;
        let topic = image.topic_by_id(id.0)?;
        let earlier = image.partition(id)?.replicas_before_move();
        let mut elected = None;
        self.one(id, |partition, nodes, last_choice| {
            // A fenced node can report its log, too.
            let has_earlier = earlier.iter().any(|node| {
                partition.is_available(nodes, *node) && logs.iter().any(|log| log.node == *node)
            });
            let reports = Reports {
                logs,
                has_waited,
                allows_unclean: image.allows_unclean_elections(&topic.configs, has_earlier),
            };
            elected = comparison::elect_by_logs(partition, nodes, reports, last_choice);
        });
        elected
    }

    /// Notes whether the log of a live node cannot continue.
    pub(super) fn set_offline(&mut self, id: PartitionId, node: NodeId, offline: bool) {
        self.one(id, |partition, nodes, last_choice| {
            election::set_offline(partition, nodes, node, offline, last_choice);
        });
    }

    /// Notes which replicas of a node lack message ids, and which do not any more.
    pub(crate) fn set_lacking_ids(
        &mut self,
        node: NodeId,
        lacking: &[(PartitionId, i64)],
        expired: &[(PartitionId, i64)],
    ) {
        for (id, at) in lacking {
            self.one(*id, |partition, _, _| {
                lacking_ids::lack_ids(partition, node, *at);
            });
        }
        for (id, at) in expired {
            self.one(*id, |partition, _, _| {
                lacking_ids::expire_ids(partition, node, *at);
            });
        }
    }

    /// Notes that replicas of a node have copied the message ids of their leaders, in these partition epochs.
    pub(super) fn note_copied_ids(&mut self, node: NodeId, partitions: &[(PartitionId, i32)]) {
        for (id, epoch) in partitions {
            self.one(*id, |partition, _, _| {
                lacking_ids::note_copy(partition, node, *epoch);
            });
        }
    }

    /// Applies a rule to each partition of which one of `nodes` has a replica.
    fn each_with(
        &mut self,
        nodes: &BTreeSet<NodeId>,
        rule: impl Fn(PartitionId, &mut ConfiguredPartition, &Nodes, &[NodeId]),
    ) {
        let image = self.image;
        for topic in image.topics.values() {
            for (index, state) in (0i32..).zip(&topic.partitions) {
                if state.replicas.iter().any(|replica| nodes.contains(replica)) {
                    let id = (topic.id, index);
                    self.change(topic, id, state, |partition, nodes, last_choice| {
                        rule(id, partition, nodes, last_choice);
                    });
                }
            }
        }
    }

    fn one(
        &mut self,
        id: PartitionId,
        rule: impl FnOnce(&mut ConfiguredPartition, &Nodes, &[NodeId]),
    ) {
        let image = self.image;
        let topic = image.topic_by_id(id.0);
        let index = usize::try_from(id.1).unwrap_or(usize::MAX);
        if let Some(topic) = topic
            && let Some(state) = topic.partitions.get(index)
        {
            self.change(topic, id, state, rule);
        }
    }

    fn change(
        &mut self,
        topic: &Topic,
        id: PartitionId,
        stored: &PartitionState,
        rule: impl FnOnce(&mut ConfiguredPartition, &Nodes, &[NodeId]),
    ) {
        let drafted = self.partitions.get(&id).map(|change| &change.state);
        let before = drafted.unwrap_or(stored);
        let mut partition = self.image.rules(topic, before);
        rule(&mut partition, &self.nodes, self.last_choice);
        isr_change::complete_reassignment(&mut partition, &self.nodes);
        election::elect(&mut partition, &self.nodes, self.last_choice);
        if partition.partition_epoch != before.partition_epoch {
            partition.assert_follows(&self.image.rules(topic, before), &self.nodes);
            let change = PartitionChange {
                topic_id: id.0,
                partition: id.1,
                from_epoch: stored.partition_epoch,
                state: partition.state,
            };
            self.partitions.insert(id, change);
        }
    }
}

/// A node before its first registration.
const NEW_NODE: replication::partition::NodeState = replication::partition::NodeState {
    start: 0,
    broker_epoch: 0,
    fenced: true,
    delays_commits: false,
};

#[cfg(test)]
mod tests {
    use metadata::Command;

    use super::*;

    /// Returns the metadata of three nodes and two topics, of which one has three replicas and one is on node 1 alone.
    fn image() -> Image {
        let mut image = Image::of_three_nodes(&[]);
        for (id, assignments) in [
            (
                1,
                vec![
                    vec![NodeId(1), NodeId(2), NodeId(3)],
                    vec![NodeId(2), NodeId(3), NodeId(1)],
                ],
            ),
            (2, vec![vec![NodeId(1)]]),
        ] {
            image.apply(Command::CreateTopic {
                header_version: metadata::HeaderVersion::FIRST,
                name: format!("t{id}"),
                topic_id: TopicId::from_u128(id),
                assignments,
                configs: BTreeMap::from([("min.insync.replicas".into(), "2".into())]),
            });
        }
        image
    }

    fn leaders(image: &Image) -> Vec<NodeId> {
        let partitions = image.topics.values().flat_map(|t| &t.partitions);
        partitions.map(PartitionState::leader_id).collect()
    }

    fn fence(image: &mut Image, node: NodeId, fenced: bool) {
        let unchanged = image.clone();
        let mut draft = Draft::new(&unchanged, &[]);
        draft.set_fenced(node, fenced);
        if fenced {
            draft.resign_leaderships(&BTreeSet::from([node]));
        } else {
            draft.elect_for(node);
        }
        image.apply(Command::ChangeCluster(draft.finish()));
    }

    #[test]
    fn a_fenced_node_leads_nothing_until_it_returns() {
        let mut image = image();
        fence(&mut image, NodeId(1), true);
        assert_eq!(leaders(&image), [NodeId(2), NodeId(2), NodeId::NONE]);
        assert_eq!(image.topics["t1"].partitions[0].isr, [NodeId(2), NodeId(3)]);
        assert_eq!(image.topics["t2"].partitions[0].isr, [NodeId(1)]);
        fence(&mut image, NodeId(1), false);
        assert_eq!(leaders(&image), [NodeId(2), NodeId(2), NodeId(1)]);
    }

    #[test]
    fn the_default_of_the_cluster_does_not_let_the_new_replica_of_a_move_lead() {
        let (mut image, id) = (image(), (TopicId::from_u128(2), 0));
        let allowed = [(settings::UNCLEAN_ELECTIONS.into(), "true".into())];
        image.broker_configs.insert(String::new(), allowed.into());
        fence(&mut image, NodeId(1), true);
        let mut draft = Draft::new(&image, &[]);
        draft.reassign(id, Some(&[NodeId(3)]));
        image.apply(Command::ChangeCluster(draft.finish()));
        let logs = [(1, 200), (3, 0)].map(|(node, log_end)| CandidateLog {
            node: NodeId(node),
            last_epoch: 0,
            log_end,
            ..CandidateLog::default()
        });
        assert_eq!(Draft::new(&image, &[]).elect_by_logs(id, &logs, true), None);
    }

    #[test]
    fn a_change_touches_only_partitions_of_the_node() {
        let image = image();
        let mut draft = Draft::new(&image, &[]);
        draft.set_fenced(NodeId(3), true);
        draft.resign_leaderships(&BTreeSet::from([NodeId(3)]));
        let change = draft.finish();
        assert_eq!(change.brokers.len(), 1);
        assert_eq!(change.partitions.len(), 2);
    }

    #[test]
    fn a_damaged_replica_leaves_the_isr() {
        let mut image = image();
        let id = (TopicId::from_u128(1), 1);
        let unchanged = image.clone();
        let mut draft = Draft::new(&unchanged, &[]);
        draft.leave_isr(NodeId(2), Some(&BTreeSet::from([id])));
        image.apply(Command::ChangeCluster(draft.finish()));
        assert_eq!(
            image.topics["t1"].partitions[0].isr,
            [NodeId(1), NodeId(2), NodeId(3)]
        );
        assert_eq!(image.topics["t1"].partitions[1].isr, [NodeId(3), NodeId(1)]);
        assert_eq!(leaders(&image), [NodeId(1), NodeId(3), NodeId(1)]);
    }
}

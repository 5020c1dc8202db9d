//! Finds the moves that would delete whole replicas of a partition, and keep one that may not be whole. A lost or damaged replica can stay in
//! sync, so the controller would not copy it again.

use common::units::NodeId;
use metadata::{Image, Topic};

use super::report::{Reports, is_damaged};

/// Returns why a partition must not move to the nodes `to`; with `None`, why it must not return to its replicas before the move under way.
///
/// If it gets fewer replicas than before, all that stay must be whole. If it loses a replica and copies no new one, one whole replica in sync is enough.
pub fn refusal(
    image: &Image,
    reports: &Reports,
    (topic, index): (&Topic, i32),
    to: Option<&[NodeId]>,
) -> Option<String> {
    let (name, partition) = (
        &topic.name,
        topic.partitions.get(usize::try_from(index).ok()?)?,
    );
    let advice = match to {
        Some(_) => "keep another node",
        None => "cancel the move when that node works again",
    };
    let to = to.or(partition
        .reassignment
        .as_ref()
        .map(|moved| moved.from.as_slice()))?;
    let fault = |node: &NodeId| {
        let fault = if !image.is_live(*node) {
            "is lost"
        } else if !reports.get(node).is_some_and(Result::is_ok) {
            "does not respond"
        } else if partition.offline.contains(node) || is_damaged(reports, *node, name, index) {
            "has a damaged log"
        } else {
            return None;
        };
        Some(format!(
            "node {node} {fault}, so {name}-{index} may need its other replicas; {advice}"
        ))
    };
    let kept = || to.iter().filter(|node| partition.replicas.contains(node));
    let only_deletes = kept().count() == to.len() && to.len() < partition.replicas.len();
    let keeps_whole = kept().any(|node| partition.isr.contains(node) && fault(node).is_none());
    let is_at_risk = to.len() < partition.replica_count() || (only_deletes && !keeps_whole);
    kept().find_map(fault).filter(|_| is_at_risk)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use common::units::TopicId;
    use metadata::PartitionState;

    use super::*;
    use crate::report::NodeReport;

    /// Returns the refusal while a partition moves from the nodes `from` to 1, 2 and 3. Node 1 is alive, but has sent no report.
    fn refused(from: &[NodeId], isr: &[NodeId], to: Option<&[NodeId]>) -> Option<String> {
        let partition = PartitionState {
            isr: isr.to_vec(),
            reassignment: Some([from.to_vec(), vec![NodeId(1), NodeId(2), NodeId(3)]].into()),
            ..PartitionState::new(vec![NodeId(1), NodeId(2), NodeId(3)])
        };
        let topic = Topic {
            forgot_ended: None,
            grown_ms: None,
            key_placement: metadata::KeyPlacement::default(),
            header_version: metadata::HeaderVersion::FIRST,
            name: "t".into(),
            id: TopicId::from_u128(1),
            partitions: vec![partition],
            configs: BTreeMap::new(),
            internal: false,
        };
        let reports = [NodeId(2), NodeId(3)]
            .map(|node| (node, Ok(NodeReport::default())))
            .into();
        refusal(&Image::of_three_nodes(&[]), &reports, (&topic, 0), to)
    }

    #[test]
    fn a_cancel_must_keep_a_whole_replica_in_sync() {
        assert_eq!(
            refused(&[NodeId(1), NodeId(2)], &[NodeId(1), NodeId(2)], None),
            None
        );
        let why = refused(&[NodeId(1), NodeId(2)], &[NodeId(1), NodeId(3)], None).unwrap();
        assert!(why.starts_with("node 1 does not respond"), "{why}");
        assert!(
            refused(&[NodeId(1)], &[NodeId(1)], None).is_some(),
            "node 2 may have been in sync"
        );
    }

    #[test]
    fn a_move_can_be_repeated_and_can_leave_a_faulty_node() {
        assert_eq!(
            refused(
                &[NodeId(1)],
                &[NodeId(1)],
                Some(&[NodeId(1), NodeId(2), NodeId(3)])
            ),
            None
        );
        assert_eq!(
            refused(&[NodeId(1)], &[NodeId(1)], Some(&[NodeId(2)])),
            None
        );
    }

    #[test]
    fn of_fewer_replicas_each_must_be_whole() {
        assert!(
            refused(
                &[NodeId(3), NodeId(2), NodeId(1)],
                &[NodeId(1), NodeId(2), NodeId(3)],
                Some(&[NodeId(2), NodeId(1)])
            )
            .is_some()
        );
        assert_eq!(
            refused(
                &[NodeId(3), NodeId(2), NodeId(1)],
                &[NodeId(1), NodeId(2), NodeId(3)],
                Some(&[NodeId(2), NodeId(3)])
            ),
            None
        );
    }
}

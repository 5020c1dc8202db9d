//! Decides which nodes vote on the metadata.

use std::collections::{BTreeMap, BTreeSet};

use common::units::NodeId;
use metadata::Members;

/// A change of the nodes that have a copy of the metadata log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MembersChange {
    /// The logs of the nodes that vote.
    pub(super) voters: BTreeSet<u64>,
    /// The logs that are removed, because their nodes have new ones.
    pub(super) removed: BTreeSet<u64>,
}

/// Returns the next change, if one is needed. `live` has the registered nodes that are alive, each with the id of its log.
///
/// Three nodes vote, and five as soon as there are five nodes. With two, one votes, because two would stop if either is lost. A node that has returned with an
/// empty disk takes over the vote of its old log.
pub(super) fn next_change(
    members: &Members,
    live: &BTreeMap<NodeId, u64>,
) -> Option<MembersChange> {
    let is_replaced =
        |(log, node): &(&u64, &NodeId)| live.get(*node).is_some_and(|now| now != *log);
    let all = || members.voters.iter().chain(&members.learners);
    let removed: BTreeSet<u64> = all().filter(is_replaced).map(|(log, _)| *log).collect();
    let mut voters: BTreeSet<u64> = members.voters.keys().copied().collect();
    for (old, node) in members.voters.iter().filter(is_replaced) {
        voters.remove(old);
        voters.extend(
            live.get(node)
                .filter(|log| members.learners.contains_key(log)),
        );
    }
    let wanted = match live.len() {
        5.. => 5,
        3.. => 3,
        _ => 1,
    };
    let mut learners = live
        .values()
        .filter(|log| members.learners.contains_key(log));
    while voters.len() < wanted {
        let Some(next) = learners.next() else { break };
        voters.insert(*next);
    }
    // An even number of voters survives no more losses than one voter less.
    let is_odd_again = voters.len() % 2 == 1 || voters.len() >= wanted;
    let is_same =
        !members.is_changing && voters.iter().eq(members.voters.keys()) && removed.is_empty();
    (!voters.is_empty() && is_odd_again && !is_same).then_some(MembersChange { voters, removed })
}

/// Returns the change after which a node has no copy of the metadata log. If the node votes, another one does so in its place.
pub(super) fn without_node(
    members: &Members,
    live: &BTreeMap<NodeId, u64>,
    node: NodeId,
) -> Option<MembersChange> {
    let all = members.voters.iter().chain(&members.learners);
    let removed = all.filter(|(_, of)| **of == node).map(|(log, _)| *log);
    let removed: BTreeSet<u64> = removed.collect();
    let kept = members.voters.keys().filter(|log| !removed.contains(log));
    let mut voters: BTreeSet<u64> = kept.copied().collect();
    let learners = live
        .iter()
        .filter(|(id, log)| **id != node && members.learners.contains_key(log));
    let missing = members.voters.len() - voters.len();
    voters.extend(learners.map(|(_, log)| *log).take(missing));
    (!voters.is_empty() && !removed.is_empty()).then_some(MembersChange { voters, removed })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(voters: &[(u64, i32)], learners: &[(u64, i32)]) -> Members {
        Members {
            voters: voters
                .iter()
                .map(|(log, node)| (*log, NodeId(*node)))
                .collect(),
            learners: learners
                .iter()
                .map(|(log, node)| (*log, NodeId(*node)))
                .collect(),
            is_changing: false,
        }
    }

    fn change(members: &Members, live: &[(i32, u64)]) -> Option<(Vec<u64>, Vec<u64>)> {
        let live = live.iter().map(|(node, log)| (NodeId(*node), *log));
        let change = next_change(members, &live.collect())?;
        let voters = change.voters.into_iter().collect();
        Some((voters, change.removed.into_iter().collect()))
    }

    #[test]
    fn the_third_node_makes_three_voters() {
        let two = members(&[(1, 1)], &[(20, 2)]);
        assert_eq!(change(&two, &[(1, 1), (2, 20)]), None);
        let three = members(&[(1, 1)], &[(20, 2), (30, 3)]);
        let live = [(1, 1), (2, 20), (3, 30)];
        assert_eq!(change(&three, &live), Some((vec![1, 20, 30], vec![])));
        let done = members(&[(1, 1), (20, 2), (30, 3)], &[]);
        assert_eq!(change(&done, &live), None);
        assert_eq!(change(&done, &live[1..]), None, "a dead node may return");
    }

    #[test]
    fn a_fourth_node_does_not_vote_and_a_fifth_makes_five_voters() {
        let voters = [(1, 1), (20, 2), (30, 3)];
        let live = [(1, 1), (2, 20), (3, 30), (4, 40), (5, 50)];
        let four = members(&voters, &[(40, 4)]);
        assert_eq!(change(&four, &live[..4]), None);
        let five = members(&voters, &[(40, 4), (50, 5)]);
        let all = vec![1, 20, 30, 40, 50];
        assert_eq!(change(&five, &live), Some((all, vec![])));
    }

    #[test]
    fn another_node_votes_in_place_of_a_removed_one() {
        let members = members(&[(1, 1), (20, 2), (30, 3)], &[(40, 4)]);
        let live = BTreeMap::from([(NodeId(1), 1), (NodeId(2), 20), (NodeId(4), 40)]);
        let change = without_node(&members, &live, NodeId(3)).unwrap();
        assert_eq!(change.voters, BTreeSet::from([1, 20, 40]));
        assert_eq!(change.removed, BTreeSet::from([30]));
        assert_eq!(without_node(&members, &live, NodeId(7)), None);
    }

    #[test]
    fn a_node_with_an_empty_disk_takes_over_its_vote() {
        let members = members(&[(1, 1), (20, 2), (30, 3)], &[(41, 2)]);
        let live = [(1, 1), (2, 41), (3, 30)];
        assert_eq!(change(&members, &live), Some((vec![1, 30, 41], vec![20])));
    }
}

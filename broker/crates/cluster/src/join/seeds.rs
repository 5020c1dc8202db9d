//! Asks the seeds for their state. A seed can be a name with several addresses: of one node, or of several.

use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

use futures::future::join_all;
use peers::{CallError, Kind, Peers, Purpose};

use super::{
    bootstrap::{SeedAnswer, Status},
    names::{addresses_of, family},
};
use crate::member::ClusterMember;

/// Asks the node at an address for its state.
pub(super) async fn ask(
    peers: &Peers,
    address: &str,
    refusal: &str,
    timeout: Duration,
) -> Result<Status, CallError> {
    let peer = peers.any_at(address, Purpose::Control);
    let refusal = refusal.as_bytes().to_vec();
    let answer = peer.call(Kind::Status, refusal, timeout).await?;
    serde_json::from_slice(&answer).map_err(|error| CallError::Failed(error.to_string()))
}

/// Asks all addresses of all seeds at the same time. A node whose start is refused sends the `refusal`, so that they can report it.
pub(super) async fn ask_seeds(member: &ClusterMember, refusal: &str) -> Vec<SeedAnswer> {
    ask_seeds_within(member, refusal, member.config.timeouts.session).await
}

/// Works like [`ask_seeds`], and waits up to `timeout` for each address.
pub(super) async fn ask_seeds_within(
    member: &ClusterMember,
    refusal: &str,
    timeout: Duration,
) -> Vec<SeedAnswer> {
    let seeds = member.config.seeds.iter().map(|seed| async move {
        let addresses = addresses_of(seed).await.into_iter();
        let answers = addresses.map(|address| async move {
            SeedAnswer {
                seed: seed.clone(),
                status: ask(&member.peers, &address, refusal, timeout).await,
                address,
            }
        });
        answers_that_count(&member.status(), join_all(answers).await)
    });
    join_all(seeds).await.into_iter().flatten().collect()
}

/// Returns one answer for each node behind a seed: those of the address family with the most responses, without repeated processes.
fn answers_that_count(own: &Status, mut answers: Vec<SeedAnswer>) -> Vec<SeedAnswer> {
    let family_of = |answer: &SeedAnswer| answer.address.parse().ok().map(family);
    let responses = |family| {
        let responded = answers.iter().filter(|answer| answer.has_responded());
        responded.filter(|a| family_of(a) == family).count()
    };
    let families = answers.iter().map(family_of);
    let best = families.min_by_key(|family| Reverse(responses(*family)));
    answers.retain(|answer| Some(family_of(answer)) == best);
    if !answers.iter().any(SeedAnswer::has_responded) {
        // Behind NAT, a node may not reach the address at which the others reach it.
        let is_own = |answer: &&mut SeedAnswer| own.address == answer.seed;
        for answer in answers.iter_mut().filter(is_own) {
            answer.status = Ok(own.clone());
        }
    }
    // A node that advertises the name has it for itself, so that nothing else listens at its other addresses.
    let has_name = |answer: &SeedAnswer| {
        let status = answer.status.as_ref();
        status.is_ok_and(|status| status.address == answer.seed)
    };
    if answers.iter().any(has_name) {
        answers.retain(SeedAnswer::has_responded);
    }
    let mut processes = BTreeSet::new();
    answers.retain(|answer| match &answer.status {
        Ok(status) => processes.insert(status.process),
        Err(_) => true,
    });
    answers
}

#[cfg(test)]
mod tests {
    use common::units::NodeId;

    use super::*;
    use crate::join::bootstrap::tests::{silent, status};

    /// Returns the node behind each answer that counts for node 1; `None` for an address that does not respond.
    fn nodes(seed: &str, addresses: &[(&str, Option<i32>)]) -> Vec<Option<NodeId>> {
        let answers = addresses.iter().map(|(address, node)| SeedAnswer {
            seed: seed.to_owned(),
            address: (*address).to_owned(),
            status: node.map_or(silent(address).status, |node| {
                Ok(status(NodeId(node), None))
            }),
        });
        let answers = answers_that_count(&status(NodeId(1), None), answers.collect());
        let node = |answer: SeedAnswer| answer.status.ok().map(|status| status.node_id);
        answers.into_iter().map(node).collect()
    }

    #[test]
    fn a_node_with_several_addresses_counts_once() {
        for addresses in [
            [("[::1]:1", None), ("127.0.0.1:1", Some(2))],
            [("[2001:db8::2]:1", Some(2)), ("192.0.2.2:1", None)],
            [("[2001:db8::2]:1", Some(2)), ("192.0.2.2:1", Some(2))],
            [("127.0.1.1:1", None), ("192.0.2.2:1", Some(2))],
            [("192.0.2.2:1", Some(2)), ("198.51.100.2:1", Some(2))],
        ] {
            assert_eq!(nodes("b:1", &addresses), [Some(NodeId(2))], "{addresses:?}");
        }
        let is_down = [("[::1]:1", None), ("127.0.0.1:1", None)];
        assert_eq!(nodes("b:1", &is_down), [None]);
    }

    #[test]
    fn each_address_of_a_shared_name_counts() {
        let addresses = [
            ("[2001:db8::1]:1", None),
            ("192.0.2.1:1", Some(1)),
            ("192.0.2.2:1", None),
            ("192.0.2.3:1", Some(3)),
        ];
        assert_eq!(
            nodes("all:1", &addresses),
            [Some(NodeId(1)), None, Some(NodeId(3))]
        );
    }

    #[test]
    fn a_node_need_not_listen_at_each_address_of_its_name() {
        let addresses = [("198.51.100.2:1", None), ("192.0.2.2:1", Some(2))];
        assert_eq!(nodes("n2:1", &addresses), [Some(NodeId(2))]);
    }

    #[test]
    fn a_node_need_not_reach_its_advertised_address() {
        assert_eq!(nodes("n1:1", &[("n1:1", None)]), [Some(NodeId(1))]);
        assert_eq!(nodes("n1:1", &[("n1:1", Some(2))]), [Some(NodeId(2))]);
    }
}

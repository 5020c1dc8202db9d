//! Asks all coordinators for their groups or transactional ids.
//!
//! Each broker lists only the entries of the partitions that it leads. The sum lacks those of a partition that has no leader, or that moves while the
//! brokers are asked.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::protocol::Request;

use super::{
    Cluster, Code, Connection, CoordinatorKind,
    cluster::{METADATA_MAX, RETRY, metadata_of, partitions_of},
};
use crate::kafka::TIMEOUT;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Leader {
    broker: i32,
    epoch: i32,
}

/// The leader of each partition of the coordinators' topic, as one broker knows it.
type Leaders = BTreeMap<i32, Leader>;

/// The response of one coordinator.
#[derive(Debug)]
pub struct CoordinatorResponse<T> {
    /// The id of the broker that has sent the response.
    pub broker: i32,
    /// The body of the response.
    pub body: T,
}

/// The entries that the coordinators have listed.
#[derive(Debug)]
pub struct Listing<T> {
    /// The entries that are known.
    pub entries: Vec<T>,
    /// A sentence that says why entries may be missing; `None` if the list is complete.
    pub incomplete: Option<String>,
}

impl Cluster {
    /// Sends a request to all brokers, and returns their responses. Repeats the request for a few seconds while the responses may lack entries.
    /// `code` returns the error code of a response.
    pub async fn ask_all_coordinators<R: Request>(
        &mut self,
        kind: CoordinatorKind,
        request: &R,
        code: impl Fn(&R::Response) -> Code,
    ) -> anyhow::Result<Listing<CoordinatorResponse<R::Response>>> {
        let mut retry = RETRY.within(TIMEOUT);
        loop {
            let mut responses = Vec::new();
            let mut codes = BTreeMap::new();
            let mut views = Vec::new();
            for broker in self.live_brokers().await? {
                let connection = self.broker(broker).await?;
                views.push(leaders(connection, kind).await?);
                let body = connection.ask(request).await?;
                views.push(leaders(connection, kind).await?);
                codes.insert(broker, code(&body));
                responses.push(CoordinatorResponse { broker, body });
            }
            let why = why_incomplete(kind, &codes, &views);
            if why.is_none() || !retry.pause().await {
                responses.retain(|response| !code(&response.body).is_coordinator_on_its_way());
                for response in &responses {
                    code(&response.body).ok()?;
                }
                return Ok(Listing {
                    entries: responses,
                    incomplete: why.map(|why| format!("rows may be missing, because {why}")),
                });
            }
            self.find_brokers().await?;
        }
    }
}

/// Returns the leaders that a broker knows; none if the topic does not exist, or if the user may not describe it.
async fn leaders(connection: &mut Connection, kind: CoordinatorKind) -> anyhow::Result<Leaders> {
    let request = metadata_of(Some(&BTreeSet::from([kind.topic().to_owned()])));
    let partitions = partitions_of(connection.ask_up_to(&request, METADATA_MAX).await?);
    let leaders = partitions.map(|(place, known)| {
        let leader = Leader {
            broker: known.leader_id.0,
            epoch: known.leader_epoch,
        };
        (place.partition, leader)
    });
    Ok(leaders.collect())
}

/// Returns why the responses may lack entries. `codes` has their error codes by broker, and `views` has the leaders that each broker knew before
/// and after its response.
fn why_incomplete(
    kind: CoordinatorKind,
    codes: &BTreeMap<i32, Code>,
    views: &[Leaders],
) -> Option<String> {
    let topic = kind.topic();
    for (partition, leader) in views.iter().flatten() {
        if !codes.contains_key(&leader.broker) {
            return Some(format!("{topic}-{partition} has no leader that answers"));
        }
    }
    if views.iter().any(|view| Some(view) != views.first()) {
        return Some(format!("the leaders of {topic} are changing"));
    }
    let (broker, code) = codes
        .iter()
        .find(|(_, code)| code.is_coordinator_on_its_way())?;
    Some(format!("broker {broker} answers {code}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader(broker: i32, epoch: i32) -> Leader {
        Leader { broker, epoch }
    }

    /// Returns why the lists of brokers 1 and 2 are incomplete.
    fn why(code_of_second: i16, views: &[&[Leader]]) -> Option<String> {
        let view = |leaders: &&[Leader]| (0..).zip(leaders.iter().copied()).collect();
        let views: Vec<Leaders> = views.iter().map(view).collect();
        let codes = BTreeMap::from([(1, Code::NONE), (2, Code(code_of_second))]);
        why_incomplete(CoordinatorKind::Group, &codes, &views)
    }

    #[test]
    fn lists_are_complete_if_each_partition_has_kept_a_leader_that_has_answered() {
        let first = leader(1, 7);
        let second = leader(2, 7);
        assert_eq!(why(0, &[&[first, second], &[first, second]]), None);
        assert_eq!(why(0, &[&[], &[]]), None);
        for silent in [-1, 3] {
            let why = why(0, &[&[first, leader(silent, 7)]]).unwrap();
            assert_eq!(why, "__consumer_offsets-1 has no leader that answers");
        }
        for later in [leader(2, 8), leader(1, 9)] {
            assert!(why(0, &[&[first], &[later]]).unwrap().contains("changing"));
        }
        let loading = why(14, &[&[second]]).unwrap();
        assert_eq!(loading, "broker 2 answers COORDINATOR_LOAD_IN_PROGRESS");
    }
}

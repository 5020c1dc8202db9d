//! Asks all coordinators for their groups or transactional ids.
//!
//! Each broker lists only its own. The sum lacks those of a partition that has no leader, or that moves while the brokers are asked.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::protocol::Request;

use super::{
    Cluster, Code, Connection, CoordinatorKind,
    cluster::{METADATA_MAX, RETRY, metadata_of, partitions_of},
};
use crate::kafka::TIMEOUT;

/// The leader and the leader epoch of each partition of the coordinators' topic, as one broker knows them.
type Leaders = BTreeMap<i32, (i32, i32)>;

/// The entries that the coordinators have listed.
#[derive(Debug)]
pub struct Listing<T> {
    /// The entries that are known.
    pub entries: Vec<T>,
    /// A sentence that says why entries may be missing; `None` if the list is complete.
    pub incomplete: Option<String>,
}

impl Cluster {
    /// Sends a request to all brokers, and returns their ids and responses. Repeats it while these may lack something, for a few seconds.
    /// `code` returns the error code of a response.
    pub async fn ask_all_coordinators<R: Request>(
        &mut self,
        kind: CoordinatorKind,
        request: &R,
        code: impl Fn(&R::Response) -> Code,
    ) -> anyhow::Result<Listing<(i32, R::Response)>> {
        let mut retry = RETRY.within(TIMEOUT);
        loop {
            let (mut answers, mut views) = (Vec::new(), Vec::new());
            for id in self.live_brokers().await? {
                let connection = self.broker(id).await?;
                views.push(leaders(connection, kind).await?);
                answers.push((id, connection.ask(request).await?));
                views.push(leaders(connection, kind).await?);
            }
            let codes: Vec<_> = answers
                .iter()
                .map(|(id, answer)| (*id, code(answer)))
                .collect();
            let why = why_incomplete(kind, &codes, &views);
            if why.is_none() || !retry.pause().await {
                answers.retain(|(_, answer)| !code(answer).is_coordinator_on_its_way());
                answers
                    .iter()
                    .try_for_each(|(_, answer)| code(answer).ok())?;
                return Ok(Listing {
                    entries: answers,
                    incomplete: why.map(|why| format!("rows may be missing, because {why}")),
                });
            }
            self.find_brokers().await?;
        }
    }
}

/// Returns no leaders if the topic does not exist, or if the user may not describe it.
async fn leaders(connection: &mut Connection, kind: CoordinatorKind) -> anyhow::Result<Leaders> {
    let request = metadata_of(Some(&BTreeSet::from([kind.topic().to_owned()])));
    let partitions = partitions_of(connection.ask_up_to(&request, METADATA_MAX).await?);
    let leaders =
        partitions.map(|(place, known)| (place.partition, (known.leader_id.0, known.leader_epoch)));
    Ok(leaders.collect())
}

/// Returns why the responses of brokers may lack something. `views` has what each broker knew before and after its response.
fn why_incomplete(
    kind: CoordinatorKind,
    codes: &[(i32, Code)],
    views: &[Leaders],
) -> Option<String> {
    let topic = kind.topic();
    let was_asked = |leader: i32| codes.iter().any(|(id, _)| *id == leader);
    if let Some((partition, _)) = views
        .iter()
        .flatten()
        .find(|(_, (leader, _))| !was_asked(*leader))
    {
        return Some(format!("{topic}-{partition} has no leader that answers"));
    }
    if views.iter().any(|view| Some(view) != views.first()) {
        return Some(format!("the leaders of {topic} are changing"));
    }
    let (id, code) = codes
        .iter()
        .find(|(_, code)| code.is_coordinator_on_its_way())?;
    Some(format!("broker {id} answers {code}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn why(code_of_second: i16, views: &[&[(i32, i32)]]) -> Option<String> {
        let view = |leaders: &&[(i32, i32)]| (0..).zip(leaders.iter().copied()).collect();
        let views: Vec<Leaders> = views.iter().map(view).collect();
        let codes = [(1, Code::NONE), (2, Code(code_of_second))];
        why_incomplete(CoordinatorKind::Group, &codes, &views)
    }

    #[test]
    fn lists_are_complete_if_each_partition_has_kept_a_leader_that_has_answered() {
        assert_eq!(why(0, &[&[(1, 7), (2, 7)], &[(1, 7), (2, 7)]]), None);
        assert_eq!(why(0, &[&[], &[]]), None);
        for leader in [-1, 3] {
            let why = why(0, &[&[(1, 7), (leader, 7)]]).unwrap();
            assert_eq!(why, "__consumer_offsets-1 has no leader that answers");
        }
        for later in [(2, 8), (1, 9)] {
            assert!(why(0, &[&[(1, 7)], &[later]]).unwrap().contains("changing"));
        }
        let loading = why(14, &[&[(2, 7)]]).unwrap();
        assert_eq!(loading, "broker 2 answers COORDINATOR_LOAD_IN_PROGRESS");
    }
}

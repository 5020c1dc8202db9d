//! `chronosctl cluster leaders`, and what other commands say about leaders.

use admin_client::grpc::{self, Channel};
use output::Format;
use proto::admin::v1 as pb;
use serde::Serialize;

use super::client::Client;

const PAGE: i32 = 1_000;

#[derive(Serialize)]
struct LeaderRow {
    topic: String,
    partition: i32,
    leader: i32,
    epoch: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    lacking_ids: Vec<i32>,
}

/// Prints the partitions of a topic, or of all topics.
pub(super) async fn show(
    client: &mut Client,
    format: Format,
    topic: Option<String>,
) -> anyhow::Result<()> {
    let partitions = list(client, topic.unwrap_or_default()).await?;
    let rows = partitions.into_iter().map(|partition| LeaderRow {
        topic: partition.topic,
        partition: partition.partition,
        leader: partition.leader,
        epoch: partition.leader_epoch,
        replicas: partition.replicas,
        isr: partition.in_sync_replicas,
        lacking_ids: partition.replicas_lacking_message_ids,
    });
    output::rows(format, &rows.collect::<Vec<_>>())
}

pub(super) async fn list(
    client: &mut Client,
    topic: String,
) -> anyhow::Result<Vec<pb::PartitionLeader>> {
    let mut request = pb::ListPartitionLeadersRequest {
        topic,
        page_size: PAGE,
        page_token: String::new(),
    };
    let mut partitions = Vec::new();
    loop {
        let answer = client.list_partition_leaders(request.clone()).await;
        let page = answer.map_err(grpc::to_error)?.into_inner();
        partitions.extend(page.leaders);
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            return Ok(partitions);
        }
    }
}

/// Returns the partitions of a topic, or of all if it is empty, for a note. Returns none on errors: a user who may move leaders need not be allowed to
/// list them.
pub(super) async fn for_note(client: &mut Client, topic: &str) -> Vec<pb::PartitionLeader> {
    list(client, topic.to_owned()).await.unwrap_or_default()
}

/// Returns the partitions of a topic whose leader lacks message ids.
pub(in crate::commands) async fn led_without_ids(channel: &Channel, topic: &str) -> Vec<i32> {
    let partitions = for_note(&mut Client::new(channel.clone()), topic).await;
    let lacking = partitions.into_iter().filter(leader_lacks_ids);
    lacking.map(|partition| partition.partition).collect()
}

/// Returns a name such as `orders-3`.
pub(super) fn name(partition: &pb::PartitionLeader) -> String {
    format!("{}-{}", partition.topic, partition.partition)
}

/// Returns why the first replica of a partition does not lead; `None` if it does.
pub(super) fn why_first_does_not_lead(partition: &pb::PartitionLeader) -> Option<&'static str> {
    let first = partition.replicas.first()?;
    if *first == partition.leader {
        None
    } else if !partition.in_sync_replicas.contains(first) {
        Some("is not in sync")
    } else if partition.replicas_lacking_message_ids.contains(first) {
        Some("lacks message ids")
    } else {
        Some("is drained, busy or has a problem; see chronosctl cluster nodes and health")
    }
}

/// Returns whether the leader of a partition lacks message ids.
pub(super) fn leader_lacks_ids(partition: &pb::PartitionLeader) -> bool {
    partition
        .replicas_lacking_message_ids
        .contains(&partition.leader)
}

/// Returns whether a node has all message ids of a partition, and each other replica in sync lacks some.
pub(super) fn is_last_with_ids(partition: &pb::PartitionLeader, node: i32) -> bool {
    let in_sync = &partition.in_sync_replicas;
    let has_ids = |node: &&i32| !partition.replicas_lacking_message_ids.contains(node);
    in_sync.len() > 1 && in_sync.iter().filter(has_ids).eq([&node])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(leader: i32, in_sync: &[i32], lacking: &[i32]) -> pb::PartitionLeader {
        pb::PartitionLeader {
            leader,
            replicas: vec![1, 2, 3],
            in_sync_replicas: in_sync.to_vec(),
            replicas_lacking_message_ids: lacking.to_vec(),
            ..pb::PartitionLeader::default()
        }
    }

    #[test]
    fn the_cause_of_another_leader_is_named() {
        let why = |leader, in_sync, lacking| {
            why_first_does_not_lead(&partition(leader, in_sync, lacking))
        };
        assert_eq!(why(1, &[1, 2], &[1]), None);
        assert_eq!(why(2, &[2, 3], &[1]), Some("is not in sync"));
        assert_eq!(why(2, &[1, 2], &[1]), Some("lacks message ids"));
        assert!(why(2, &[1, 2], &[]).unwrap().starts_with("is drained"));
    }

    #[test]
    fn only_replicas_in_sync_can_take_over_message_ids() {
        assert!(is_last_with_ids(&partition(1, &[1, 2], &[2]), 1));
        assert!(!is_last_with_ids(&partition(1, &[1, 2, 3], &[2]), 1));
        assert!(!is_last_with_ids(&partition(1, &[1, 2], &[1, 2]), 1));
        assert!(!is_last_with_ids(&partition(1, &[1], &[]), 1));
    }
}

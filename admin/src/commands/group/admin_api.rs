//! Reads from the admin API what Kafka's protocol does not have: the progress of share groups, and the records that groups have left.

use std::{collections::BTreeMap, time::Duration};

use admin_client::{
    grpc::{self, Channel},
    kafka::TIMEOUT,
    target::Target,
    time::millis,
    wire::TopicPartition,
};
use anyhow::ensure;
use output::{Format, escape};
use proto::admin::v1::{
    self as pb, cluster_service_client::ClusterServiceClient,
    group_service_client::GroupServiceClient,
};
use serde::Serialize;
use tokio::time::timeout;

use super::described::Group;

/// How long a command waits for the admin API if it can do without. A firewall may drop the connections to its port.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The offsets of a group.
pub(super) type Offsets = BTreeMap<TopicPartition, pb::GroupOffset>;

/// The failed records of a partition.
#[derive(Serialize)]
pub(super) struct Progress {
    /// The failed tries of the oldest unfinished record.
    tries: i32,
    waiting: i64,
    next_try: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_try_ms: Option<i64>,
    unsent_dead_letters: i64,
    problem: Option<String>,
}

impl Progress {
    pub(super) fn new(format: Format, progress: &pb::ShareProgress) -> Self {
        let next_try_ms = progress.next_try_time.as_ref().map(|at| millis(Some(at)));
        Self {
            tries: progress.oldest_failed_tries,
            waiting: progress.waiting_records,
            next_try: next_try_ms.map(output::local_time),
            next_try_ms: next_try_ms.filter(|_| !format.is_for_people()),
            unsent_dead_letters: progress.unsent_dead_letters,
            problem: Some(progress.problem.clone()).filter(|problem| !problem.is_empty()),
        }
    }
}

/// Returns the offsets of the share groups among `groups`, by id. A failure is only a warning, because other brokers have no admin API.
pub(super) async fn share_offsets(
    target: &Target,
    cluster_id: &str,
    groups: &[Group],
) -> BTreeMap<String, Offsets> {
    let mut all = BTreeMap::new();
    let groups: Vec<_> = groups
        .iter()
        .filter(|group| group.is_share_group())
        .collect();
    if groups.is_empty() {
        return all;
    }
    let mut client = match Box::pin(connect(target, cluster_id)).await {
        Ok(client) => client,
        Err(error) => {
            output::warn(&format!(
                "the lag of share groups needs the admin API of ChronosDB: {error:#}"
            ));
            return all;
        }
    };
    for group in groups {
        match offsets_of(&mut client, group).await {
            Ok(offsets) => {
                all.insert(group.id.clone(), offsets);
            }
            Err(status) => {
                let (id, error) = (escape::line(&group.id), grpc::to_error(status));
                output::warn(&format!("cannot read the lag of {id}: {error}"));
            }
        }
    }
    all
}

/// Returns the offsets of the consumer groups among `groups`, by id, as far as there is an admin API.
pub(super) async fn consumer_offsets(
    target: &Target,
    cluster_id: &str,
    groups: &[Group],
) -> BTreeMap<String, Offsets> {
    let mut all = BTreeMap::new();
    if groups.iter().any(Group::commits)
        && let Ok(Ok(mut client)) =
            timeout(OPTIONAL_TIMEOUT, Box::pin(connect(target, cluster_id))).await
    {
        for group in groups.iter().filter(|group| group.commits()) {
            let offsets = offsets_of(&mut client, group).await;
            all.extend(offsets.map(|offsets| (group.id.clone(), offsets)));
        }
    }
    all
}

async fn offsets_of(
    client: &mut GroupServiceClient<Channel>,
    group: &Group,
) -> Result<Offsets, tonic::Status> {
    let group_id = group.id.clone();
    let answer = client.get_group(pb::GetGroupRequest { group_id }).await?;
    let offsets = answer.into_inner().group.unwrap_or_default().offsets;
    let offsets = offsets.into_iter().map(|offset| {
        let (topic, partition) = (offset.topic.clone(), offset.partition);
        (TopicPartition { topic, partition }, offset)
    });
    Ok(offsets.collect())
}

/// Returns the sum over all partitions whose lag is known, or `None` if there is no such partition.
pub(super) fn lag(offsets: &Offsets) -> Option<i64> {
    let known = offsets.values().filter_map(|offset| offset.lag);
    known.reduce(i64::saturating_add)
}

/// Connects to the admin API of this cluster. The default address can be that of a node that runs next to another broker.
pub(super) async fn connect(
    target: &Target,
    cluster_id: &str,
) -> anyhow::Result<GroupServiceClient<Channel>> {
    let admin = target.admin().await?;
    let channel = grpc::connect(&admin, Some(TIMEOUT)).await?;
    let mut client = ClusterServiceClient::new(channel.clone());
    // A user who may describe a group need not be allowed to describe the cluster.
    if let Ok(answer) = client.get_cluster(pb::GetClusterRequest {}).await {
        ensure!(
            answer.get_ref().cluster_id == cluster_id,
            "{admin} belongs to another cluster: give the right address with --admin"
        );
    }
    Ok(GroupServiceClient::new(channel).max_decoding_message_size(usize::MAX))
}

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
use common::Retry;
use output::Format;
use proto::admin::v1::{
    self as pb, cluster_service_client::ClusterServiceClient,
    group_service_client::GroupServiceClient,
};
use serde::Serialize;
use tokio::time::timeout;

use super::described::Group;
use crate::commands::unknown;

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

/// Returns the offsets of groups by id, or why they cannot be read. Fails if share groups lack the admin API.
pub(super) async fn offsets<'a>(
    target: &Target,
    cluster_id: &str,
    groups: &[&'a Group],
) -> Result<BTreeMap<&'a str, Result<Offsets, String>>, String> {
    let mut all = BTreeMap::new();
    let Some(mut client) = try_connect(target, cluster_id, groups).await? else {
        return Ok(all);
    };
    let mut retry = unknown::retry();
    for group in groups {
        let offsets = offsets_of(&mut client, group, &mut retry).await;
        // The API may know the user by another name than Kafka's port, which has the lag of such a group, too.
        let is_denied = |status: &tonic::Status| status.code() == tonic::Code::PermissionDenied;
        if group.commits() && offsets.as_ref().is_err_and(is_denied) {
            continue;
        }
        let why = |status| {
            format!(
                "cannot read the lag of {}: {}",
                group.id,
                grpc::to_error(status)
            )
        };
        all.insert(group.id.as_str(), offsets.map_err(why));
    }
    Ok(all)
}

/// Connects to the admin API if there are groups to read. Only share groups need it for their lag; other brokers have none.
async fn try_connect(
    target: &Target,
    cluster_id: &str,
    groups: &[&Group],
) -> Result<Option<GroupServiceClient<Channel>>, String> {
    if groups.is_empty() {
        return Ok(None);
    }
    let connecting = Box::pin(connect(target, cluster_id));
    if !groups.iter().any(|group| group.is_share_group()) {
        let connected = timeout(OPTIONAL_TIMEOUT, connecting).await;
        return Ok(connected.ok().and_then(Result::ok));
    }
    let why =
        |error| format!("the lag of share groups needs the admin API of ChronosDB: {error:#}");
    connecting.await.map(Some).map_err(why)
}

/// Returns the offsets of a group. Asks again while a coordinator or a leader is not ready.
async fn offsets_of(
    client: &mut GroupServiceClient<Channel>,
    group: &Group,
    retry: &mut Retry,
) -> Result<Offsets, tonic::Status> {
    loop {
        let group_id = group.id.clone();
        let offsets = match client.get_group(pb::GetGroupRequest { group_id }).await {
            Ok(answer) => answer.into_inner().group.unwrap_or_default().offsets,
            // The group was deleted a moment ago.
            Err(status) if status.code() == tonic::Code::NotFound => Vec::new(),
            Err(status) if grpc::is_lost(&status) && retry.pause().await => continue,
            Err(status) => return Err(status),
        };
        if offsets.iter().all(|offset| offset.end_offset.is_some()) || !retry.pause().await {
            let offsets = offsets.into_iter().map(|offset| {
                let place = TopicPartition {
                    topic: offset.topic.clone(),
                    partition: offset.partition,
                };
                (place, offset)
            });
            return Ok(offsets.collect());
        }
    }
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

//! Reads the progress of share groups from the admin API.

use std::{cmp::Reverse, time::Duration};

use admin_client::{grpc::Channel, time::millis};
use futures::{StreamExt, stream};
use proto::admin::v1::{self as pb, group_service_client::GroupServiceClient};
use tokio::time::timeout;

/// Each group costs one call in each update.
const GROUPS_MAX: i32 = 100;
const CALLS_AT_ONCE: usize = 8;
/// A lost node must not delay the rest of the view for long.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The share groups that have unfinished or unread records.
#[derive(Debug, Default)]
pub(super) struct ShareGroups {
    /// Sorted by unsent dead letters, waiting records and lag, highest first.
    pub(super) groups: Vec<ShareGroup>,
    /// Whether a group or one of its lags could not be read, or there are too many groups.
    pub(super) is_incomplete: bool,
}

/// The progress of a share group in all of its partitions.
#[derive(Debug)]
pub(super) struct ShareGroup {
    pub(super) id: String,
    pub(super) lag: i64,
    pub(super) waiting: i64,
    pub(super) unsent: i64,
    pub(super) next_try_ms: Option<i64>,
    /// The partition whose oldest unfinished record has failed most often, and the number of those tries.
    pub(super) oldest: Option<(pb::GroupOffset, i32)>,
    /// Why dead letters cannot be written.
    pub(super) problem: Option<String>,
}

impl ShareGroup {
    fn new(id: String, group: &pb::Group) -> Self {
        let progress = || group.offsets.iter().filter_map(|at| at.share.as_ref());
        let tries = |at: &pb::GroupOffset| {
            at.share
                .as_ref()
                .map_or(0, |share| share.oldest_failed_tries)
        };
        let unfinished = group.offsets.iter().filter(|at| at.lag != Some(0));
        let oldest = unfinished.max_by_key(|at| (tries(at), at.lag));
        let next_tries = progress().filter_map(|share| share.next_try_time.as_ref());
        let failing = progress().find(|share| !share.problem.is_empty());
        Self {
            id,
            lag: group.lag,
            waiting: progress().map(|share| share.waiting_records).sum(),
            unsent: progress().map(|share| share.unsent_dead_letters).sum(),
            next_try_ms: next_tries.map(|at| millis(Some(at))).min(),
            oldest: oldest.map(|at| (at.clone(), tries(at))),
            problem: failing.map(|share| share.problem.clone()),
        }
    }
}

/// Reads the share groups of all nodes. A failure only leaves groups out.
pub(super) async fn read(channel: Channel) -> ShareGroups {
    let mut groups = Vec::new();
    let has_all = timeout(TIMEOUT, Box::pin(collect(channel, &mut groups))).await;
    groups.retain(|group| group.lag > 0 || group.waiting > 0 || group.unsent > 0);
    groups.sort_by_key(|group| Reverse((group.unsent, group.waiting, group.lag)));
    ShareGroups {
        groups,
        is_incomplete: !has_all.unwrap_or(false),
    }
}

/// Appends share groups to `groups`. Returns whether it has read all of them.
async fn collect(channel: Channel, groups: &mut Vec<ShareGroup>) -> bool {
    let mut client = GroupServiceClient::new(channel).max_decoding_message_size(usize::MAX);
    let request = pb::ListGroupsRequest {
        page_size: GROUPS_MAX,
        types: vec!["share".to_owned()],
        ..pb::ListGroupsRequest::default()
    };
    let Ok(page) = client.list_groups(request).await else {
        return false;
    };
    let page = page.into_inner();
    let mut has_all = page.next_page_token.is_empty();
    let calls = page.groups.into_iter().map(|summary| {
        let (mut client, group_id) = (client.clone(), summary.group_id.clone());
        async move {
            (
                summary.group_id,
                client.get_group(pb::GetGroupRequest { group_id }).await,
            )
        }
    });
    let mut answers = stream::iter(calls).buffered(CALLS_AT_ONCE);
    while let Some((id, answer)) = answers.next().await {
        if let Ok(answer) = answer {
            let group = answer.into_inner().group.unwrap_or_default();
            has_all &= group.offsets.iter().all(|at| at.lag.is_some());
            groups.push(ShareGroup::new(id, &group));
        } else {
            has_all = false;
        }
    }
    has_all
}

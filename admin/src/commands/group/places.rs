//! Reads and sets the places of all groups in one topic, for the commands that bring a topic back.

use std::collections::BTreeMap;

use admin_client::{
    grpc::{self, Channel},
    wire::Cluster,
};
use anyhow::{Context, ensure};
use output::escape;
use proto::admin::v1::{self as pb, group_service_client::GroupServiceClient};
use tonic::Code;

use super::seek;

/// A group, and the offset of its first unfinished record in each partition that it has begun.
#[derive(Clone, Debug, Default)]
pub(in crate::commands) struct GroupOffsets {
    pub(in crate::commands) is_share_group: bool,
    pub(in crate::commands) has_members: bool,
    pub(in crate::commands) offsets: BTreeMap<i32, i64>,
}

/// Returns all groups by id, also those without a place in the topic.
pub(in crate::commands) async fn read(
    channel: &Channel,
    topic: &str,
) -> anyhow::Result<BTreeMap<String, GroupOffsets>> {
    let mut client = GroupServiceClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    let mut all = BTreeMap::new();
    let mut request = pb::ListGroupsRequest::default();
    loop {
        let page = client.list_groups(request.clone()).await;
        let page = page.map_err(grpc::to_error)?.into_inner();
        for summary in page.groups {
            let group_id = summary.group_id.clone();
            let group = match client.get_group(pb::GetGroupRequest { group_id }).await {
                Err(status) if status.code() == Code::NotFound => continue,
                found => found
                    .map_err(grpc::to_error)?
                    .into_inner()
                    .group
                    .unwrap_or_default(),
            };
            let offsets = group
                .offsets
                .iter()
                .filter(|at| at.topic == topic && at.committed_offset >= 0);
            let places = GroupOffsets {
                is_share_group: summary.r#type == "share",
                has_members: !group.members.is_empty(),
                offsets: offsets
                    .map(|at| (at.partition, at.committed_offset))
                    .collect(),
            };
            all.insert(summary.group_id, places);
        }
        if page.next_page_token.is_empty() {
            return Ok(all);
        }
        request.page_token = page.next_page_token;
    }
}

/// Sets the offsets of a group without members.
pub(in crate::commands) async fn set(
    cluster: &mut Cluster,
    group: &str,
    topic: &str,
    places: &GroupOffsets,
) -> anyhow::Result<()> {
    let failed = || {
        format!(
            "cannot set the place of the group {} in {topic}",
            escape::line(group)
        )
    };
    let offsets = Vec::from_iter(places.offsets.clone());
    if offsets.is_empty() {
        return Ok(());
    }
    let offsets = BTreeMap::from([(topic, offsets)]);
    let codes = seek::set(cluster, group, places.is_share_group, &offsets).await;
    let codes = codes.with_context(failed)?;
    for partition in places.offsets.keys() {
        let code = codes.get(&(topic.to_owned(), *partition));
        let code = code
            .context("the broker returned no result")
            .with_context(failed)?;
        ensure!(code.is_ok(), "{}: {}", failed(), seek::refusal(*code));
    }
    Ok(())
}

//! Searches the content of held records, one partition after the other.

use admin_client::{
    grpc::{self, Channel},
    time::millis,
};
use anyhow::Context;
use proto::admin::v1 as pb;

use super::{Client, place, progress::Progress};
use crate::commands::record_content::ContentFilter;

/// The first records that match, by due time.
#[derive(Default)]
pub(super) struct Listed {
    pub(super) messages: Vec<pb::ScheduledMessage>,
    pub(super) has_more: bool,
    /// Why a record could not be decoded.
    pub(super) problem: Option<String>,
}

/// Fails after `matches_max` matches: the node sends all of them.
pub(super) async fn search(
    mut client: Client,
    channel: &Channel,
    filter: pb::ScheduleFilter,
    content: ContentFilter,
    limit: usize,
    mut matches_max: usize,
) -> anyhow::Result<Listed> {
    let (mut progress, mut listed) = (Progress::begin(), Listed::default());
    let mut request = pb::SearchScheduledMessagesRequest {
        contains: content.contains.unwrap_or_default(),
        field: content.field.unwrap_or_default(),
        page_size: 1_000,
        ..Default::default()
    };
    let partitions: Vec<_> = match filter.partitions.as_slice() {
        [] => (0..place::topic(channel, &filter.topic).await?.partition_count).collect(),
        some => some.to_vec(),
    };
    for (number, &partition) in (1..).zip(&partitions) {
        request.filter = Some(pb::ScheduleFilter {
            partitions: vec![partition],
            ..filter.clone()
        });
        loop {
            let page = client
                .search_scheduled_messages(request.clone())
                .await
                .map_err(grpc::to_error)?
                .into_inner();
            progress.show(&format!(
                "searching partition {number} of {}: {} %",
                partitions.len(),
                page.percent
            ));
            let place = |found: &pb::ScheduledMessage| {
                (
                    millis(found.deliver_time.as_ref()),
                    found.partition,
                    found.schedule_id,
                )
            };
            matches_max = matches_max
                .checked_sub(page.messages.len())
                .context("too many records match")?;
            listed.messages.extend(page.messages);
            listed.messages.sort_by_key(place);
            listed.messages.dedup_by_key(|found| place(found));
            listed.has_more |= listed.messages.len() > limit;
            listed.messages.truncate(limit);
            listed.problem = listed
                .problem
                .or(Some(page.problem).filter(|why| !why.is_empty()));
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
        }
    }
    Ok(listed)
}

//! Held records of several leaders.

use std::{collections::BTreeMap, sync::Arc};

use common::units::{DueTime, ScheduleId};
use futures::StreamExt;
use metadata::Image;
use partition::held::firing_order::Position;
use prost::Message;
use proto::admin::v1 as pb;
use tonic::{Status, codegen::http};

use super::{
    Cluster,
    call::Call,
    divided::{Divided, Progress, partitions_in},
    encode, response,
};
use crate::{
    conversions,
    data::Body,
    encoded,
    pages::{self, Place},
    schedule,
};

impl Cluster {
    /// Streams the number of held records.
    pub(super) async fn watch_schedule(&self, call: &Call) -> http::Response<Body> {
        let Some(request) = call.decode::<pb::WatchScheduleRequest>() else {
            return self.respond_here(call).await;
        };
        let request = schedule::compacted(request);
        let interval = match schedule::watch_interval(request.interval) {
            Ok(interval) => interval,
            Err(status) => return response::<pb::WatchScheduleResponse>(Err(status)),
        };
        let (cluster, path) = (self.clone(), call.path().to_owned());
        // Leaders can change, so each response asks them anew.
        let count = move || {
            let (cluster, path, request) = (cluster.clone(), path.clone(), request.clone());
            async move {
                let cluster = &cluster;
                let path = &path;
                let request = &request;
                let count = |image: Arc<Image>| async move {
                    cluster
                        .merged(path, request, &image, &mut Progress::default())
                        .await
                };
                cluster.until_led(count).await
            }
        };
        let counts = schedule::watch(self.nodes.stopped.clone(), interval, count);
        let counts = counts.map(|counts| counts.map(|counts| encode(&counts)));
        encoded::response(counts, Arc::default())
    }
}

impl Divided for pb::ListScheduledMessagesRequest {
    type Response = pb::ListScheduledMessagesResponse;

    partitions_in!(filter);

    fn is_large(&self) -> bool {
        self.with_values
    }

    fn part(&self, partitions: &[i32], _others: &[i32]) -> Result<Self, Status> {
        let mut part = self.clone();
        part.set_partitions(partitions.to_vec());
        part.page_token =
            token_for::<Position>(&self.page_token, self.filter.as_ref(), part.filter.as_ref())?;
        Ok(part)
    }

    fn merge(
        &self,
        parts: Vec<(Self, Self::Response)>,
        _unavailable: i32,
    ) -> Result<Self::Response, Status> {
        let parts = parts
            .into_iter()
            .map(|(request, part)| (request.filter, part.messages, part.next_page_token));
        let (messages, next_page_token) =
            merge_pages(parts, self.filter.as_ref(), self.page_size, position_of)?;
        Ok(pb::ListScheduledMessagesResponse {
            messages,
            next_page_token,
        })
    }
}

/// Returns the token of the same page for the filter of one leader.
pub(super) fn token_for<P: Place>(
    token: &str,
    filter: Option<&pb::ScheduleFilter>,
    part: Option<&pb::ScheduleFilter>,
) -> Result<String, Status> {
    Ok(token_of(first_of::<P>(token, filter)?, part))
}

/// Merges the pages of leaders, each with its filter and its next token. Returns one page and the token of the next.
pub(super) fn merge_pages<M: Message, P: Place>(
    parts: impl Iterator<Item = (Option<pb::ScheduleFilter>, Vec<M>, String)>,
    filter: Option<&pb::ScheduleFilter>,
    page_size: i32,
    place_of: impl Fn(&M) -> P,
) -> Result<(Vec<M>, String), Status> {
    let parts =
        parts.map(|(filter, entries, next)| Ok((entries, first_of(&next, filter.as_ref())?)));
    let parts = parts.collect::<Result<_, Status>>()?;
    let (entries, next) = pages::merge(parts, pages::size(page_size)?, place_of);
    Ok((entries, token_of(next, filter)))
}

fn first_of<P: Place>(
    token: &str,
    filter: Option<&pb::ScheduleFilter>,
) -> Result<Option<P>, Status> {
    (!token.is_empty())
        .then(|| pages::first(token, &encoded_filter(filter)))
        .transpose()
}

fn token_of(first: Option<impl Place>, filter: Option<&pb::ScheduleFilter>) -> String {
    first.map_or_else(String::new, |first| {
        pages::token(&first, &encoded_filter(filter))
    })
}

/// Returns the encoded filter, which page tokens are valid for.
fn encoded_filter(filter: Option<&pb::ScheduleFilter>) -> Vec<u8> {
    filter.map_or_default(Message::encode_to_vec)
}

fn position_of(message: &pb::ScheduledMessage) -> Position {
    let due = message.deliver_time.unwrap_or_default();
    Position {
        due: DueTime(conversions::ms_of(&due)),
        partition: message.partition,
        id: ScheduleId(message.schedule_id),
    }
}

impl Divided for pb::BatchCancelScheduledMessagesRequest {
    type Response = pb::BatchCancelScheduledMessagesResponse;

    partitions_in!(filter);

    fn merge(
        &self,
        parts: Vec<(Self, Self::Response)>,
        _unavailable: i32,
    ) -> Result<Self::Response, Status> {
        let parts = || parts.iter().map(|(_, part)| part);
        Ok(pb::BatchCancelScheduledMessagesResponse {
            matched: parts().map(|part| part.matched).sum(),
            cancelled: parts().map(|part| part.cancelled).sum(),
            kept_schedules: parts().map(|part| part.kept_schedules).sum(),
        })
    }
}

impl Divided for pb::GetScheduleStatsRequest {
    type Response = pb::GetScheduleStatsResponse;

    partitions_in!(request);

    fn merge(
        &self,
        parts: Vec<(Self, Self::Response)>,
        unavailable: i32,
    ) -> Result<Self::Response, Status> {
        let mut parts = parts.into_iter().map(|(_, part)| part);
        let mut sum = parts.next().unwrap_or_default();
        sum.unavailable_partitions += unavailable;
        let mut topics: BTreeMap<_, _> =
            sum.topics.drain(..).map(|t| (t.topic, t.counts)).collect();
        for part in parts {
            for pb::TopicCounts { topic, counts } in part.topics {
                let sums = topics.entry(topic).or_insert_with(|| vec![0; counts.len()]);
                schedule::add_counts(sums, &counts);
            }
            sum.pending += part.pending;
            sum.overdue += part.overdue;
            sum.limited += part.limited;
            sum.unavailable_partitions += part.unavailable_partitions;
            // The clocks of the nodes differ a little, and so do the times of the buckets.
            for (bucket, other) in sum.buckets.iter_mut().zip(part.buckets) {
                bucket.count += other.count;
            }
            // Each node knows its own shares. The largest delay holds for the records of all.
            sum.lateness_p50 = longer(sum.lateness_p50, part.lateness_p50);
            sum.lateness_p99 = longer(sum.lateness_p99, part.lateness_p99);
            sum.lateness_p999 = longer(sum.lateness_p999, part.lateness_p999);
        }
        let topics = topics.into_iter();
        sum.topics
            .extend(topics.map(|(topic, counts)| pb::TopicCounts { topic, counts }));
        Ok(sum)
    }
}

fn longer(
    a: Option<prost_types::Duration>,
    b: Option<prost_types::Duration>,
) -> Option<prost_types::Duration> {
    let both = [a, b].into_iter().flatten();
    both.max_by_key(|duration| (duration.seconds, duration.nanos))
}

impl Divided for pb::WatchScheduleRequest {
    type Response = pb::WatchScheduleResponse;

    partitions_in!(request);

    fn merge(
        &self,
        parts: Vec<(Self, Self::Response)>,
        unavailable: i32,
    ) -> Result<Self::Response, Status> {
        let parts = || parts.iter().map(|(_, part)| part);
        let next = parts().filter_map(|part| part.next_deliver_time);
        let offline = parts().map(|part| part.unavailable_partitions);
        Ok(pb::WatchScheduleResponse {
            time: parts().find_map(|part| part.time),
            pending: parts().map(|part| part.pending).sum(),
            next_deliver_time: next.min_by_key(|time| (time.seconds, time.nanos)),
            unavailable_partitions: unavailable + offline.sum::<i32>(),
        })
    }
}

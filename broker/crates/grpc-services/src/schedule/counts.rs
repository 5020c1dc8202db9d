//! Counts held records: once by delivery time, or at intervals.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use common::units::{DueTime, TimestampMs};
use data_plane::{Broker, auth::Caller};
use futures::Stream;
use partition::{Partition, held::HeldError};
use proto::admin::v1 as pb;
use scheduler::TimerKey;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{blocking::blocking, markers};
use crate::{
    conversions::{optional_wall_ms, timestamp, to_i64},
    errors::invalid,
    lookup,
};

const BUCKETS_MAX: i32 = 1_000;
const BUCKETS_BY_TOPIC_MAX: i32 = 100;
const WATCH_LEAST: Duration = Duration::from_millis(100);
/// The ends of the default buckets: 1 s, 10 s, 1 min, 10 min, 1 h, 6 h, 1 d, 7 d, 30 d, 365 d.
const GROWING_MS: [i64; 10] = [
    1_000,
    10_000,
    60_000,
    600_000,
    3_600_000,
    21_600_000,
    86_400_000,
    604_800_000,
    2_592_000_000,
    31_536_000_000,
];

/// The held records of some partitions.
#[derive(Default)]
struct Counted {
    /// The number of records in each bucket, by topic. Topics without records are left out.
    topics: BTreeMap<String, Vec<i64>>,
    overdue: i64,
    limited: i64,
}

fn count(
    partitions: &[Arc<Partition>],
    edges: &[DueTime],
    now: TimestampMs,
) -> Result<Counted, HeldError> {
    // One more edge tells the due records apart. It splits the bucket at this position.
    let not_due = DueTime(now.0.saturating_add(1));
    let split = edges.partition_point(|edge| *edge < not_due);
    let mut edges = edges.to_vec();
    edges.insert(split, not_due);
    let mut counted = Counted::default();
    for partition in partitions {
        let counts = partition.held().histogram(&edges)?;
        if counts.iter().all(|count| *count == 0) {
            continue;
        }
        let due = to_i64(counts.iter().take(split + 1).sum());
        match partition.max_deliveries() {
            Some(_) => counted.limited += due,
            None => counted.overdue += due,
        }
        let sums = counted.topics.entry(partition.topic.to_string());
        let sums = sums.or_insert_with(|| vec![0; edges.len()]);
        for (position, count) in counts.into_iter().enumerate() {
            if let Some(sum) = sums.get_mut(position - usize::from(position > split)) {
                *sum += to_i64(count);
            }
        }
    }
    Ok(counted)
}

/// Counts held records by delivery time.
pub(super) async fn stats(
    broker: &Broker,
    caller: &Caller,
    request: pb::GetScheduleStatsRequest,
) -> Result<pb::GetScheduleStatsResponse, Status> {
    let (partitions, unavailable_partitions) =
        lookup::partitions_or_all(broker, &request.topic, &request.partitions)?;
    // The count of all topics must work during an outage, and does not claim to be complete.
    if !request.topic.is_empty() {
        markers::wait(broker, &partitions).await?;
    }
    let now = broker.now();
    let edges = edges(&request, now)?;
    let of = edges.clone();
    let counted = blocking(move || count(&partitions, &of, now)).await?;
    let mut counts = vec![0; edges.len() + 1];
    for of_topic in counted.topics.values() {
        add_counts(&mut counts, of_topic);
    }
    let topics = counted.topics.into_iter();
    let topics = topics.filter(|(topic, _)| request.by_topic && caller.sees_topic(topic));
    let lateness = |share| {
        let late = broker.metrics.lateness(share)?;
        prost_types::Duration::try_from(late).ok()
    };
    let starts = std::iter::once(None).chain(edges.iter().copied().map(Some));
    let ends = edges.iter().copied().map(Some).chain([None]);
    let buckets = starts
        .zip(ends)
        .zip(&counts)
        .map(|((start, end), count)| pb::ScheduleBucket {
            start_time: start.map(|at| timestamp(at.0)),
            end_time: end.map(|at| timestamp(at.0)),
            count: *count,
        });
    Ok(pb::GetScheduleStatsResponse {
        pending: counts.iter().sum(),
        overdue: counted.overdue,
        limited: counted.limited,
        topics: topics
            .map(|(topic, counts)| pb::TopicCounts { topic, counts })
            .collect(),
        buckets: buckets.collect(),
        unavailable_partitions,
        lateness_p50: lateness(0.5),
        lateness_p99: lateness(0.99),
        lateness_p999: lateness(0.999),
    })
}

/// Adds the counts of buckets to their sums.
pub(crate) fn add_counts(sums: &mut [i64], counts: &[i64]) {
    for (sum, count) in sums.iter_mut().zip(counts) {
        *sum += count;
    }
}

/// Returns a request that names each partition once. It stays in memory as long as its stream runs.
pub(crate) fn compacted(mut request: pb::WatchScheduleRequest) -> pb::WatchScheduleRequest {
    let partitions = &mut request.partitions;
    partitions.sort_unstable();
    partitions.dedup();
    partitions.shrink_to_fit();
    request
}

/// Returns the time between two responses of `WatchSchedule`.
pub(crate) fn watch_interval(asked: Option<prost_types::Duration>) -> Result<Duration, Status> {
    match asked {
        None => Ok(Duration::from_secs(1)),
        Some(span) => Duration::try_from(span)
            .map(|span| span.max(WATCH_LEAST))
            .map_err(|_| invalid("interval", "must not be negative")),
    }
}

/// Counts at once and then at intervals, until `stopped` is cancelled.
pub(crate) fn watch<F: Future>(
    stopped: CancellationToken,
    interval: Duration,
    count: impl Fn() -> F,
) -> impl Stream<Item = F::Output> {
    let begun = (stopped, count, true);
    futures::stream::unfold(begun, move |(stopped, count, first)| async move {
        if !first {
            tokio::select! {
                () = stopped.cancelled() => return None,
                () = tokio::time::sleep(interval) => {}
            }
        }
        Some((count().await, (stopped, count, false)))
    })
}

/// Counts held records for a response of `WatchSchedule`.
pub(super) async fn counts_now(
    broker: Arc<Broker>,
    request: pb::WatchScheduleRequest,
) -> Result<pb::WatchScheduleResponse, Status> {
    let (partitions, unavailable_partitions) =
        lookup::partitions_or_all(&broker, &request.topic, &request.partitions)?;
    let now = broker.now();
    blocking(move || {
        let (mut pending, mut next) = (0, None::<DueTime>);
        for partition in partitions {
            pending += partition.held().size().records;
            let found = partition.held().list(TimerKey::FIRST, DueTime::PAUSED, 1)?;
            let due = found.first().map(|entry| entry.key.due);
            next = [next, due].into_iter().flatten().min();
        }
        Ok(pb::WatchScheduleResponse {
            time: Some(timestamp(now.0)),
            pending: i64::try_from(pending).unwrap_or(i64::MAX),
            next_deliver_time: next.map(|due| timestamp(due.0)),
            unavailable_partitions,
        })
    })
    .await
}

/// Returns the limits between the buckets of a histogram.
fn edges(request: &pb::GetScheduleStatsRequest, now: TimestampMs) -> Result<Vec<DueTime>, Status> {
    let start = optional_wall_ms("start_time", request.start_time.as_ref())?;
    let first = DueTime(start.unwrap_or(now.0.saturating_add(1)));
    let start = start.unwrap_or(now.0);
    let Some(width) = request.bucket_width else {
        let grown = GROWING_MS
            .iter()
            .map(|ms| DueTime(start.saturating_add(*ms)));
        return Ok(std::iter::once(first).chain(grown).collect());
    };
    let width = Duration::try_from(width)
        .ok()
        .and_then(|w| i64::try_from(w.as_millis()).ok());
    let width = width.filter(|ms| *ms > 0);
    let width = width.ok_or_else(|| invalid("bucket_width", "must be at least a millisecond"))?;
    let most = if request.by_topic {
        BUCKETS_BY_TOPIC_MAX
    } else {
        BUCKETS_MAX
    };
    let count = match request.buckets {
        0 => 24,
        count if (1..=most).contains(&count) => count,
        _ => return Err(invalid("buckets", format!("must be 1 to {most}"))),
    };
    let ends =
        (1..=i64::from(count)).map(|n| DueTime(start.saturating_add(n.saturating_mul(width))));
    Ok(std::iter::once(first).chain(ends).collect())
}

//! `DedupService`: looks up and forgets message ids. [`partition`] does the work.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use data_plane::Broker;
use kafka_compat::record_headers::ID_LEN_MAX;
use partition::{Partition, held::HeldError, message_ids::Seen};
use proto::admin::v1::{self as pb, dedup_service_server::DedupService};
use storage::log::AppendError;
use telemetry::Checks;
use tonic::{Request, Response, Status};

use super::{
    conversions::{duration, timestamp, to_i64},
    errors::{held_status, invalid},
    lookup,
    names::checked_request_id,
};

const IDS_MAX: usize = 10_000;

/// The service.
#[derive(Clone, Debug)]
pub(super) struct Service {
    broker: Arc<Broker>,
}

impl Service {
    pub(super) fn new(broker: Arc<Broker>) -> Self {
        Self { broker }
    }
}

fn checked(field: &str, ids: &[Bytes]) -> Result<(), Status> {
    if ids.len() > IDS_MAX {
        return Err(invalid(field, format!("must have at most {IDS_MAX} ids")));
    }
    let wrong = ids
        .iter()
        .position(|id| !(1..=ID_LEN_MAX).contains(&id.len()));
    match wrong {
        Some(at) => Err(invalid(
            field,
            format!("id number {at}, counted from 0, must have 1 to {ID_LEN_MAX} bytes"),
        )),
        None => Ok(()),
    }
}

async fn blocking<T: Send + 'static>(
    task: impl FnOnce() -> Result<T, AppendError> + Send + 'static,
) -> Result<T, Status> {
    let done = super::run_blocking(task).await?;
    done.map_err(|error| held_status(&HeldError::Append(error)))
}

/// Converts the result of a lookup to a message.
fn usage(partition: &Partition, id: &Bytes, seen: Seen) -> pb::MessageIdUse {
    let window_ms = partition.dedup_window_ms();
    let free = pb::MessageIdUse {
        message_id: id.clone(),
        state: pb::MessageIdState::Free.into(),
        partition: partition.key.index,
        ..pb::MessageIdUse::default()
    };
    match seen {
        Seen::Never => free,
        Seen::Taken(taken) => pb::MessageIdUse {
            state: pb::MessageIdState::Taken.into(),
            offset: Some(taken.offset.0),
            accept_time: Some(timestamp(taken.at_ms)),
            expire_time: taken.at_ms.checked_add(window_ms).map(timestamp),
            ..free
        },
        Seen::Open { offset, .. } => pb::MessageIdUse {
            state: pb::MessageIdState::InTransaction.into(),
            offset: Some(offset.0),
            ..free
        },
    }
}

impl DedupService for Service {
    async fn check_message_ids(
        &self,
        request: Request<pb::CheckMessageIdsRequest>,
    ) -> Result<Response<pb::CheckMessageIdsResponse>, Status> {
        let request = request.into_inner();
        checked("message_ids", &request.message_ids)?;
        let partition = lookup::partition(&self.broker, &request.topic, request.partition)?;
        let now = self.broker.clock.wall();
        let uses = blocking(move || {
            let seen = partition.seen_ids(&partition.hashes(&request.message_ids), now)?;
            let uses = request.message_ids.iter().zip(seen);
            Ok(uses.map(|(id, seen)| usage(&partition, id, seen)).collect())
        });
        let uses = uses.await?;
        Ok(Response::new(pb::CheckMessageIdsResponse { uses }))
    }

    async fn lookup_message_id(
        &self,
        request: Request<pb::LookupMessageIdRequest>,
    ) -> Result<Response<pb::LookupMessageIdResponse>, Status> {
        let request = request.into_inner();
        let id = request.message_id;
        checked("message_id", std::slice::from_ref(&id))?;
        let partitions = lookup::partitions(&self.broker, &request.topic, &request.partitions)?;
        let now = self.broker.clock.wall();
        let uses = blocking(move || {
            let mut uses = Vec::new();
            for partition in &partitions {
                let seen = partition.seen_ids(&partition.hashes(std::slice::from_ref(&id)), now)?;
                let taken = seen.into_iter().filter(|seen| *seen != Seen::Never);
                uses.extend(taken.map(|seen| usage(partition, &id, seen)));
            }
            Ok(uses)
        });
        let uses = uses.await?;
        Ok(Response::new(pb::LookupMessageIdResponse { uses }))
    }

    async fn forget_message_ids(
        &self,
        request: Request<pb::ForgetMessageIdsRequest>,
    ) -> Result<Response<pb::ForgetMessageIdsResponse>, Status> {
        let request = request.into_inner();
        checked("message_ids", &request.message_ids)?;
        checked_request_id(&request.request_id)?;
        let partition = lookup::partition(&self.broker, &request.topic, request.partition)?;
        let now = self.broker.clock.wall();
        let ids = request.message_ids;
        let (of, asked) = (Arc::clone(&partition), ids.clone());
        let request_id = Bytes::from(request.request_id);
        let image = self.broker.metadata.image();
        let state = image.partition((partition.key.topic, partition.key.index));
        let lacks_ids = state.is_some_and(|s| s.lacking_ids.contains_key(&self.broker.node_id));
        let forget = move || of.forget_ids(&asked, &request_id, lacks_ids, now);
        // A task of its own finishes the change even if the client goes away.
        let forgotten = tokio::task::spawn_blocking(forget).await;
        let forgotten = forgotten.map_err(|_stopping| held_status(&HeldError::Closed))?;
        let (seen, committed_at) = forgotten.map_err(|error| held_status(&error))?;
        let has_changed = seen.iter().any(|seen| matches!(seen, Seen::Taken(_)));
        let committed = partition.await_change(committed_at, has_changed).await;
        committed.map_err(|error| held_status(&error))?;
        let uses = ids.iter().zip(seen);
        let uses = uses.map(|(id, seen)| usage(&partition, id, seen)).collect();
        Ok(Response::new(pb::ForgetMessageIdsResponse { uses }))
    }

    async fn get_dedup_stats(
        &self,
        request: Request<pb::GetDedupStatsRequest>,
    ) -> Result<Response<pb::GetDedupStatsResponse>, Status> {
        let request = request.into_inner();
        let topic = request.topic;
        let (partitions, offline) =
            lookup::partitions_or_all(&self.broker, &topic, &request.partitions)?;
        let broker = Arc::clone(&self.broker);
        let stats = blocking(move || {
            let now_ms = broker.clock.wall().0;
            let mut topics: BTreeMap<Arc<str>, Sum> = BTreeMap::new();
            for partition in &partitions {
                let sum = topics.entry(Arc::clone(&partition.topic)).or_default();
                sum.add(partition);
            }
            let topics = topics
                .iter()
                .filter(|(_, sum)| !topic.is_empty() || sum.since_ms.is_some());
            let topics = topics
                .map(|(name, sum)| sum.to_proto(name, now_ms))
                .collect();
            let index = broker.dedup.stats();
            Ok(pb::GetDedupStatsResponse {
                topics,
                index: Some(pb::DedupIndexStats {
                    entries: to_i64(index.store.entries),
                    bytes: to_i64(index.store.bytes),
                    files: to_i64(index.store.files),
                    in_memory: to_i64(index.in_memory),
                    filter_bytes: to_i64(index.filter_bytes),
                    filter_ready: index.filter_is_whole,
                    cache_bytes: to_i64(index.store.cache_bytes),
                }),
                unavailable_partitions: offline,
            })
        });
        Ok(Response::new(stats.await?))
    }
}

/// The sum of a topic's partitions.
#[derive(Default)]
struct Sum {
    entries: u64,
    bytes: u64,
    since_ms: Option<i64>,
    window_ms: i64,
    checks: Checks,
}

impl Sum {
    fn add(&mut self, partition: &Partition) {
        let size = partition.ids_size();
        self.entries += size.in_memory + size.stored;
        self.bytes += size.stored_bytes;
        self.since_ms = [self.since_ms, size.since_ms].into_iter().flatten().min();
        self.window_ms = partition.dedup_window_ms();
        // All partitions of a topic share these counters.
        self.checks = partition.metrics.checks();
    }

    #[expect(clippy::cast_precision_loss, reason = "a share")]
    fn to_proto(&self, topic: &str, now_ms: i64) -> pb::TopicDedupStats {
        let age = self
            .since_ms
            .map_or(0, |since| now_ms.saturating_sub(since));
        let fill = match self.window_ms {
            0 => 0.0,
            window => (age.max(0) as f64 / window as f64).min(1.0),
        };
        pb::TopicDedupStats {
            topic: topic.to_owned(),
            window: Some(duration(self.window_ms)),
            entries: to_i64(self.entries),
            bytes: to_i64(self.bytes),
            hits: to_i64(self.checks.hits),
            misses: to_i64(self.checks.misses),
            expired: to_i64(self.checks.expired),
            window_fill: fill,
        }
    }
}

//! Upserts, finds and changes held records by their schedule keys.

use std::sync::Arc;

use bytes::Bytes;
use common::{effect::Effect, record_defaults::schedule_key_of, units::TimestampMs};
use data_plane::{Broker, api::error_code::Kafka};
use futures::future::join_all;
use kafka_compat::record_headers::{ChronosHeaders, ID_LEN_MAX};
use partition::{
    KeyChange, Partition,
    held::{
        HeldError,
        change_request::Canceller,
        read::{HeldRecord, Loader},
    },
};
use proto::admin::v1 as pb;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{
    blocking::blocking,
    filter::Filter,
    markers, placement,
    recurrence::{headers, times_limit, to_message},
};
use crate::{
    errors::{held_status, invalid, not_leader, topic_not_found},
    kafka, lookup, produce,
};

/// Produces the record of a schedule.
pub(super) async fn upsert(
    broker: &Broker,
    mut request: pb::UpsertScheduleRequest,
) -> Result<pb::UpsertScheduleResponse, Status> {
    check_key(&request.schedule_key)?;
    let image = broker.metadata.image();
    let topic = image.topics.get(&request.topic);
    let topic =
        topic.ok_or_else(|| topic_not_found(format!("there is no topic '{}'", request.topic)))?;
    // In a cluster, the node that got the call has searched.
    let stored = if broker.member.is_none() {
        get(broker, placement::search(&request)).await?
    } else {
        Vec::new()
    };
    let partition = placement::place(&mut request, &stored, placement::Rules::of(&image, topic))?;
    if !lookup::partition(broker, &topic.name, partition)?
        .config()
        .schedule_enable
    {
        return Err(invalid(
            "topic",
            "has no held records: chronos.schedule.enable is false",
        ));
    }
    let mut record = produce::record(request.key, request.value, request.headers);
    if ChronosHeaders::of(&record.headers).repeats() {
        return Err(invalid(
            "headers",
            "must not have chronos-repeat headers; set recurrence",
        ));
    }
    record
        .headers
        .extend(headers(request.schedule_key, request.recurrence)?);
    let answer = produce::append(broker, topic, partition, &record).await;
    // The call is repeated on the next leader. A second upsert changes nothing.
    if answer.error_code == Kafka::NotLeaderOrFollower.code() {
        return Err(not_leader(
            "the leader of the partition has changed; try again",
        ));
    }
    kafka::check(answer.error_code, answer.error_message.as_ref())?;
    let effect = produce::effect(&answer).map(Effect::name);
    Ok(pb::UpsertScheduleResponse {
        partition,
        effect: effect.unwrap_or_default().into(),
    })
}

/// Returns the held records of a key.
pub(super) async fn get(
    broker: &Broker,
    request: pb::GetScheduleRequest,
) -> Result<Vec<pb::Schedule>, Status> {
    let key = stored_key(broker, &request.topic, &request.schedule_key)?;
    let details = Some((broker.now(), times_limit(request.limit)?));
    let partitions = lookup::partitions(broker, &request.topic, &request.partitions)?;
    let read = |partitions: Vec<Arc<Partition>>| {
        let key = key.clone();
        blocking(move || {
            let mut found = Vec::new();
            let mut undecided = Vec::new();
            for partition in partitions {
                let with_ended = request.include_ended && partition.config().remembers_ended;
                let is_undecided = partition.held().is_key_undecided(&key)?;
                let held = Loader::new(partition.held()).load_keyed(&key, with_ended)?;
                if is_undecided {
                    undecided.push(Arc::clone(&partition));
                }
                let held = held.map(|held| to_message(&partition, &held, details));
                found.extend(held.filter(|held| with_ended || !held.ended));
            }
            Ok((found, undecided))
        })
    };
    let (found, undecided) = read(partitions.clone()).await?;
    if undecided.is_empty() {
        return Ok(found);
    }
    markers::wait(broker, &undecided).await?;
    Ok(read(partitions).await?.0)
}

/// Changes the held records of a key. Returns them as they were before.
pub(super) async fn change(
    broker: &Broker,
    (topic, key, partitions): (String, Bytes, Vec<i32>),
    change: KeyChange,
) -> Result<Vec<pb::Schedule>, Status> {
    let key = stored_key(broker, &topic, &key)?;
    let mut partitions = lookup::partitions(broker, &topic, &partitions)?;
    let mut found = Vec::new();
    let mut has_one_time = false;
    for partition in &partitions {
        match change_in(broker, partition, &key, change).await? {
            Ok(held) => found.extend(held.map(|held| to_message(partition, &held, None))),
            // Another partition may have a schedule with the same key.
            Err(HeldError::NotRecurring) => has_one_time = true,
            Err(error) => return Err(held_status(&error)),
        }
    }
    if has_one_time && found.is_empty() {
        return Err(held_status(&HeldError::NotRecurring));
    }
    if change == KeyChange::Trigger {
        // A client repeats a call that fails. Other partitions must not cause a second copy.
        let held = || {
            found
                .iter()
                .filter_map(|schedule| schedule.message.as_ref())
        };
        partitions.retain(|partition| held().any(|held| held.partition == partition.key.index));
    }
    confirm(&partitions).await?;
    Ok(found)
}

/// Changes the held record of a key in one partition. Returns the record as it was before.
async fn change_in(
    broker: &Broker,
    partition: &Arc<Partition>,
    key: &Bytes,
    change: KeyChange,
) -> Result<Result<Option<HeldRecord>, HeldError>, Status> {
    markers::when_decided(partition, || {
        let partition = Arc::clone(partition);
        let key = key.clone();
        let fire = broker.fire.clone();
        let now = broker.clock.earliest();
        blocking(move || {
            let held = partition.change_by_key(&key, change, now);
            if matches!(held, Ok(Some(_))) {
                fire.watch(&partition);
            }
            Ok(held)
        })
    })
    .await
}

/// Cancels the recurring schedules that match a filter, and forgets the ended ones. They are cancelled by their keys, since their ids change with each delivery.
pub(super) async fn cancel_matching(
    broker: &Broker,
    filter: Arc<Filter>,
    label: Bytes,
    dry_run: bool,
) -> Result<pb::BatchCancelScheduledMessagesResponse, Status> {
    let (now, of) = (broker.now(), Arc::clone(&filter));
    // The work ends with the call, for example after Ctrl-C.
    let ended = CancellationToken::new();
    let _call = ended.clone().drop_guard();
    let scan = blocking(move || {
        let mut counts = pb::BatchCancelScheduledMessagesResponse::default();
        for partition in of.partitions.iter().take_while(|_| !ended.is_cancelled()) {
            partition.held().for_each_schedule_with(true, &mut |held| {
                let key = held.schedule_key().filter(|_| of.fits_or_ended(&held));
                counts.matched += i64::from(key.is_some());
                if let Some(key) = key.filter(|_| !dry_run) {
                    counts.cancelled += cancel_in(partition, key, &of, &label, now)?;
                }
                Ok(!ended.is_cancelled())
            })?;
        }
        Ok(counts)
    });
    let counts = scan.await?;
    confirm(&filter.partitions).await?;
    Ok(counts)
}

/// Does the work of [`cancel_matching`] for a filter that names a schedule key, and reads no other schedule.
pub(super) async fn cancel_if_matching(
    broker: &Broker,
    filter: Arc<Filter>,
    label: Bytes,
    key: &Bytes,
) -> Result<pb::BatchCancelScheduledMessagesResponse, Status> {
    let now = broker.now();
    let of = Arc::clone(&filter);
    let key = key.clone();
    let cancel = blocking(move || {
        let partitions = of.partitions.iter();
        partitions
            .map(|partition| cancel_in(partition, &key, &of, &label, now))
            .sum()
    });
    let cancelled = cancel.await?;
    confirm(&filter.partitions).await?;
    Ok(pb::BatchCancelScheduledMessagesResponse {
        matched: cancelled,
        cancelled,
        kept_schedules: 0,
    })
}

/// Cancels the records of a key that fit a filter. Returns 1 if there was one, and else 0. Blocks on the disk.
fn cancel_in(
    partition: &Partition,
    key: &Bytes,
    filter: &Filter,
    label: &[u8],
    now: TimestampMs,
) -> Result<i64, HeldError> {
    let fits = |held: &HeldRecord| filter.fits_or_ended(held);
    let cancelled = partition.cancel_by_key(key, Canceller::Operator, label, &fits, now)?;
    Ok(cancelled.is_some().into())
}

async fn confirm(partitions: &[Arc<Partition>]) -> Result<(), Status> {
    let confirmed = join_all(
        partitions
            .iter()
            .map(|partition| partition.confirm_changes()),
    )
    .await;
    let confirmed: Result<(), _> = confirmed.into_iter().collect();
    confirmed.map_err(|error| held_status(&error))
}

/// Returns a schedule key as its topic stores it. A key that is too long is a record key that stands for one.
pub(super) fn stored_key(broker: &Broker, topic: &str, key: &Bytes) -> Result<Bytes, Status> {
    let key = &Bytes::from(schedule_key_of(key).unwrap_or_default().into_owned());
    check_key(key)?;
    let image = broker.metadata.image();
    let rules = image.topics.get(topic).map(|topic| topic.header_rules());
    Ok(key.slice_ref(rules.unwrap_or_default().schedule_key(key)))
}

fn check_key(key: &[u8]) -> Result<(), Status> {
    if (1..=ID_LEN_MAX).contains(&key.len()) {
        return Ok(());
    }
    Err(invalid(
        "schedule_key",
        format!("must have 1 to {ID_LEN_MAX} bytes"),
    ))
}

//! Gives the batch of one partition to its leader, and makes the response.

use std::sync::Arc;

use common::{
    blocking::run_in_place,
    effect::{self, Effect},
    partitioner::PartitionerSetting,
    units::{DueTime, PartitionKey, TimestampMs},
};
use kafka_compat::{
    protocol::{
        messages::{
            produce_request::PartitionProduceData, produce_response::PartitionProduceResponse,
        },
        protocol::StrBytes,
    },
    record_headers::Arrival,
    records::{
        BatchReport, Checked, HeldOverdue, RecordRules, Refusal, ScheduleRules, check_produce,
    },
};
use metadata::{PartitionState, Topic};
use partition::{
    AppendedBatch, Partition, ProduceError, ProducedBatch, Slot, TopicConfig, held::read::Loader,
};
use scheduler::{Agreement, TimeBounds};
use storage::{
    batch::BatchHeader,
    log::{AppendError, Guard},
};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::{
    super::{
        error_code::{self, Kafka},
        lookup,
    },
    ACKS_ALL, ACKS_LEADER, Outcome, OwnBatch, SYNC_TIMEOUT,
};
use crate::{
    Broker,
    key_placements::{Admission, Sender},
    markers,
};

/// The part of a request that holds for all batches.
#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub(super) broker: &'a Broker,
    pub(super) client_id: &'a str,
    pub(super) version: i16,
    pub(super) acks: i16,
    /// Whether an invalid record may be set aside. A gRPC client sends one record, and gets the reason instead.
    pub(super) may_set_aside: bool,
    /// Whether the client is `chronosctl` or the gRPC API. Their responses have the [effect] of each record.
    pub(super) is_own_writer: bool,
    /// See [`ScheduleRules::places_keyless`].
    pub(super) places_keyless: bool,
    /// How long the request may wait until a partition is open, or until it is known whether a record is a duplicate.
    pub(super) deadline: Instant,
    /// Cancelled if the client closes its connection; `None` if it waits for no response there.
    pub(super) hung_up: Option<&'a CancellationToken>,
}

impl<'a> Request<'a> {
    /// Returns the request for a batch of a gRPC client.
    pub(super) fn of_grpc(broker: &'a Broker, places_keyless: bool) -> Self {
        Self {
            broker,
            client_id: "gRPC",
            version: i16::MAX,
            is_own_writer: true,
            places_keyless,
            acks: ACKS_ALL,
            may_set_aside: false,
            deadline: Instant::now() + SYNC_TIMEOUT,
            hung_up: None,
        }
    }

    fn admission(self, partition: &Partition) -> Admission<'a> {
        let sender = Sender {
            client_id: self.client_id,
            is_own_writer: self.is_own_writer,
            gets_errors: self.acks != 0,
        };
        Admission::new(self.broker, sender, partition.key)
    }
}

/// Checks the batch of a gRPC client as an append would.
pub fn check(
    broker: &Broker,
    topic: &Topic,
    partition: &Partition,
    batch: OwnBatch,
) -> Result<Checked, Refusal> {
    let request = Request::of_grpc(broker, batch.places_keyless);
    let config = partition.config();
    let rules = rules(request, (topic, partition), &config, broker.clock.bounds());
    let checked = check_produce(Some(batch.bytes), &rules)?;
    let mut report = BatchReport {
        placements: checked.placements.clone(),
        ..BatchReport::default()
    };
    let is_held =
        |key: &bytes::Bytes| matches!(Loader::new(partition.held()).load_by_key(key), Ok(Some(_)));
    run_in_place(|| report.placements.leave_out_held(is_held));
    request.admission(partition).check(&report)?;
    Ok(checked)
}

pub(super) async fn append(
    request: Request<'_>,
    topic: &Topic,
    PartitionProduceData { index, records, .. }: PartitionProduceData,
    guard: Option<Guard>,
) -> Outcome {
    let Request { broker, acks, .. } = request;
    if topic.internal {
        return Outcome::error(index, Kafka::InvalidTopicException);
    }
    let header = records
        .as_ref()
        .and_then(|records| BatchHeader::parse(records).ok());
    let expect_retry = || expect_retry(broker, (topic, index), header.as_ref());
    let partition = match led_partition(request, topic, index).await {
        Ok(partition) => partition,
        Err(code) => {
            expect_retry();
            return Outcome::error(index, code);
        }
    };
    let is_stopping = broker
        .member
        .as_ref()
        .is_some_and(|member| member.is_stopping());
    if is_stopping || partition.is_leaving() {
        expect_retry();
        return Outcome::error(index, Kafka::NotLeaderOrFollower);
    }
    let config = partition.config();
    if acks == ACKS_ALL && lacks_replicas(broker, topic, &partition) {
        expect_retry();
        return Outcome::error(index, Kafka::NotEnoughReplicas);
    }
    let bytes = records.as_ref().map_or(0, bytes::Bytes::len);
    let (now, result) =
        append_records(request, (topic, &partition), &config, (records, guard)).await;
    match result {
        Ok(appended) => {
            let unit = appended.unit;
            let is_new = unit.duplicate_of.is_none();
            if is_new {
                partition
                    .metrics
                    .produced(appended.records, bytes, appended.held);
                if let Some(urgency) = appended.timers_changed {
                    broker.fire.watch_with(&partition, urgency);
                }
            }
            let mut answer = PartitionProduceResponse::default()
                .with_index(index)
                .with_base_offset(unit.base_offset.0)
                // For a retry, Kafka returns the largest timestamp of the original, whatever the timestamp type is.
                .with_log_append_time_ms(match unit.duplicate_of {
                    Some(original) => original.0,
                    None if config.log_append_time => now.0,
                    None => -1,
                })
                .with_log_start_offset(unit.log_start.0);
            // The effects of a retry are not known any more.
            if request.is_own_writer && is_new {
                (answer.unknown_tagged_fields).insert(effect::TAG, effects(&appended));
            }
            // With `acks=1`, too, the response waits for the commit of a timer or a cancel, and for that of the original of a retry or a duplicate.
            let waits =
                acks == ACKS_ALL || appended.concerns_held || !is_new || appended.duplicates > 0;
            let waits = waits && !partition.may_answer(&unit);
            let wait = waits.then_some((partition, unit));
            Outcome { answer, wait }
        }
        Err(refused) => {
            if is_temporary(&refused) {
                expect_retry();
            }
            let outcome = refused_by(&partition, index, refused);
            if let Some(why) = outcome.reason() {
                kafka_compat::error_log::refused(&topic.name, index, why);
            }
            outcome
        }
    }
}

/// Notes that a batch is refused for the moment, so that the later batches of its producer do not overtake it (ADR 14).
pub(super) fn expect_retry(
    broker: &Broker,
    (topic, index): (&Topic, i32),
    header: Option<&BatchHeader>,
) {
    let key = PartitionKey {
        topic: topic.id,
        index,
    };
    // A node without a lease can resume in the same epoch.
    if let (Some(header), Some(Slot::Online(partition))) = (header, broker.registry.get(key)) {
        partition.log().expect_retry(header);
    }
}

/// Returns one byte for the effect of each record.
fn effects(appended: &AppendedBatch) -> bytes::Bytes {
    match appended.report.effects.as_slice() {
        [] => vec![Effect::Delivered as u8; appended.records.unsigned_abs() as usize].into(),
        effects => effects.iter().map(|effect| *effect as u8).collect(),
    }
}

/// Appends the records, and tries again with what their append had to wait for. Returns the time of the last attempt, too.
async fn append_records(
    request: Request<'_>,
    (topic, partition): (&Topic, &Partition),
    config: &TopicConfig,
    (records, guard): (Option<bytes::Bytes>, Option<Guard>),
) -> (TimestampMs, Result<AppendedBatch, ProduceError>) {
    let Request {
        broker, deadline, ..
    } = request;
    let mut admission = request.admission(partition);
    let mut newer = None;
    let mut follows_markers = false;
    loop {
        let time = broker.clock.bounds();
        let topic = newer.as_deref().unwrap_or(topic);
        let partitions = topic.partitions.len();
        let batch = ProducedBatch {
            registry: &broker.registry,
            partition,
            config,
            rules: &rules(request, (topic, partition), config, time),
            admits: &|report| admission.admits(report, partitions),
            guard,
            acks_all: request.acks == ACKS_ALL,
            lacks_replicas: request.acks == ACKS_LEADER && lacks_replicas(broker, topic, partition),
            follows_markers,
            now: time.latest,
            hung_up: request.hung_up,
        };
        match batch.append(records.clone(), deadline).await.transpose() {
            Some(Err(ProduceError::NotAdmitted(report))) => {
                // The box keeps the future of all other batches small.
                let advanced = Box::pin(admission.advance((&report, partitions), deadline));
                if let Err(refusal) = advanced.await {
                    return (time.latest, Err(refusal.into()));
                }
                newer = broker.metadata.image().topic_by_id(topic.id).cloned();
            }
            Some(Err(ProduceError::MayFollowCommit)) => {
                // Without an answer, the transaction counts as open.
                let _ = Box::pin(timeout_at(deadline, markers::wait(broker, &[partition]))).await;
                if request.hung_up.is_some_and(CancellationToken::is_cancelled) {
                    return (time.latest, Err(ProduceError::Undecided));
                }
                follows_markers = true;
            }
            Some(Ok(appended)) => {
                if appended.unit.duplicate_of.is_none() {
                    admission.report(&appended.report, config.checks_partition);
                }
                return (time.latest, Ok(appended));
            }
            Some(result) => return (time.latest, result),
            None => {}
        }
    }
}

/// Waits while an open transaction has a message id of a batch. Returns whether it has waited.
pub(super) async fn wait_for_ids(
    request: Request<'_>,
    topic: &Topic,
    data: &PartitionProduceData,
) -> Result<bool, ProduceError> {
    let broker = request.broker;
    let partition = lookup::partition(broker, topic, data.index, lookup::NO_EPOCH).ok();
    let Some(partition) = partition.filter(|partition| partition.has_undecided_ids()) else {
        return Ok(false);
    };
    let config = partition.config();
    let time = broker.clock.bounds();
    let batch = ProducedBatch {
        registry: &broker.registry,
        partition: &partition,
        config: &config,
        rules: &rules(request, (topic, &partition), &config, time),
        admits: &|_| true,
        guard: None,
        acks_all: false,
        lacks_replicas: false,
        follows_markers: true,
        now: time.latest,
        hung_up: request.hung_up,
    };
    // The box keeps the future of all other requests small.
    Box::pin(batch.wait_for_ids(data.records.clone(), request.deadline)).await
}

/// Returns a partition that this node leads. Waits while a new one is being opened: if the batch were refused, the producer's next one
/// could overtake it (ADR 14).
pub(super) async fn led_partition(
    Request {
        broker, deadline, ..
    }: Request<'_>,
    topic: &Topic,
    index: i32,
) -> Result<Arc<Partition>, Kafka> {
    let find = || lookup::partition(broker, topic, index, lookup::NO_EPOCH);
    let leader = || {
        Some(
            topic
                .partitions
                .get(usize::try_from(index).ok()?)?
                .leader_id(),
        )
    };
    match find() {
        Err(Kafka::NotLeaderOrFollower) if leader() == Some(broker.node_id) => {
            let topic = topic.id;
            if broker.registry.get(PartitionKey { topic, index }).is_none() {
                let version = broker.metadata.image().version;
                let _ = timeout_at(deadline, broker.registry.reconciled_to(version)).await;
            }
            find()
        }
        found => found,
    }
}

/// Returns whether the batch is right, and the node only cannot append it at this moment.
fn is_temporary(error: &ProduceError) -> bool {
    match error {
        ProduceError::Records(refusal) => refusal.is_retriable(),
        ProduceError::Log(AppendError::SequenceGap { .. }) | ProduceError::Limit(_) => false,
        ProduceError::Log(error) => error_code::of_append(error).is_retriable(),
        ProduceError::Undecided
        | ProduceError::MayFollowCommit
        | ProduceError::TooManyIds
        | ProduceError::TooFewReplicas
        | ProduceError::NotAdmitted(_) => true,
    }
}

fn refused_by(partition: &Partition, index: i32, error: ProduceError) -> Outcome {
    match error {
        ProduceError::Records(refusal) => {
            partition.metrics.refused();
            let log_start = refusal.by_log.then(|| partition.offsets().log_start.0);
            let mut outcome = Outcome::refused(index, refusal);
            outcome.answer.log_start_offset = log_start.unwrap_or(-1);
            outcome
        }
        ProduceError::Log(error) => {
            let mut outcome = Outcome::error(index, error_code::of_append(&error));
            if matches!(error, AppendError::StorageFull) {
                outcome.answer.error_message =
                    Some(StrBytes::from_static_str("the disk of the leader is full"));
            }
            // Kafka adds the log start offset to errors that the log itself found.
            if !matches!(error, AppendError::TooLarge) {
                outcome.answer.log_start_offset = partition.offsets().log_start.0;
            }
            outcome
        }
        ProduceError::Limit(why) => {
            partition.metrics.refused();
            let mut outcome = Outcome::error(index, Kafka::PolicyViolation);
            outcome.answer.error_message = Some(StrBytes::from_string(why));
            outcome
        }
        ProduceError::Undecided | ProduceError::MayFollowCommit => {
            let mut outcome = Outcome::error(index, Kafka::RequestTimedOut);
            outcome.answer.error_message = Some(StrBytes::from_static_str(
                "an open transaction has one of the message ids; see chronosctl txn list",
            ));
            outcome
        }
        ProduceError::TooManyIds => Outcome::error(index, Kafka::KafkaStorageError),
        ProduceError::TooFewReplicas | ProduceError::NotAdmitted(_) => {
            Outcome::error(index, Kafka::NotEnoughReplicas)
        }
    }
}

fn rules(
    request: Request<'_>,
    (topic, partition): (&Topic, &Partition),
    config: &TopicConfig,
    time: TimeBounds,
) -> RecordRules {
    let settings = request.broker.config.get();
    let max_delay_ms = settings.schedule_max_delay_ms;
    let index = partition.key.index;
    let of_topic = config.record_rules(
        &partition.topic,
        index,
        (time.latest.0, request.broker.clock.moved_ms()),
        max_delay_ms,
    );
    let mut headers = topic.header_rules();
    headers.sets_aside &= request.may_set_aside;
    RecordRules {
        produce_version: request.version,
        arrival: Arrival {
            earliest_ms: time.earliest.0,
            latest_ms: time.latest.0,
            is_disputed: time.agreement == Agreement::Disputed,
        },
        keeps_commands: false,
        held_overdue: HeldOverdue {
            from: (settings.backup.restore_pending.then_some(DueTime(i64::MIN)))
                .or(of_topic.held_overdue.from)
                .or_else(|| partition.inbox_wait().holds_overdue_from()),
            unfired: Vec::new(),
        },
        schedules: Some(ScheduleRules {
            zones: config.zones.clone(),
            partition: index.unsigned_abs() as usize,
            partition_count: topic.partitions.len(),
            pulled_since_ms: partition.inbox_wait().pulled_since_ms(),
            defaults: config.record_defaults,
            schedules_need_java: config.checks_partition
                && topic.partitioner_setting() == PartitionerSetting::Any,
            places_keyless: request.places_keyless,
            has_just_grown: topic.has_just_grown(time.earliest),
        }),
        headers,
        message_ids: partition.id_hash(),
        aliases: Arc::clone(&settings.schedule_header_aliases),
        ..of_topic
    }
}

/// Returns whether too few replicas are in sync. A partition cannot need more than it has (KIP-966).
fn lacks_replicas(broker: &Broker, topic: &Topic, partition: &Partition) -> bool {
    let is_short = |state: &PartitionState| {
        let in_sync = state.isr.len();
        in_sync < state.replicas.len()
            && in_sync < broker.metadata.image().rules(topic, state).min_isr()
    };
    let state = topic
        .partitions
        .get(partition.key.index.unsigned_abs() as usize);
    state.is_some_and(is_short) || !partition.has_enough_replicas()
}

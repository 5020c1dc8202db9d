//! Responds to `CopyScheduledMessages`. [`partition::undo`] does the work.

use std::{sync::Arc, time::Duration};

use common::units::{DueTime, Offset, ScheduleId, TimestampMs, TopicId};
use data_plane::{Broker, key_placements::CopiedKeys};
use kafka_compat::message_ids::MessageIdHash;
use metadata::Image;
use parking_lot::Mutex;
use partition::{
    Partition,
    held::read::HeldRecord,
    undo::{
        CancelScan, Cancels, CopyCounts, CopyTarget, ImportRules, Imported, Originals, Overdue,
        Undo,
    },
};
use proto::admin::v1::{self as pb, copy_scheduled_messages_request::Source};
use tokio::{sync::OwnedSemaphorePermit, task::AbortHandle, time::sleep};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};
use tracing::info;

use super::{blocking::blocking, copy_placement, filter::Filter};
use crate::{
    conversions::{optional_wall_ms, timestamp, to_ms},
    errors::{held_status, invalid, status, unavailable},
    produce,
};

/// The most offsets that a call skips. Each 2^31 of them can take a segment.
const SKIPPED_MAX: i64 = 1 << 42;
/// A scan waits so long for the next request of its undo.
const SCAN_KEPT_FOR: Duration = Duration::from_mins(1);

/// The scan of the node's last undo, and the task that drops it.
#[derive(Clone, Debug, Default)]
pub(super) struct KeptScan(Arc<Mutex<Option<(CancelScan, AbortHandle)>>>);

impl KeptScan {
    fn take(&self) -> Option<CancelScan> {
        let (scan, dropping) = self.0.lock().take()?;
        dropping.abort();
        Some(scan)
    }

    fn keep(&self, scan: CancelScan) {
        self.take();
        let kept = self.clone();
        let dropping = tokio::spawn(async move {
            sleep(SCAN_KEPT_FOR).await;
            kept.take();
        });
        *self.0.lock() = Some((scan, dropping.abort_handle()));
    }
}

/// The `turn` is kept while the records are in memory, also if the client goes away.
pub(super) async fn respond(
    broker: Arc<Broker>,
    kept: &KeptScan,
    turn: Option<OwnedSemaphorePermit>,
    request: pb::CopyScheduledMessagesRequest,
) -> Result<pb::CopyScheduledMessagesResponse, Status> {
    let filter = Filter::new(&broker, request.filter.as_ref())?;
    let [partition] = filter.partitions.as_slice() else {
        return Err(invalid("filter.partitions", "must have one partition"));
    };
    let partition = Arc::clone(partition);
    let now = broker.now();
    let hash = hash_of_ids(&broker.metadata.image(), &partition)?;
    let overdue = overdue(request.overdue());
    let is_dry_run = request.dry_run;
    let check_replicas = || {
        let why = "the partition has fewer replicas in sync than min.insync.replicas";
        (is_dry_run || partition.has_enough_replicas())
            .then_some(())
            .ok_or_else(|| unavailable("PARTITION_OFFLINE", why))
    };
    check_replicas()?;
    let partitioner = match &request.source {
        Some(Source::Imported(file)) => file.partitioner.as_str(),
        _ => "",
    };
    // An import that places its keys puts only known records elsewhere, and these are left out.
    let keeps_partition = partitioner.is_empty();
    if !(is_dry_run || keeps_partition) {
        copy_placement::claim_partitioner(&broker, partition.key.topic, partitioner).await?;
    }
    let source_end = source_end(request.source.as_ref(), &partition)?;
    let resent_below = match &request.source {
        Some(Source::Held(held)) if held.follow_delivered => source_end,
        _ => Offset(i64::MAX),
    };
    let turn = Arc::new(turn);
    let (mut originals, next) = originals(
        &broker,
        (&partition, now),
        request.source,
        filter,
        kept,
        Arc::clone(&turn),
    )
    .await?;
    let removed = std::mem::take(&mut originals.removed);
    let problems = std::mem::take(&mut originals.problems);
    let keys = CopiedKeys::of(&broker, partition.key, &originals);
    let misplaced = keeps_partition && keys.is_some_and(|keys| keys.are_misplaced(&broker));
    let held_elsewhere =
        copy_placement::keys_held_elsewhere(&broker, &partition, &originals, misplaced).await?;
    let keys = keys.filter(|_| !is_dry_run);
    copy_placement::note(&broker, keys).await?;
    let of = Arc::clone(&partition);
    let node = Arc::clone(&broker);
    // The copy ends if the client leaves.
    let ended = CancellationToken::new();
    let _ends = ended.clone().drop_guard();
    let (counts, scan) = blocking(move || {
        let target = CopyTarget {
            registry: &node.registry,
            partition: &of,
            hash,
            held_elsewhere,
            resent_below,
            overdue,
            is_dry_run,
            now,
        };
        let _turn = turn;
        target.skip_offsets(source_end)?;
        target.hold(originals, || {
            node.fire.watch(&of);
            !ended.is_cancelled()
        })
    })
    .await?;
    copy_placement::note(&broker, keys).await?;
    if let Some(keys) = keys.filter(|_| keeps_partition && counts.copied > 0) {
        keys.report(&broker);
    }
    if let Some(scan) = scan {
        kept.keep(scan);
    }
    if !is_dry_run {
        partition
            .confirm_changes()
            .await
            .map_err(|error| held_status(&error))?;
    }
    check_replicas()?;
    if !is_dry_run && counts.copied > 0 {
        info!(topic = %partition.topic, partition = partition.key.index, records = counts.copied, "copies of records are held");
    }
    Ok(pb::CopyScheduledMessagesResponse {
        log_start_time: log_start_ms(&partition).map(timestamp),
        next_schedule_id: next.map(|id| id.0),
        removed: removed
            .iter()
            .map(|(id, is_gone)| (id.0, *is_gone))
            .collect(),
        problems: problems.into_iter().collect(),
        ..counts_to_proto(counts)
    })
}

fn counts_to_proto(counts: CopyCounts) -> pb::CopyScheduledMessagesResponse {
    pb::CopyScheduledMessagesResponse {
        copied: counts.copied,
        duplicate: counts.duplicate,
        key_changed: counts.key_changed,
        overdue: counts.overdue,
        gone: counts.gone,
        too_old: counts.too_old,
        invalid: counts.invalid,
        problem: counts.problem.unwrap_or_default(),
        ..Default::default()
    }
}

fn overdue(action: pb::OverdueAction) -> Overdue {
    match action {
        pb::OverdueAction::Unspecified => Overdue::Undecided,
        pb::OverdueAction::Deliver => Overdue::Deliver,
        pb::OverdueAction::Drop => Overdue::Drop,
    }
}

/// Returns the hash of the message ids of a partition. Fails if it takes no copies.
fn hash_of_ids(image: &Image, partition: &Partition) -> Result<MessageIdHash, Status> {
    let is_internal = image
        .topic_by_id(partition.key.topic)
        .is_some_and(|topic| topic.internal);
    let Some(hash) = partition
        .id_hash()
        .filter(|_| partition.config().schedule_enable && !is_internal)
    else {
        let why = "the topic keeps no message ids, so a repeated copy would double records; set chronos.dedup.window.ms and chronos.schedule.enable";
        return Err(status(Code::FailedPrecondition, "NO_MESSAGE_IDS", why));
    };
    Ok(hash)
}

/// Returns the end of the offsets that another topic may have used as schedule ids.
fn source_end(source: Option<&Source>, partition: &Partition) -> Result<Offset, Status> {
    let (field, end) = match source {
        Some(Source::Held(held)) => ("held.log_end_offset", held.log_end_offset),
        Some(Source::Imported(file)) => ("imported.log_end_offset", file.log_end_offset),
        _ => return Ok(Offset(0)),
    };
    if end > partition.offsets().log_end.0.saturating_add(SKIPPED_MAX) {
        let why = format!("must be at most {SKIPPED_MAX} behind the end of the partition");
        return Err(invalid(field, why));
    }
    Ok(Offset(end))
}

/// Returns the records to copy, and the start of the next page.
async fn originals(
    broker: &Broker,
    (partition, now): (&Arc<Partition>, TimestampMs),
    source: Option<Source>,
    filter: Filter,
    kept: &KeptScan,
    turn: Arc<Option<OwnedSemaphorePermit>>,
) -> Result<(Originals, Option<ScheduleId>), Status> {
    let is_own = |held: &pb::HeldRecords| {
        held.topic_id
            .parse::<TopicId>()
            .is_ok_and(|id| id == partition.key.topic)
    };
    let mut cancelled = match source {
        Some(Source::Cancelled(cancelled)) => cancelled,
        Some(Source::Held(held)) if is_own(&held) => {
            let why = "the source is a copy of this very topic, which still holds its records, or has delivered or cancelled them; name the cancels to undo";
            return Err(status(Code::FailedPrecondition, "SAME_TOPIC", why));
        }
        Some(Source::Held(held)) => {
            let owners = held.id_owners.iter().copied().map(ScheduleId).collect();
            let mut originals = of_other_node(broker, partition, held, |held| filter.fits(held))?;
            originals.keep_ids(&owners);
            return Ok((originals, None));
        }
        Some(Source::Imported(file)) => return Ok((of_file(broker, partition, file, now)?, None)),
        None => return Err(invalid("source", "set cancelled, held or imported")),
    };
    let restored = match cancelled.originals.take() {
        Some(held) if is_own(&held) => Some(of_other_node(broker, partition, held, |_| true)?),
        Some(_) => {
            return Err(invalid(
                "cancelled.originals",
                "the source is no backup of this topic",
            ));
        }
        None => None,
    };
    let from = ScheduleId(cancelled.from_schedule_id.max(0));
    let (cancels, of) = (cancels(cancelled, &filter)?, Arc::clone(partition));
    let kept = kept.take();
    blocking(move || {
        let _turn = turn;
        let undo = Undo {
            partition: &of,
            cancels,
            from,
            fits: &|held| filter.fits(held),
            now,
        };
        let found = match restored {
            Some(restored) => (undo.select(kept, restored)).map(|originals| (originals, None)),
            None => undo.read(kept),
        };
        found.map_err(|error| of.held().read_failed(error))
    })
    .await
}

/// Returns when the first segment was created, if there was one before it.
fn log_start_ms(partition: &Partition) -> Option<i64> {
    let first = partition.log().first_kept();
    partition
        .log()
        .describe(first, first)
        .first_kept_ms
        .filter(|_| first.0 > 0)
}

fn cancels(request: pb::CancelledRecords, filter: &Filter) -> Result<Cancels, Status> {
    let start = optional_wall_ms("cancelled.start_time", request.start_time.as_ref())?;
    let end = optional_wall_ms("cancelled.end_time", request.end_time.as_ref())?;
    if start.is_none() && request.request_id.is_empty() && request.schedule_ids.is_empty() {
        return Err(invalid(
            "cancelled",
            "set start_time, request_id or schedule_ids",
        ));
    }
    let times = start.unwrap_or(0)..end.unwrap_or(i64::MAX);
    if times.is_empty() {
        return Err(invalid("cancelled.end_time", "must be after start_time"));
    }
    Ok(Cancels {
        times,
        request_id: request.request_id.into(),
        ids: request.schedule_ids.into_iter().map(ScheduleId).collect(),
        due: filter.after..filter.before,
    })
}

fn of_other_node(
    broker: &Broker,
    partition: &Partition,
    held: pb::HeldRecords,
    fits: impl Fn(&HeldRecord) -> bool,
) -> Result<Originals, Status> {
    let topic: TopicId = held
        .topic_id
        .parse()
        .map_err(|_| invalid("held.topic_id", "must be a UUID"))?;
    let mut records = Vec::new();
    for message in held.records {
        let due = message
            .deliver_time
            .ok_or_else(|| invalid("held.records.deliver_time", "this field is required"))?;
        if message.value.is_none() && message.value_bytes > 0 {
            return Err(invalid(
                "held.records.value",
                "is missing; list the records with their values",
            ));
        }
        records.push(HeldRecord {
            id: ScheduleId(message.schedule_id),
            due: DueTime(to_ms("held.records.deliver_time", &due)?),
            created: TimestampMs(proto::time::millis(message.create_time.as_ref())),
            record: produce::record(message.key, message.value, message.headers),
        });
    }
    records.retain(fits);
    let latest_due = latest_due(broker);
    Ok(Originals::of_other_node(
        topic, records, partition, latest_due,
    ))
}

fn of_file(
    broker: &Broker,
    partition: &Partition,
    file: pb::ImportedRecords,
    now: TimestampMs,
) -> Result<Originals, Status> {
    let mut records = Vec::new();
    for record in file.records {
        let due = record.deliver_time.as_ref();
        let due = due.map(|due| to_ms("imported.records.deliver_time", due));
        let created = record.create_time.as_ref();
        records.push(Imported {
            line: record.line,
            due: due.transpose()?.map(DueTime),
            created: created.map_or(now, |at| TimestampMs(proto::time::millis(Some(at)))),
            record: produce::record(record.key, record.value, record.headers),
            is_paused: record.paused,
            delivered: record.delivered,
        });
    }
    let image = broker.metadata.image();
    let topic = image.topic_by_id(partition.key.topic);
    let rules = ImportRules {
        config: &partition.config(),
        headers: topic.map_or_default(|topic| topic.header_rules()),
        now,
        latest_due: latest_due(broker),
    };
    Ok(Originals::of_file(records, rules))
}

fn latest_due(broker: &Broker) -> i64 {
    let max_delay_ms = broker.config.get().schedule_max_delay_ms;
    broker.now().0.saturating_add(max_delay_ms)
}

//! Appends the records of jobs to target partitions, on the nodes that lead them.
//!
//! A job begins a [`Session`] with each target partition, and then asks how far it got. Another owner of the job, or the same one after an error,
//! begins the next session, which ends the earlier one: a request that arrives late is refused. So records are appended once.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    ops::ControlFlow,
    sync::Arc,
};

use common::{
    blocking::{lock_in_place, run_in_place},
    key_use::KeyUse,
    units::{Offset, PartitionKey, TimestampMs},
};
use kafka_compat::{
    record_headers::{Arrival, HeaderRules, SCHEDULE_KEY},
    records::{self, Checked, RecordRules, Refusal},
};
use metadata::Image;
use parking_lot::Mutex;
use partition::{AppendedUnit, NotAppended, OffsetAndEpoch, Once, Partition, held::accept};
use storage::log::Origin;

use super::{
    calls::{AppendRequest, BeginRequest, Begun, Session},
    error::JobError,
    partitions::{JobContext, Partitions},
    republish::{self, BATCH_BYTES},
};
use crate::replay::replayed::Replayed;

/// The session of each job with each partition that this node leads.
#[derive(Debug, Default)]
pub(super) struct Sessions(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    last: u64,
    open: HashMap<(PartitionKey, String), Arc<Mutex<Session>>>,
}

impl Sessions {
    /// Begins a session in a leader epoch. Waits until the last append of the earlier one is done.
    fn begin(&self, key: PartitionKey, job: &str, epoch: i32, image: &Image) -> Session {
        let (entry, session) = {
            let mut state = self.0.lock();
            state.last += 1;
            let session = Session {
                epoch,
                number: state.last,
            };
            state.open.retain(|(_, job), entry| {
                image.replay_jobs.contains_key(job) || Arc::strong_count(entry) > 1
            });
            let entry = state.open.entry((key, job.to_owned()));
            (
                Arc::clone(entry.or_insert_with(|| Arc::new(Mutex::new(session)))),
                session,
            )
        };
        *lock_in_place(&entry) = session;
        session
    }

    /// Calls `append` if the session has not ended. No other session begins meanwhile.
    fn during<T>(
        &self,
        key: PartitionKey,
        job: &str,
        session: Session,
        append: impl FnOnce() -> Result<T, JobError>,
    ) -> Result<T, JobError> {
        let entry = self.0.lock().open.get(&(key, job.to_owned())).cloned();
        if let Some(entry) = entry {
            let current = entry.lock();
            if *current == session {
                return append();
            }
        }
        Err(JobError::Passing("the job was continued elsewhere".into()))
    }
}

impl Partitions {
    /// Begins a session with a partition that this node leads, and returns how far the job got there.
    pub(super) async fn begin_here(
        &self,
        key: PartitionKey,
        request: BeginRequest,
    ) -> Result<Begun, JobError> {
        let partition = self.led(key)?;
        let epoch = partition.leader_epoch();
        let image = self.context.metadata.image();
        let session = self.sessions.begin(key, &request.job, epoch.0, &image);
        let offset = partition.offsets().log_end;
        if offset.0 < request.from {
            return Err(JobError::TargetTruncated(self.name(key)));
        }
        let end = OffsetAndEpoch { offset, epoch };
        self.committed(&partition, end).await?;
        let last = run_in_place(|| appended_since(&partition, &request, &self.context))?;
        Ok(Begun {
            session,
            end: offset.0,
            last: last.into_iter().collect(),
        })
    }

    /// Appends records to a partition that this node leads, and waits until they are committed.
    pub(super) async fn append_here(
        &self,
        key: PartitionKey,
        request: AppendRequest,
        records: Vec<Replayed>,
    ) -> Result<i64, JobError> {
        let partition = self.led(key)?;
        let context = &self.context;
        let passing = |why: &str| Err(JobError::Passing(format!("{}: {why}", self.name(key))));
        if partition.is_leaving() || partition.leader_epoch().0 != request.session.epoch {
            return passing("another node begins to lead it");
        }
        if !partition.has_enough_replicas() {
            return passing("too few replicas are in sync");
        }
        // The last free space of the disk is reserved for held records. This also applies to producers.
        if context.registry.lacks_space(context.clock.wall()) {
            return Err(JobError::Passing("the disk is nearly full".to_owned()));
        }
        teach_topic(key, &records, context).await?;
        let appended = run_in_place(|| {
            let append = || append(&partition, &request, records, context);
            self.sessions
                .during(key, &request.job, request.session, append)
        })?;
        self.committed(&partition, appended).await?;
        Ok(appended.offset.0)
    }
}

/// Tells the metadata where the schedule keys of the copies lie. They are never refused for that.
async fn teach_topic(
    key: PartitionKey,
    records: &[Replayed],
    context: &JobContext,
) -> Result<(), JobError> {
    let image = context.metadata.image();
    let count = image
        .topic_by_id(key.topic)
        .map_or(1, |topic| topic.partitions.len());
    let uses = records.iter().filter_map(|Replayed { record, .. }| {
        let schedule_key = record.last_header(SCHEDULE_KEY)?.as_deref()?;
        let index = key.index.unsigned_abs() as usize;
        Some(KeyUse::of_held(
            record.key.as_deref(),
            schedule_key,
            index,
            count,
        ))
    });
    let Some(used) = uses.reduce(KeyUse::merge) else {
        return Ok(());
    };
    let noted = context
        .metadata
        .note_key_use((key.topic, count), used)
        .await;
    noted.map_err(|error| JobError::Passing(error.to_string()))
}

/// Appends the records of each producer. Returns the end of the last one.
fn append(
    partition: &Arc<Partition>,
    request: &AppendRequest,
    records: Vec<Replayed>,
    context: &JobContext,
) -> Result<OffsetAndEpoch, JobError> {
    let limit = BATCH_BYTES.min(partition.config().max_message_bytes / 2);
    let mut records = records.into_iter();
    let mut end = partition.in_epoch(Offset(0));
    for (producer_id, count) in &request.counts {
        for batch in republish::batches(records.by_ref().take(*count), limit) {
            end = append_batch(
                partition,
                *producer_id,
                batch,
                request.new_timestamps,
                context,
            )?;
        }
    }
    Ok(end)
}

fn append_batch(
    partition: &Arc<Partition>,
    producer_id: i64,
    mut batch: Vec<Replayed>,
    new_timestamps: bool,
    context: &JobContext,
) -> Result<OffsetAndEpoch, JobError> {
    let time = context.clock.bounds();
    let now = time.latest;
    let config = partition.config();
    let bytes = republish::batch(&mut batch, producer_id, new_timestamps.then_some(now));
    let max_delay_ms = context.config.get().schedule_max_delay_ms;
    let image = context.metadata.image();
    let of_topic = image.topic_by_id(partition.key.topic);
    let rules = RecordRules {
        // The job has removed the headers that must not act again, and reports a record that is refused.
        headers: HeaderRules {
            obeys_copies: true,
            sets_aside: false,
            ..of_topic.map_or_default(|topic| topic.header_rules())
        },
        message_ids: partition.id_hash(),
        // A job would fail at a refusal, so it continues while clocks disagree. Its records are never early.
        arrival: Arrival {
            earliest_ms: time.earliest.0,
            ..Arrival::at(now.0)
        },
        ..config.record_rules(
            &partition.topic,
            partition.key.index,
            (now.0, context.clock.moved_ms()),
            max_delay_ms,
        )
    };
    let refused = |refusal: Refusal| {
        let first = refusal.record_errors.first();
        let (at, why) = first.map_or((0, &refusal.message), |(at, why)| (*at, why));
        let at = usize::try_from(at).ok().and_then(|at| batch.get(at));
        let offset = at.or(batch.first()).map_or(0, |replayed| replayed.offset.0);
        JobError::Refused(format!("source offset {offset}: {why}"))
    };
    let (appended, held) = loop {
        let checked = records::check_produce(Some(bytes.clone()), &rules).map_err(refused)?;
        match append_all(partition, checked, now) {
            Ok(appended) => break appended,
            // Message ids were moved to their index in the meantime. They must be looked up again.
            Err(NotAppended::Changed) => {}
            Err(NotAppended::Log(error)) => return Err(error.into()),
            Err(other) => return Err(JobError::Passing(other.to_string())),
        }
    };
    let count = i32::try_from(batch.len()).unwrap_or(i32::MAX);
    partition.metrics.produced(count, bytes.len(), held);
    if held > 0 {
        context.fire.watch(partition);
    }
    Ok(appended.committed_at)
}

/// Appends a batch. Returns its position and the number of held records in it. Replayed records are never treated as
/// duplicates, even if they keep their message ids. An id that no other record has is stored with them.
fn append_all(
    partition: &Partition,
    mut checked: Checked,
    now: TimestampMs,
) -> Result<(AppendedUnit, u64), NotAppended> {
    let ids = std::mem::take(&mut checked.ids).found;
    let stored = partition.stored_ids(&ids)?;
    let once = Once {
        ids: &ids,
        stored: &stored,
        checked: &[],
        duplicates: &[],
        producer_id: None,
    };
    let once = (!ids.is_empty()).then_some(&once);
    let accepted = accept::accept(checked);
    let held = accepted.held();
    let origin = Origin::Coordinator { guard: None };
    let appended = partition.append(accepted, origin, once, now)?;
    Ok((appended, held))
}

/// Returns the last sequence number of each producer of a job that has appended since its progress was saved.
fn appended_since(
    partition: &Partition,
    request: &BeginRequest,
    context: &JobContext,
) -> Result<BTreeMap<i64, i32>, JobError> {
    let mut last = if request.remembers {
        BTreeMap::new()
    } else {
        sequences_in_log(partition, request, context)?
    };
    // The producers that the log still remembers have newer values.
    let of_job: HashSet<_> = request.producers.iter().collect();
    let producers = partition.log().producers().into_iter();
    let known = producers
        .filter(|producer| producer.last_offset >= request.from && of_job.contains(&producer.id));
    last.extend(known.map(|producer| (producer.id, producer.last_sequence)));
    Ok(last)
}

/// Finds the sequence numbers by reading the log.
fn sequences_in_log(
    partition: &Partition,
    request: &BeginRequest,
    context: &JobContext,
) -> Result<BTreeMap<i64, i32>, JobError> {
    let mut last = BTreeMap::new();
    let from = Offset(request.from);
    let of_job: HashSet<_> = request.producers.iter().collect();
    let walked = partition.log().walk(from, i64::MIN, &mut |unit, _| {
        // All frames of a unit have the same producer, so the first one is enough.
        if let Some(first) = unit.frames.first()
            && of_job.contains(&first.header.producer_id)
        {
            let sequence = republish::last_sequence(&first.header);
            last.insert(first.header.producer_id, sequence);
        }
        if context.stopped.is_cancelled() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
    walked.map_err(|error| {
        let why = format!("{}-{}: {error}", partition.topic, partition.key.index);
        JobError::Passing(why)
    })?;
    if context.stopped.is_cancelled() {
        return Err(JobError::stopping());
    }
    Ok(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_session_ends_the_earlier_one() {
        let sessions = Sessions::default();
        let mut image = Image::default();
        let key = PartitionKey {
            topic: common::units::TopicId::nil(),
            index: 0,
        };
        let other = PartitionKey { index: 1, ..key };
        image.replay_jobs.insert("job".into(), Arc::default());
        let append = |key, session| sessions.during(key, "job", session, || Ok(())).is_ok();
        let first = sessions.begin(key, "job", 3, &image);
        let elsewhere = sessions.begin(other, "job", 3, &image);
        assert!(append(key, first) && append(other, elsewhere));
        let second = sessions.begin(key, "job", 3, &image);
        assert!(!append(key, first) && append(key, second) && append(other, elsewhere));
        // A leader that restarts counts from the beginning, in a later epoch.
        let restarted = Sessions::default();
        let again = restarted.begin(key, "job", 4, &image);
        assert!(restarted.during(key, "job", first, || Ok(())).is_err());
        assert!(restarted.during(key, "job", again, || Ok(())).is_ok());
        // Sessions of deleted jobs are forgotten.
        image.replay_jobs.clear();
        sessions.begin(key, "next", 3, &image);
        assert!(!append(other, elsewhere));
    }
}

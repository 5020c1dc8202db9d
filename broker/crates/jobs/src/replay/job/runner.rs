//! Does the work of a replay job: reads the source partitions, and appends their records to the target. Each partition can be led by another node.
//!
//! Each record is appended exactly once. A job writes the records of each source partition with a producer id of its
//! own, and the sequence number of a batch encodes the source offset of its last record (see [`super::republish`]). So
//! after a crash, the log of the target shows which records were appended after the progress was saved in the metadata.
//! These records are skipped when the source is read again, and the metadata does not have to know each batch. Any error
//! ends the runner; the next one finds out how far the job got.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use common::units::{PartitionKey, TimestampMs};
use futures::future::try_join_all;
use metadata::{JobProgress, JobSpec, ReplayJob};
use storage::record::Header;

use super::{
    calls::{AppendRequest, BeginRequest, Begun, ReadRequest, Session},
    error::JobError,
    partitions::Partitions,
    republish::{self, payload_bytes},
};
use crate::replay::replayed::Replayed;

/// After this many records of one source, the next source is read.
const SOURCE_RECORDS_MAX: usize = 10_000;
const SOURCE_BYTES_MAX: usize = 1 << 20;
/// A read that matches nothing counts as this many bytes. The other sources must be read as well.
const EMPTY_READ_BYTES: usize = SOURCE_BYTES_MAX;
/// The most records and bytes that one round appends.
const ROUND_RECORDS_MAX: usize = 100_000;
const ROUND_BYTES_MAX: usize = 8 << 20;

/// The limits for one round.
#[derive(Clone, Copy, Debug)]
pub(super) struct RoundLimits {
    pub(super) records: usize,
    pub(super) bytes: usize,
}

impl RoundLimits {
    /// Returns what is left of the limits after a part of the round.
    fn less(self, round: &Round) -> Self {
        let done = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        let records = self.records.min(ROUND_RECORDS_MAX);
        let bytes = self.bytes.saturating_sub(done(round.bytes));
        Self {
            records: records.saturating_sub(done(round.records)),
            bytes: bytes.min(ROUND_BYTES_MAX.saturating_sub(round.memory)),
        }
    }
}

/// The work of a running job.
pub(super) struct Runner {
    job: Arc<ReplayJob>,
    set_headers: Vec<Header>,
    partitions: Partitions,
    sources: Vec<Source>,
    /// The index of the source with which the next round begins.
    first: usize,
    targets: Vec<Target>,
    progress: JobProgress,
}

/// A source partition.
struct Source {
    key: PartitionKey,
    producer_id: i64,
    /// Records that were read and are not appended yet.
    ready: VecDeque<Replayed>,
    /// The next offset to read.
    next: i64,
    /// The position in the saved progress.
    saved: i64,
    end: i64,
    /// Whether the source was read to its end.
    is_read: bool,
    /// The source offset of the last record that each target partition already has, as long as records up to there must
    /// be skipped.
    written: BTreeMap<usize, i64>,
    is_over: bool,
}

/// A target partition.
struct Target {
    key: PartitionKey,
    session: Session,
    /// All records that the job has appended are below this offset.
    end: i64,
}

/// The records for a target partition, and how many of them come from each producer.
#[derive(Default)]
struct Group {
    counts: Vec<(i64, usize)>,
    records: Vec<Replayed>,
}

type Groups = BTreeMap<usize, Group>;

/// The result of a round.
#[derive(Debug, Default)]
pub(super) struct Round {
    pub(super) records: u64,
    /// The size of the keys and values. The progress and the rate of a job count these bytes.
    pub(super) bytes: u64,
    /// The size of the records with the headers that they have in the target.
    memory: usize,
    /// The number and size of records that were appended before a restart but are not counted yet.
    skipped_records: u64,
    skipped_bytes: u64,
    /// The earliest timestamp of a record that must still wait.
    pub(super) not_before: Option<i64>,
    /// Whether a source may have more records that could be appended now.
    pub(super) has_more: bool,
    /// Whether a source continues only after the progress is saved.
    pub(super) needs_save: bool,
    /// Whether all records of the job are appended.
    pub(super) is_over: bool,
}

impl Round {
    /// Gives a record the headers that it has in the target, and counts it. Returns its size with these headers.
    fn add(&mut self, spec: &JobSpec, set_headers: &[Header], replayed: &mut Replayed) -> usize {
        republish::rewrite(spec, set_headers, replayed);
        let record = &replayed.record;
        // A short header takes many times more memory than it has bytes in a batch.
        let size = record.encoded_len() + size_of_val(record.headers.as_slice());
        self.records += 1;
        self.bytes += payload_bytes(record);
        self.memory += size;
        size
    }
}

impl Runner {
    /// Finds the position at which the job continues. From then on, nobody else can append for the job.
    pub(super) async fn open(
        job: Arc<ReplayJob>,
        partitions: &Partitions,
    ) -> Result<Self, JobError> {
        let spec = &job.spec;
        let context = &partitions.context;
        partitions.count(&spec.source, spec.source_id, "source")?;
        partitions.count(&spec.target, spec.target_id, "target")?;
        let progress = job.progress.clone();
        // While one source cannot be read, the job waits. Otherwise each attempt would read the other sources again.
        for (span, next) in spec.spans.iter().zip(&progress.next) {
            if *next < span.end {
                partitions.check(PartitionKey {
                    topic: spec.source_id,
                    index: span.partition,
                })?;
            }
        }
        // A log forgets a producer after a long silence. If the clock was set back, this length is unknown.
        let since_ms = context.clock.wall().0.saturating_sub(progress.at_ms);
        let expiration_ms = context.config.get().producer_id_expiration_ms;
        let remembers = (0..expiration_ms).contains(&since_ms);
        // Partitions that were added to the target later are not used: a record that is read again must go to the same
        // partition.
        let begins = (0..).zip(&progress.target_ends).map(|(index, from)| {
            let key = PartitionKey {
                topic: spec.target_id,
                index,
            };
            let request = BeginRequest {
                job: job.id.clone(),
                producers: job.producers.clone(),
                from: *from,
                remembers,
            };
            async move { Ok::<_, JobError>((key, partitions.begin(key, request).await?)) }
        });
        let begun = try_join_all(begins).await?;
        Ok(Self {
            set_headers: republish::set_headers(spec),
            sources: sources(&job, &begun),
            targets: begun
                .into_iter()
                .map(|(key, begun)| Target {
                    key,
                    session: begun.session,
                    end: begun.end,
                })
                .collect(),
            job,
            partitions: partitions.clone(),
            first: 0,
            progress,
        })
    }

    /// Reads each source once, within the limits, up to the timestamp `horizon`. The first source may use up all
    /// limits, so the next round begins behind the last source of this one. Returns when all records are committed.
    pub(super) async fn round(
        &mut self,
        limits: RoundLimits,
        horizon: Option<i64>,
    ) -> Result<Round, JobError> {
        let mut round = Round::default();
        let mut groups = Groups::new();
        let count = self.sources.len();
        let mut next = self.first;
        for at in (self.first..count).chain(0..self.first) {
            let left = limits.less(&round);
            if left.records == 0 || left.bytes == 0 {
                round.has_more = true;
                break;
            }
            self.read_source(at, left, horizon, &mut round, &mut groups)
                .await?;
            next = at + 1;
        }
        self.first = next % count.max(1);
        self.append(groups).await?;
        round.is_over = self.sources.iter().all(|source| source.is_over);
        self.progress.records += round.records + round.skipped_records;
        self.progress.bytes += round.bytes + round.skipped_bytes;
        Ok(round)
    }

    async fn read_source(
        &mut self,
        at: usize,
        limits: RoundLimits,
        horizon: Option<i64>,
        round: &mut Round,
        groups: &mut Groups,
    ) -> Result<(), JobError> {
        let Some(source) = self.sources.get_mut(at).filter(|source| !source.is_over) else {
            return Ok(());
        };
        let spec = &self.job.spec;
        let (mut records, mut bytes) = (0, 0);
        let (max_records, max_bytes) = (
            limits.records.min(SOURCE_RECORDS_MAX),
            limits.bytes.min(SOURCE_BYTES_MAX),
        );
        while records < max_records && bytes < max_bytes {
            let Some(mut replayed) = source.ready.pop_front() else {
                if source.is_read {
                    source.is_over = true;
                    break;
                }
                source.read(&self.partitions, &self.job).await?;
                if source.ready.is_empty() {
                    bytes += EMPTY_READ_BYTES;
                }
                continue;
            };
            if horizon.is_some_and(|horizon| replayed.timestamp > horizon) {
                let earliest = round.not_before.unwrap_or(i64::MAX);
                round.not_before = Some(earliest.min(replayed.timestamp));
                source.ready.push_front(replayed);
                break;
            }
            if replayed.offset.0 - source.saved >= republish::SEQUENCES {
                (round.needs_save, round.has_more) = (true, true);
                source.ready.push_front(replayed);
                break;
            }
            let to = republish::partition_of(spec, &replayed, self.targets.len());
            // The target already has the record: the job was interrupted before the progress was saved.
            let written = source.written.get(&to);
            if written.is_some_and(|last| replayed.offset.0 <= *last) {
                round.skipped_records += 1;
                round.skipped_bytes += payload_bytes(&replayed.record);
                continue;
            }
            records += 1;
            bytes += round.add(spec, &self.set_headers, &mut replayed);
            groups
                .entry(to)
                .or_default()
                .push(source.producer_id, replayed);
        }
        round.has_more |= records >= max_records || bytes >= max_bytes;
        let next = source.position();
        source.written.retain(|_, last| *last >= next);
        if let Some(slot) = self.progress.next.get_mut(at) {
            *slot = next;
        }
        Ok(())
    }

    /// Appends records to all target partitions at once. Those of one source stay in order.
    async fn append(&mut self, groups: Groups) -> Result<(), JobError> {
        let (job, partitions, targets) = (&self.job, &self.partitions, &self.targets);
        let appends = groups.into_iter().map(async |(to, group)| {
            let target = targets.get(to).ok_or(JobError::Gone("target"))?;
            let request = AppendRequest {
                job: job.id.clone(),
                session: target.session,
                counts: group.counts,
                new_timestamps: job.spec.new_timestamps,
            };
            let end = partitions.append(target.key, request, group.records);
            Ok::<_, JobError>((to, end.await?))
        });
        for (to, end) in try_join_all(appends).await? {
            if let Some(target) = self.targets.get_mut(to) {
                target.end = target.end.max(end);
            }
        }
        Ok(())
    }

    /// Notes the positions from which the job would continue after a crash.
    pub(super) fn set_saved(&mut self, positions: &[i64]) {
        for (source, saved) in self.sources.iter_mut().zip(positions) {
            source.saved = *saved;
        }
    }

    /// Returns the progress of the job. All appended records are committed.
    pub(super) fn progress(&self, now: TimestampMs) -> JobProgress {
        let progress = self.progress.clone();
        if self.sources.iter().any(|source| !source.written.is_empty()) {
            // Some records that the target already has are not skipped yet. The next start must find and count them
            // from the same position.
            return JobProgress {
                next: self.job.progress.next.clone(),
                records: self.job.progress.records,
                bytes: self.job.progress.bytes,
                ..progress
            };
        }
        JobProgress {
            target_ends: self.targets.iter().map(|target| target.end).collect(),
            at_ms: now.0,
            ..progress
        }
    }
}

impl Source {
    async fn read(&mut self, partitions: &Partitions, job: &ReplayJob) -> Result<(), JobError> {
        let request = ReadRequest {
            start: self.next,
            end: self.end,
            wanted: super::wanted(&job.spec),
        };
        let (records, next, is_read) = partitions.read(self.key, request).await?;
        partitions.check_ages(&job.spec, &records)?;
        (self.next, self.is_read) = (next, is_read);
        self.ready.extend(records);
        Ok(())
    }

    /// Returns the offset behind the last record that was taken.
    fn position(&self) -> i64 {
        if self.is_over {
            return self.end;
        }
        self.ready.front().map_or(self.next, |first| first.offset.0)
    }
}

impl Group {
    fn push(&mut self, producer_id: i64, replayed: Replayed) {
        match self.counts.last_mut() {
            Some((last, count)) if *last == producer_id => *count += 1,
            _ => self.counts.push((producer_id, 1)),
        }
        self.records.push(replayed);
    }
}

/// Returns the source partitions, each at the position where the job continues.
fn sources(job: &ReplayJob, begun: &[(PartitionKey, Begun)]) -> Vec<Source> {
    let places = job.spec.spans.iter().zip(&job.producers).enumerate();
    let sources = places.map(|(at, (span, producer_id))| {
        let next = job.progress.next.get(at).copied().unwrap_or(span.start);
        let written = begun.iter().enumerate().filter_map(|(to, (_, begun))| {
            let found = begun.last.binary_search_by_key(producer_id, |(id, _)| *id);
            let (_, sequence) = begun.last.get(found.ok()?)?;
            Some((to, republish::offset_of(*sequence, next)))
        });
        Source {
            key: PartitionKey {
                topic: job.spec.source_id,
                index: span.partition,
            },
            producer_id: *producer_id,
            ready: VecDeque::new(),
            next,
            saved: next,
            end: span.end,
            is_read: false,
            written: written.collect(),
            is_over: next >= span.end,
        }
    });
    sources.collect()
}

#[cfg(test)]
mod tests {
    use common::units::Offset;
    use storage::record::Record;

    use super::*;

    /// Returns the records of one round of a job that sets these headers. The source has only empty records.
    fn full_round(set_headers: Vec<(String, Option<Vec<u8>>)>) -> Vec<Record> {
        let spec = JobSpec {
            set_headers,
            ..JobSpec::default()
        };
        let set_headers = republish::set_headers(&spec);
        let unlimited = RoundLimits {
            records: usize::MAX,
            bytes: usize::MAX,
        };
        let (mut round, mut records) = (Round::default(), Vec::new());
        while unlimited.less(&round).records > 0 && unlimited.less(&round).bytes > 0 {
            let mut replayed = Replayed {
                partition: 0,
                offset: Offset(0),
                timestamp: 0,
                record: Record::default(),
                is_pending: false,
            };
            round.add(&spec, &set_headers, &mut replayed);
            records.push(replayed.record);
        }
        assert_eq!(round.bytes, 0, "headers do not count for the progress");
        records
    }

    /// The metadata can have jobs with larger headers than a new job may have.
    #[test]
    fn the_headers_that_a_job_sets_count_for_the_size_of_a_round() {
        assert_eq!(full_round(Vec::new()).len(), ROUND_RECORDS_MAX);
        let large = full_round(vec![("note".into(), Some(vec![0; 120_000]))]);
        assert_eq!(large.len(), ROUND_BYTES_MAX.div_ceil(120_000));
        let value = |record: &Record| record.headers[0].1.as_ref().unwrap().as_ptr();
        assert!(large.iter().all(|record| value(record) == value(&large[0])));
        let many = full_round(vec![(String::new(), None); 100]);
        assert!(many.len() * 100 * size_of::<Header>() <= ROUND_BYTES_MAX);
    }
}

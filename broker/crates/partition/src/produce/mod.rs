//! Appends the batch of a producer: checks its records and the limits, and leaves out duplicates.

mod duplicates;
pub(crate) mod limits;

use bytes::Bytes;
use common::{
    blocking::run_in_place,
    units::{DueTime, TimestampMs},
};
use kafka_compat::records::{self, BatchReport, Checked, RecordRules, Refusal};
use storage::{
    batch::BatchHeader,
    log::{AppendError, Guard, Origin},
};
use tokio::{
    sync::futures::Notified,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;

use crate::{
    AppendedUnit, NotAppended, Once, Partition, Registry, TopicConfig,
    firing::fire_loop::Urgency,
    held::accept::{self, Accepted},
    message_ids::Crowded,
};

/// The fire loop need not learn at once of records that are due later than this from now.
const LAZY_WAKE_DELAY_MS_MIN: i64 = 1_000;

/// Decides whether a batch may be appended. It is called while the partition is locked, and when the cancels that find nothing are known.
pub type Admits<'a> = &'a (dyn Fn(&BatchReport) -> bool + Sync);

/// Where and how a producer's batch is appended.
#[expect(missing_debug_implementations, reason = "it has a closure")]
pub struct ProducedBatch<'a> {
    /// The partitions of this node.
    pub registry: &'a Registry,
    /// The partition, which this node leads.
    pub partition: &'a Partition,
    /// The settings of the topic.
    pub config: &'a TopicConfig,
    /// The rules for the records.
    pub rules: &'a RecordRules,
    /// The check of the partitions that the producer has chosen.
    pub admits: Admits<'a>,
    /// The proof that the coordinator knows this partition of the batch's transaction.
    pub guard: Option<Guard>,
    /// Whether the producer waits for all replicas.
    pub acks_all: bool,
    /// Whether a batch that holds, replaces or cancels is refused, because too few replicas are in sync to commit it.
    pub lacks_replicas: bool,
    /// Whether the caller has waited for the markers of committed transactions. See [`ProduceError::MayFollowCommit`].
    pub follows_markers: bool,
    /// The time of the append.
    pub now: TimestampMs,
    /// Ends the wait for a transaction, because the producer has left.
    pub hung_up: Option<&'a CancellationToken>,
}

/// A batch that the log has.
#[derive(Debug)]
pub struct AppendedBatch {
    /// The place of the batch in the log.
    pub unit: AppendedUnit,
    /// The number of records, without duplicates.
    pub records: i32,
    /// The number of held records.
    pub held: u64,
    /// Whether the batch holds, replaces or cancels. Its ack then waits for the commit, also with `acks=1`.
    pub concerns_held: bool,
    /// When the fire loop must look at the timers; `None` if they have not changed.
    pub timers_changed: Option<Urgency>,
    /// The number of duplicates that were left out.
    pub duplicates: usize,
    /// The result of each record. The report lists only those cancels that have found no held record.
    pub report: BatchReport,
}

/// Why a batch was not appended.
#[derive(Debug)]
pub enum ProduceError {
    /// A record is invalid.
    Records(Refusal),
    /// The log refused the batch.
    Log(AppendError),
    /// The batch exceeds the limit that the text names.
    Limit(String),
    /// An open transaction of another producer has one of the message ids, and has not ended in time.
    Undecided,
    /// The batch upserts a schedule for which a transaction has a command. If that has committed, the upsert must continue from its result, and only the
    /// coordinator knows.
    MayFollowCommit,
    /// See [`ProducedBatch::lacks_replicas`].
    TooFewReplicas,
    /// No more message ids can be kept in memory.
    TooManyIds,
    /// [`ProducedBatch::admits`] has not admitted the batch with this report.
    NotAdmitted(Box<BatchReport>),
}

impl From<AppendError> for ProduceError {
    fn from(error: AppendError) -> Self {
        Self::Log(error)
    }
}

impl From<Refusal> for ProduceError {
    fn from(refusal: Refusal) -> Self {
        Self::Records(refusal)
    }
}

/// The result of one attempt to append.
enum Attempt {
    Appended(AppendedBatch),
    /// The batch exceeds a limit of the topic or the disk's reserve, or is not admitted.
    Refused(ProduceError),
    /// The lookup of the message ids is outdated.
    Outdated,
    /// An open transaction has one of the message ids.
    Undecided,
}

impl Attempt {
    /// Returns the result of an append that did not depend on message ids.
    fn into_result(self) -> Result<AppendedBatch, ProduceError> {
        match self {
            Self::Appended(appended) => Ok(appended),
            Self::Refused(error) => Err(error),
            Self::Outdated | Self::Undecided => Err(ProduceError::Undecided),
        }
    }
}

impl ProducedBatch<'_> {
    /// Appends the records. If an open transaction has one of their message ids, waits until `deadline` for its end, and returns
    /// `None`. The caller then tries again with the current time, from which the dedup window counts.
    pub async fn append(
        &self,
        records: Option<Bytes>,
        deadline: Instant,
    ) -> Result<Option<AppendedBatch>, ProduceError> {
        let checked = match records::check_produce(records.clone(), self.rules) {
            // Schedules and deadlines are checked against the clock. The retry of a stored batch must get the answer of a duplicate.
            Err(_) if self.is_stored(records.as_ref()) => {
                let rules = RecordRules {
                    inspect: false,
                    message_ids: None,
                    ..self.rules.clone()
                };
                records::check_produce(records.clone(), &rules)?
            }
            checked => checked?,
        };
        if !self.follows_markers && self.overtakes_with_upsert(&checked) {
            return Err(ProduceError::MayFollowCommit);
        }
        let unfired = self.partition.held().unfired_among(&checked.overdue);
        if !unfired.is_empty() {
            // The box keeps the future of all other batches small.
            match Box::pin(self.append_behind(unfired, records, deadline)).await {
                // The order is no reason to refuse a batch that is valid without it.
                Err(ProduceError::Records(_) | ProduceError::Limit(_)) => {}
                result => return result,
            }
        }
        self.append_checked(checked, deadline).await
    }

    /// Returns whether a batch outside transactions upserts a schedule for which a transaction has a command.
    fn overtakes_with_upsert(&self, checked: &Checked) -> bool {
        let held = self.partition.held();
        let batch = checked.held.as_ref();
        let batch = batch.filter(|it| !it.upserts.is_empty() && !it.original.is_transactional());
        batch.is_some_and(|batch| {
            let mut keys = batch.upserts.iter().map(|upsert| &upsert.key);
            // The append reports an index that cannot be read.
            run_in_place(|| keys.any(|key| held.is_key_undecided(key).unwrap_or(false)))
        })
    }

    /// Appends the records, and holds the overdue ones with these due times, so that they do not overtake unfired records.
    async fn append_behind(
        &self,
        unfired: Vec<DueTime>,
        records: Option<Bytes>,
        deadline: Instant,
    ) -> Result<Option<AppendedBatch>, ProduceError> {
        let mut rules = self.rules.clone();
        rules.held_overdue.unfired = unfired;
        let checked = records::check_produce(records, &rules)?;
        let batch = ProducedBatch {
            rules: &rules,
            ..*self
        };
        batch.append_checked(checked, deadline).await
    }

    async fn append_checked(
        &self,
        checked: Checked,
        deadline: Instant,
    ) -> Result<Option<AppendedBatch>, ProduceError> {
        let held = checked.held.as_ref();
        let late_copies = held.map_or(0, |held| held.late_copies);
        let set_aside = held.and_then(|held| held.set_aside.clone());
        let result = if checked.ids.found.is_empty() {
            let count = checked.batch.header.records_count;
            let attempt = self.attempt(accept::accept(checked), count, None);
            attempt.and_then(Attempt::into_result).map(Some)
        } else {
            self.append_without_duplicates(checked, deadline).await
        };
        if matches!(result, Ok(Some(_))) {
            self.partition.count_dropped_copies(late_copies);
            if let Some(why) = &set_aside {
                self.partition.note_set_aside(why);
            }
        }
        result
    }

    /// Waits while an open transaction has one of the message ids of a batch outside transactions. Returns whether it has waited. The append
    /// reports all other errors.
    pub async fn wait_for_ids(
        &self,
        records: Option<Bytes>,
        deadline: Instant,
    ) -> Result<bool, ProduceError> {
        let Ok(Checked { ids, .. }) = records::check_produce(records, self.rules) else {
            return Ok(false);
        };
        let partition = self.partition;
        let mut has_waited = false;
        loop {
            let decided = partition.decided();
            let Ok(stored) = partition.stored_ids(&ids.found) else {
                return Ok(has_waited);
            };
            let now = TimestampMs(self.rules.arrival.earliest_ms);
            match partition.look_at(ids.checked(), &stored, None, now) {
                Some(found) if !found.undecided => return Ok(has_waited),
                Some(_) => {
                    self.wait_for_end(decided, deadline).await?;
                    has_waited = true;
                }
                None => {}
            }
        }
    }

    /// Waits until a transaction has `ended`. Fails at the deadline, or if the producer leaves.
    async fn wait_for_end(
        &self,
        ended: Notified<'_>,
        deadline: Instant,
    ) -> Result<(), ProduceError> {
        let waiting = timeout_at(deadline, ended);
        let waited = match self.hung_up {
            Some(hung_up) => Box::pin(hung_up.run_until_cancelled(waiting)).await,
            None => Some(waiting.await),
        };
        let has_left = self.hung_up.is_some_and(CancellationToken::is_cancelled);
        match waited {
            Some(Ok(())) if !has_left => Ok(()),
            _ => Err(ProduceError::Undecided),
        }
    }

    fn is_stored(&self, records: Option<&Bytes>) -> bool {
        let header = records.and_then(|records| BatchHeader::parse(records).ok());
        header.is_some_and(|header| self.partition.log().has(&header))
    }

    /// Appends what is left of a batch of `count` records, if it fits.
    fn attempt(
        &self,
        mut accepted: Accepted,
        count: i32,
        once: Option<&Once<'_>>,
    ) -> Result<Attempt, ProduceError> {
        let concerns_held = accepted.concerns_held();
        if concerns_held && self.lacks_replicas {
            return Err(ProduceError::TooFewReplicas);
        }
        if let Some(error) = self.lacks_space(&accepted)?
            && !self.partition.log().has(accepted.original())
        {
            return Ok(Attempt::Refused(error));
        }
        let (held, duplicates) = (accepted.held(), accepted.duplicates);
        let changes_timers =
            held > 0 || !accepted.cancels.is_empty() || !accepted.redirects.is_empty();
        let urgency = if accepted.may_be_due_by(DueTime(self.now.0 + LAZY_WAKE_DELAY_MS_MIN)) {
            Urgency::Now
        } else {
            Urgency::Soon
        };
        accepted.compress_like_ordinary(self.config.codec);
        let origin = Origin::Client { guard: self.guard };
        match self
            .partition
            .append_with_report(accepted, (origin, self.admits), once, self.now)
        {
            Ok((unit, report)) => Ok(Attempt::Appended(AppendedBatch {
                unit,
                records: count - i32::try_from(duplicates).unwrap_or(count),
                held,
                concerns_held,
                timers_changed: changes_timers.then_some(urgency),
                duplicates,
                report,
            })),
            Err(NotAppended::Changed) => Ok(Attempt::Outdated),
            Err(NotAppended::Undecided) => Ok(Attempt::Undecided),
            Err(NotAppended::NotAdmitted(report)) => {
                Ok(Attempt::Refused(ProduceError::NotAdmitted(report)))
            }
            Err(error @ NotAppended::TooManyCommands) => {
                Err(ProduceError::Limit(error.to_string()))
            }
            Err(NotAppended::Log(error)) => Err(error.into()),
            Err(NotAppended::Crowded(Crowded::Memory)) => Err(ProduceError::TooManyIds),
            Err(NotAppended::Crowded(Crowded::Open)) => Err(ProduceError::Limit(
                "open transactions have too many message ids".to_owned(),
            )),
        }
    }
}

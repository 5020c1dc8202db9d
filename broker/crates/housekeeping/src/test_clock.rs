//! Moves the clock of a node for tests.
//!
//! The clock stops at each due time on its way, until the fire loops have delivered those records. So a record is not late, no deadline passes, and no
//! occurrence of a schedule is missed. Between two calls it runs as the machine's does.

use std::{sync::Arc, time::Duration};

use common::units::TimestampMs;
use data_plane::{Broker, for_tests::ForTests};
use output::time::ClockStep;
use partition::{Partition, held::HeldError};
use scheduler::{Clock, SystemClock};
use storage::log::NeededRecords;
use thiserror::Error;
use tokio::{task::spawn_blocking, time::timeout};

use crate::retention;

/// The most occurrences of schedules in one step. Each takes a fraction of a millisecond.
pub const OCCURRENCES_MAX: usize = 100_000;
/// The furthest that the clock can be ahead of the machine's.
pub const AHEAD_YEARS_MAX: i64 = 1_000;
const YEAR_MS: i64 = 365 * 86_400_000;
/// How long the records of one due time may take.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The time of a node.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// The time of its clock.
    pub now: TimestampMs,
    /// How far the clock is ahead of the machine's.
    pub ahead_ms: i64,
}

/// Why the clock was not moved, or not all the way.
#[derive(Debug, Error)]
pub enum ClockError {
    /// The node is an ordinary one.
    #[error("only a node that was started with --for-tests moves its clock")]
    NotForTests,
    /// The step would take the clock too far ahead.
    #[error("the clock can be at most {AHEAD_YEARS_MAX} years ahead")]
    TooFar,
    /// The step would take the clock back by so many milliseconds.
    #[error("this time is {0} ms before that of the clock, which only moves ahead")]
    InThePast(i64),
    /// Too many occurrences would become due, some in this topic.
    #[error(
        "this step has more than {OCCURRENCES_MAX} occurrences of schedules, some in topic {0}; take shorter steps, or pause schedules"
    )]
    TooManyOccurrences(Arc<str>),
    /// Due records were not delivered in time.
    #[error(
        "the clock has stopped on its way, because the node stops or cannot deliver due records; its log has the cause"
    )]
    Undelivered,
    /// The step has failed with this message.
    #[error("cannot move the clock: {0}")]
    Failed(String),
}

fn failed(error: impl std::fmt::Display) -> ClockError {
    ClockError::Failed(error.to_string())
}

/// Returns the time of any node.
pub fn read(broker: &Broker) -> Reading {
    Reading {
        now: broker.now(),
        ahead_ms: broker.clock.moved_ms(),
    }
}

/// Moves the clock ahead. Returns when all that has become due is readable. The step is completed even if its client leaves.
pub async fn advance(broker: &Arc<Broker>, step: ClockStep) -> Result<Reading, ClockError> {
    let for_tests = broker.for_tests.clone().ok_or(ClockError::NotForTests)?;
    let broker = Arc::clone(broker);
    let step = async move {
        let _one = for_tests.stepping.lock().await;
        let before = read(&broker);
        let span_ms = match step {
            ClockStep::By(span) => i64::try_from(span.as_millis()).unwrap_or(i64::MAX),
            ClockStep::To(at) => at.saturating_sub(before.now.0),
        };
        if span_ms < 0 {
            return Err(ClockError::InThePast(span_ms.saturating_neg()));
        }
        let ahead_ms = before.ahead_ms.saturating_add(span_ms);
        if ahead_ms > AHEAD_YEARS_MAX * YEAR_MS {
            return Err(ClockError::TooFar);
        }
        let (partitions, now) = (broker.registry.online(), before.now.0);
        let check = move || check_occurrences(&partitions, now, now + span_ms);
        spawn_blocking(check).await.map_err(failed)??;
        deliver_until(&broker, &for_tests, ahead_ms).await?;
        broker.shares.offer_due();
        retention::apply(&broker).await;
        Ok(read(&broker))
    };
    tokio::spawn(step).await.map_err(failed)?
}

/// Fails if too many occurrences are due until `end`. Blocks on the disk.
fn check_occurrences(partitions: &[Arc<Partition>], now: i64, end: i64) -> Result<(), ClockError> {
    let mut count = 0;
    for partition in partitions.iter().filter(|p| !p.is_paused()) {
        let config = partition.config();
        let counted = partition.held().for_each_schedule(&mut |record| {
            if let Ok(Some((schedule, held))) = record.recurring(&config.zones)
                && !held.state.is_paused
            {
                let due = schedule.due_times(held, now).take_while(|due| *due <= end);
                count += due.take(OCCURRENCES_MAX + 1).count();
            }
            Ok::<_, HeldError>(count <= OCCURRENCES_MAX)
        });
        counted.map_err(failed)?;
        if count > OCCURRENCES_MAX {
            return Err(ClockError::TooManyOccurrences(Arc::clone(&partition.topic)));
        }
    }
    Ok(())
}

/// Moves the clock from one due time to the next, until it is `ahead_ms` ahead.
async fn deliver_until(
    broker: &Broker,
    for_tests: &ForTests,
    ahead_ms: i64,
) -> Result<(), ClockError> {
    loop {
        let next = timeout(DELIVERY_TIMEOUT, broker.fire.next_when_idle()).await;
        let next = next.ok().flatten().ok_or(ClockError::Undelivered)?;
        let next_ahead_ms = next.0.saturating_sub(SystemClock.wall().0);
        let stop_ms = next_ahead_ms.clamp(for_tests.clock.moved_ms(), ahead_ms);
        // A restart continues from this stop, so that it misses no due time.
        for_tests.shift_clock_to(stop_ms).map_err(failed)?;
        if next_ahead_ms > ahead_ms {
            break;
        }
    }
    // The fire loops have planned their sleep before the last shift.
    broker.fire.wake();
    for partition in broker.registry.online() {
        let end = partition.in_epoch(partition.offsets().log_end);
        // A topic that is deleted meanwhile has nothing to read.
        let committed = timeout(DELIVERY_TIMEOUT, partition.committed(end)).await;
        let _deleted = committed.map_err(|_| ClockError::Undelivered)?;
    }
    Ok(())
}

/// Returns the records that were appended within a topic's retention, if the clock is ahead. Their timestamps are older, since clients have the
/// machine's clock. Blocks on the disk.
pub(crate) fn recently_appended(broker: &Broker, partition: &Partition) -> Option<NeededRecords> {
    let (clock, rules) = (read(broker), partition.config().retention);
    let retention_ms = rules.retention_ms.filter(|_| clock.ahead_ms > 0)?;
    let since = clock.now.0.saturating_sub(retention_ms);
    let (from, _) = partition.log().appended_between(Some(since), None).ok()?;
    Some(NeededRecords {
        from,
        retention_ms: None,
        retention_bytes: rules.retention_bytes,
    })
}

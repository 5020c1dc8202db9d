//! Cancels the one-time records that match a filter, those that are due first before the others.

use std::sync::Arc;

use bytes::Bytes;
use common::units::ScheduleId;
use partition::{
    Partition,
    held::{HeldError, read::Loader},
};
use proto::admin::v1 as pb;
use scheduler::TimerKey;
use tonic::Status;

use super::{Service, blocking::blocking, filter::Filter};
use crate::{conversions::to_i64, errors::held_status};

/// The timers of the first step, which is short because its records may be due soon, and of later ones, which take 14 MB. Each step reads the
/// HOLD frames of its records once, and those can be all frames of the log.
const FIRST_STEP: usize = 4 * 1024;
const STEP: usize = 256 * 1024;
/// The number of records after which the call waits for a commit. A call whose client has left ends there.
const RECORDS_PER_COMMIT: usize = 10_000;

/// The records of one step that match.
#[derive(Default)]
struct Matches {
    /// The one-time records, in firing order.
    timers: Vec<TimerKey>,
    schedules: i64,
    /// The start of the next step, if there is one.
    next: Option<TimerKey>,
}

impl Service {
    pub(super) async fn cancel_matching(
        &self,
        filter: Arc<Filter>,
        label: Bytes,
        dry_run: bool,
    ) -> Result<pb::BatchCancelScheduledMessagesResponse, Status> {
        let mut counts = pb::BatchCancelScheduledMessagesResponse::default();
        for partition in &filter.partitions {
            let (mut next, mut size) = (
                Some(TimerKey {
                    due: filter.after,
                    id: ScheduleId(0),
                }),
                FIRST_STEP,
            );
            while let Some(from) = next {
                let turn = if size == STEP {
                    Arc::clone(&self.bulk_cancels).acquire_owned().await.ok()
                } else {
                    None
                };
                let (wanted, of) = (Arc::clone(&filter), Arc::clone(partition));
                let (found, turn) =
                    blocking(move || Ok((matches(&wanted, &of, from, size)?, turn))).await?;
                // A partition that cannot commit must not block the cancels of others.
                drop(turn);
                counts.kept_schedules += found.schedules;
                counts.matched += to_i64(found.timers.len() as u64);
                for timers in found.timers.chunks(RECORDS_PER_COMMIT).filter(|_| !dry_run) {
                    let cancelled = partition
                        .cancel_timers(
                            timers,
                            filter.after..filter.before,
                            label.clone(),
                            self.now(),
                        )
                        .await;
                    counts.cancelled +=
                        to_i64(cancelled.map_err(|error| held_status(&error))? as u64);
                }
                (next, size) = (found.next, STEP);
            }
        }
        Ok(counts)
    }
}

/// Checks the next `size` records from `from` on. Blocks on the disk.
fn matches(
    filter: &Filter,
    partition: &Partition,
    from: TimerKey,
    size: usize,
) -> Result<Matches, HeldError> {
    let mut entries = partition.held().list(from, filter.before, size)?;
    let last = entries.get(size - 1).map(|entry| entry.key);
    let mut found = Matches {
        next: last.map(|last| TimerKey {
            id: ScheduleId(last.id.0 + 1),
            ..last
        }),
        ..Matches::default()
    };
    if !filter.looks_into_records() && !partition.held().has_keys() {
        found.timers.extend(entries.iter().map(|entry| entry.key));
        return Ok(found);
    }
    entries.sort_unstable_by_key(|entry| (entry.place.hold, entry.place.index));
    let mut loader = Loader::new(partition.held());
    for entry in &entries {
        match loader.load_if_whole(entry)? {
            Some(held) if !filter.fits(&held) => {}
            Some(held) if held.repeats() => found.schedules += 1,
            None if filter.looks_into_records() => {}
            _ => found.timers.push(entry.key),
        }
    }
    found.timers.sort_unstable();
    Ok(found)
}

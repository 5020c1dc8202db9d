//! Leaves out the records of a batch whose message ids the log already has.

use std::{collections::HashMap, io};

use common::{
    blocking,
    effect::Effect,
    units::{Offset, ScheduleId, TimestampMs},
};
use kafka_compat::records::{
    self, BatchReport, Checked, HeldBatch, MessageIds, Placements, Refusal,
};
use storage::{batch::BatchView, log::AppendError};
use tokio::time::Instant;

use super::{AppendedBatch, Attempt, ProduceError, ProducedBatch};
use crate::{
    Once,
    held::{
        accept::{self, Accepted},
        redirect_record::{Original, Redirect},
    },
    message_ids::IdLookup,
};

impl ProducedBatch<'_> {
    /// Appends a batch with message ids. If a duplicate depends on an open transaction of another producer, waits for its end and returns `None`.
    pub(super) async fn append_without_duplicates(
        &self,
        checked: Checked,
        deadline: Instant,
    ) -> Result<Option<AppendedBatch>, ProduceError> {
        let Checked {
            batch,
            held,
            ids,
            oldest,
            placements,
            ..
        } = checked;
        let (partition, header) = (self.partition, batch.header);
        let count = header.records_count;
        let producer_id = header.is_transactional().then_some(header.producer_id);
        let mut whole = Some((batch, held, placements));
        let mut is_first = true;
        loop {
            // Subscribes before the lookup, so that no end of a transaction is missed.
            let ended = partition.decided();
            if header.has_producer_id() && partition.log().has(&header) {
                // The log recognizes a retry by its sequence, whatever its message ids are.
                let mut accepted = self.without(&mut whole, &ids, &IdLookup::default())?;
                accepted.oldest = oldest;
                return self.attempt(accepted, count, None)?.into_result().map(Some);
            }
            let stored = partition.stored_ids(&ids.found)?;
            // Most message ids are new. The append itself finds out if one is not.
            let found = if is_first && stored.taken.is_empty() {
                Some(IdLookup::default())
            } else {
                partition.look_at(
                    ids.checked(),
                    &stored,
                    producer_id,
                    TimestampMs(self.rules.arrival.earliest_ms),
                )
            };
            let Some(found) = found else { continue };
            let is_all = i32::try_from(found.duplicates.len()) == Ok(count);
            let answer = is_all.then(|| one_after_another(&found)).flatten();
            let count_copies = || {
                let is_copy =
                    |(place, _): &&(i32, Offset)| ids.obeyed_copies.binary_search(place).is_ok();
                partition
                    .count_dropped_copies(found.duplicates.iter().filter(is_copy).count() as u64);
            };
            let attempt = if found.undecided {
                Attempt::Undecided
            } else if answer.is_some() && !header.has_producer_id() {
                count_copies();
                return Ok(Some(self.only_duplicates(&found)));
            } else {
                let mut accepted = self.without(&mut whole, &ids, &found)?;
                if answer.is_none() {
                    accepted.redirects = self.redirects(&accepted, &ids, &found)?;
                }
                accepted.answer = answer;
                accepted.oldest = oldest;
                let once = Once {
                    ids: &ids.found,
                    stored: &stored,
                    checked: ids.checked(),
                    duplicates: &found.duplicates,
                    producer_id,
                };
                self.attempt(accepted, count, Some(&once))?
            };
            match attempt {
                Attempt::Appended(appended) => {
                    count_copies();
                    return Ok(Some(appended));
                }
                Attempt::Refused(error) if !is_first => return Err(error),
                // The batch may pass without its duplicates.
                Attempt::Refused(_) | Attempt::Outdated => {}
                Attempt::Undecided => {
                    return self.wait_for_end(ended, deadline).await.map(|()| None);
                }
            }
            is_first = false;
        }
    }

    /// Returns a redirect for each duplicate whose original is held. The ack gives such a duplicate an offset of this batch.
    fn redirects(
        &self,
        accepted: &Accepted,
        ids: &MessageIds,
        found: &IdLookup,
    ) -> Result<Vec<Redirect>, AppendError> {
        let (held, places) = (self.partition.held(), &accepted.report.held_duplicates);
        if places.is_empty() {
            return Ok(Vec::new());
        }
        let originals = originals(ids, found, places);
        let earlier = originals.iter().filter_map(|(_, original)| match original {
            Original::Earlier(id) => Some(*id),
            Original::InBatch(_) => None,
        });
        let earlier: Vec<_> = earlier.collect();
        let of_earlier = match blocking::run_in_place(|| held.still_held(&earlier)) {
            Ok(dues) => dues,
            // A cancel would not find such a record by its own id either.
            Err(error) if error.is_damage() && !held.has_other_copy() => HashMap::new(),
            Err(error) => return Err(AppendError::Io(io::Error::other(error))),
        };
        let of_batch = accepted.due_times();
        let redirects = originals
            .into_iter()
            .filter_map(|(offset_delta, original)| {
                let due = *match original {
                    Original::Earlier(id) => of_earlier.get(&id),
                    Original::InBatch(place) => of_batch.get(&place),
                }?;
                Some(Redirect {
                    offset_delta,
                    original,
                    due,
                })
            });
        Ok(redirects.collect())
    }

    /// Returns the result for a batch that has only duplicates: nothing is appended.
    fn only_duplicates(&self, found: &IdLookup) -> AppendedBatch {
        let (partition, duplicates) = (self.partition, found.duplicates.len());
        partition
            .metrics
            .deduplicated(duplicates, duplicates, found.expired);
        let mut unit = partition.only_duplicates(found);
        if self.acks_all {
            unit.confirmation = partition.request_confirmation();
        }
        AppendedBatch {
            unit,
            records: 0,
            held: 0,
            concerns_held: false,
            timers_changed: None,
            duplicates,
            report: BatchReport {
                effects: vec![Effect::Duplicate; duplicates],
                ..BatchReport::default()
            },
        }
    }

    /// Returns the batch without duplicates. If there are none, this is the checked batch, unless it was already used.
    fn without(
        &self,
        whole: &mut Option<(BatchView, Option<HeldBatch>, Placements)>,
        ids: &MessageIds,
        found: &IdLookup,
    ) -> Result<Accepted, Refusal> {
        let places: Vec<i32> = found.duplicates.iter().map(|(place, _)| *place).collect();
        if places.is_empty()
            && let Some((batch, held, placements)) = whole.take()
        {
            return Ok(accept::accept(Checked {
                batch,
                held,
                ids: MessageIds::default(),
                oldest: None,
                overdue: Vec::new(),
                placements,
            }));
        }
        let mut accepted = accept::accept(records::leave_out(ids, &places, self.rules)?);
        accepted.duplicates = places.len();
        Ok(accepted)
    }
}

/// Returns the originals of the duplicates at these places of a batch.
fn originals(ids: &MessageIds, found: &IdLookup, places: &[i32]) -> Vec<(i32, Original)> {
    let (mut first_of_id, mut first_of_place) = (HashMap::new(), HashMap::new());
    for (place, id) in ids.checked() {
        first_of_place.insert(*place, *first_of_id.entry(*id).or_insert(*place));
    }
    let wanted = (found.duplicates.iter()).filter(|(place, _)| places.binary_search(place).is_ok());
    let originals = wanted.filter_map(|(place, offset)| match offset.0 {
        id @ 0.. => Some((*place, Original::Earlier(ScheduleId(id)))),
        _ => Some((*place, Original::InBatch(*first_of_place.get(place)?))),
    });
    originals.collect()
}

/// Returns the offset of the first original if the originals have consecutive offsets in the duplicates' order. A response has one offset
/// per batch, and clients derive the other records' offsets from it, even from -1 (librdkafka, franz-go). Any other offset would name
/// unrelated records.
fn one_after_another(found: &IdLookup) -> Option<Offset> {
    let (_, first) = *found.duplicates.first()?;
    let follows = |(place, original): &(i32, Offset)| original.0 == first.0 + i64::from(*place);
    found.duplicates.iter().all(follows).then_some(first)
}

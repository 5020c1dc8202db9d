//! Appends units to the log of a partition, and changes its held records and message ids in the same order.

use std::{collections::HashSet, io, sync::atomic::Ordering};

use common::effect::Effect;
use kafka_compat::records::BatchReport;
use scheduler::TimerEntry;
use storage::{
    control::Marker,
    frame::{CancelAction, CancelEntry},
    log::{AppendError, Frame, Noted, Origin, Unit},
    units::{Producer, TimestampMs},
};

use super::{Ended, Partition};
use crate::{
    dedup::{NotAppended, Once},
    held::{
        HeldState, SettledRecords, accept::Accepted, change_request::Change, own_unit::OwnUnit,
    },
    held_log,
    leadership::AppendedUnit,
};

impl Partition {
    /// Appends a batch of a producer, in one unit with the cancels of held records that it asks for. If the batch is in a transaction, its
    /// held records wait for the marker. With `once`, the batch is appended only if its message ids are still as the lookup found them.
    pub fn append(
        &self,
        accepted: Accepted,
        origin: Origin,
        once: Option<&Once<'_>>,
        now: TimestampMs,
    ) -> Result<AppendedUnit, NotAppended> {
        let (appended, _) = self.append_with_report(accepted, origin, once, now)?;
        Ok(appended)
    }

    /// Does the work of [`Self::append`], and also returns what the records have done.
    pub(crate) fn append_with_report(
        &self,
        mut accepted: Accepted,
        origin: Origin,
        once: Option<&Once<'_>>,
        now: TimestampMs,
    ) -> Result<(AppendedUnit, BatchReport), NotAppended> {
        // The state of held records must change in log order, so it is locked during the append.
        let (mut held, found) = self.held.lock_and_find(&accepted)?;
        if self.is_leaving() {
            let current = self.leader_epoch();
            return Err(AppendError::Fenced { current }.into());
        }
        found.complete(&mut accepted.report);
        let SettledRecords {
            cancelled: mut settled,
            mut replaced,
            ..
        } = found;
        let cancelled = settled.len();
        let ids: HashSet<_> = settled.iter().map(|entry| entry.key.id).collect();
        replaced.retain(|entry| !ids.contains(&entry.key.id));
        let missed = self.plan_upserts(&mut held, &mut accepted, &replaced, now)?;
        settled.extend(replaced);
        let entry = |(at, settled): (usize, &TimerEntry)| CancelEntry {
            id: settled.key.id,
            due: Some(settled.key.due),
            action: if at < cancelled {
                CancelAction::Cancelled
            } else {
                CancelAction::Replaced
            },
        };
        let entries = settled.iter().enumerate().map(entry).collect();
        let is_unread = !accepted.has_ordinary();
        if !is_unread {
            self.produced_at.store(now.0, Ordering::Relaxed);
        }
        let original = *accepted.original();
        let (answer, oldest) = (accepted.answer, accepted.oldest);
        let report = std::mem::take(&mut accepted.report);
        let (unit, new) = accepted.into_unit(entries, now);
        let noted = Noted {
            oldest,
            ..Noted::default()
        };
        let append = || self.leadership.append(unit, noted, now, origin);
        let mut appended = match once {
            Some(once) => self.once(once, now, append)?,
            None => append()?,
        };
        if appended.duplicate_of.is_none() {
            let pending = settled.iter().filter(|entry| !entry.key.is_bookkeeping());
            self.metrics.cancelled(pending.count());
            self.metrics.dropped(0, missed);
            (self.metrics)
                .without_effect(report.count(Effect::NotFound), report.count(Effect::Ended));
            if !settled.is_empty() {
                held.change(&settled, Change::Cancel);
            }
            let new = new.at(appended.unit_base);
            held_log::log(
                &self.topic,
                self.key.index,
                &settled,
                "cancelled or replaced",
            );
            held_log::log(&self.topic, self.key.index, &new.timers, "held");
            if original.is_transactional() {
                held.hold_in_transaction(original.producer_id, new.timers);
            } else {
                held.hold(appended.committed_at.offset, new.timers);
            }
            self.held.remember_keys(&mut held, new.keys);
            appended.is_unread = is_unread;
            appended.base_offset = answer.unwrap_or(appended.base_offset);
        }
        Ok((appended, report))
    }

    /// Appends a FIRE frame whose records the fire loop has in hand, in one unit with the records that it holds and drops.
    pub(crate) fn append_fire(
        &self,
        own: OwnUnit,
        fire: Option<(Frame, Noted<'_>)>,
        now: TimestampMs,
    ) -> Result<AppendedUnit, AppendError> {
        match fire {
            Some((frame, noted)) if own.is_empty() => {
                let unit = Unit {
                    frames: vec![frame],
                };
                self.leadership.append(unit, noted, now, Origin::CLIENT)
            }
            fire => self.append_unit(&mut self.held.lock(), own, fire, now),
        }
    }

    /// Appends a unit of the broker, and holds its new records. The caller settles the old ones.
    pub(crate) fn append_unit(
        &self,
        held: &mut HeldState,
        own: OwnUnit,
        fire: Option<(Frame, Noted<'_>)>,
        now: TimestampMs,
    ) -> Result<AppendedUnit, AppendError> {
        let (fire, noted) = fire.unzip();
        let (unit, new) = own
            .build(fire, now)
            .map_err(io::Error::other)
            .map_err(AppendError::Io)?;
        let noted = noted.unwrap_or_default();
        let appended = self.leadership.append(unit, noted, now, Origin::CLIENT)?;
        let new = new.at(appended.unit_base);
        held_log::log(
            &self.topic,
            self.key.index,
            &new.timers,
            "held as the next occurrence, or copied",
        );
        held.hold(appended.committed_at.offset, new.timers);
        self.held.remember_keys(held, new.keys);
        Ok(appended)
    }

    /// Appends the marker of a producer's transaction. A commit lets its held records fire when they are due; an abort drops them.
    /// [`storage::log::Log::marker_unit`] explains `may_hide`.
    pub fn append_marker(
        &self,
        producer: Producer,
        marker: Marker,
        may_hide: bool,
        now: TimestampMs,
    ) -> Result<Ended, AppendError> {
        let mut held = self.held.lock();
        let unit = self.log().marker_unit(marker, producer, may_hide, now.0);
        let appended = self.append_as(unit, now, Origin::Marker(marker))?;
        let committed_at = appended.committed_at;
        let arms = held.end_transaction(producer.id, marker.kind, now, committed_at.offset);
        self.end_ids(producer.id, marker.kind);
        Ok(Ended { committed_at, arms })
    }

    /// Appends a unit of the broker itself, which has no records to hold.
    pub fn append_own(&self, unit: Unit, now: TimestampMs) -> Result<AppendedUnit, AppendError> {
        self.append_as(unit, now, Origin::CLIENT)
    }

    /// Appends a unit without records to hold, with the checks that its origin requires.
    pub fn append_as(
        &self,
        unit: Unit,
        now: TimestampMs,
        origin: Origin,
    ) -> Result<AppendedUnit, AppendError> {
        self.leadership.append(unit, Noted::default(), now, origin)
    }
}

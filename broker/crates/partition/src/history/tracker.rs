//! Turns the facts of units into events. The log has one kind of entry for a replacement, a cancel by key, a pause and a missed occurrence; the rest
//! of the unit tells them apart.

use std::collections::{HashMap, VecDeque};

use common::units::{Offset, ScheduleId, TimestampMs};
use kafka_compat::record_headers::SET_ASIDE;
use recurrence::Zones;
use scheduler::{BOOKKEEPING, ENDED};
use storage::{
    control::MarkerKind,
    frame::{CancelAction, EXPIRED},
    log::{Log, ReadError},
};

use super::{
    Event, EventKind, History, Subject,
    unit::{Delivery, UnitFacts, Wanted, key_of},
};
use crate::{held::read::HeldRecord, request_ids::label_of};

/// The history so far.
#[derive(Debug)]
pub(super) struct Tracker<'a> {
    zones: &'a Zones,
    wanted: Wanted,
    events: VecDeque<Event>,
    max: usize,
    omitted: u64,
    /// The records of each transaction that has no marker so far.
    undecided: HashMap<i64, Vec<ScheduleId>>,
}

impl<'a> Tracker<'a> {
    pub(super) fn new(subject: Subject, zones: &'a Zones, max: usize) -> Self {
        let wanted = match subject {
            Subject::Key(key) => Wanted {
                key: Some(key),
                ..Wanted::default()
            },
            Subject::Id(id) => Wanted {
                key: None,
                only: Some(id),
                held: [(id, None)].into(),
            },
        };
        Self {
            zones,
            wanted,
            events: VecDeque::new(),
            max,
            omitted: 0,
            undecided: HashMap::new(),
        }
    }

    pub(super) fn wanted(&self) -> &Wanted {
        &self.wanted
    }

    /// Returns whether no later unit can add an event.
    pub(super) fn is_complete(&self) -> bool {
        self.wanted.only.is_some() && self.wanted.held.is_empty() && self.undecided.is_empty()
    }

    pub(super) fn finish(mut self) -> History {
        for event in &mut self.events {
            event.is_undecided = self.undecided.values().any(|ids| ids.contains(&event.id));
        }
        History {
            events: self.events.into(),
            omitted: self.omitted,
            key: self.wanted.key,
            known_since: None,
        }
    }

    /// Adds the events of the next unit. May read from the disk.
    pub(super) fn add(&mut self, mut unit: UnitFacts, log: &Log) -> Result<(), ReadError> {
        let Some(time) = unit.time else {
            return Ok(());
        };
        if let Some((producer_id, marker)) = unit.transaction.zip(unit.marker) {
            self.end_transaction(producer_id, marker, time);
            return Ok(());
        }
        let successor = unit.held.iter().find(|it| set_aside_reason(it).is_none());
        let successor = successor.cloned();
        // Whether the broker has continued a schedule. Its next record is then no news.
        let mut is_continued = false;
        for delivery in std::mem::take(&mut unit.deliveries) {
            let Delivery { id, time, .. } = delivery;
            let delivered = self.wanted.held.remove(&id).flatten();
            if delivery.missed > 0 {
                self.push(time, id, EventKind::Missed(delivery.missed));
            }
            self.push(time, id, EventKind::Delivered(delivery.offset));
            is_continued = true;
            if successor
                .as_ref()
                .map_or(delivered.is_some_and(|it| it.repeats()), is_ended)
            {
                self.push(time, id, EventKind::Ended);
            }
        }
        for change in std::mem::take(&mut unit.changes) {
            let id = change.id;
            if let CancelAction::Rescheduled(due) = change.action {
                if let Some(Some(held)) = self.wanted.held.get_mut(&id) {
                    held.due = due;
                }
                self.push(time, id, EventKind::Moved(due));
                continue;
            }
            let dropped = self.wanted.held.remove(&id).flatten();
            if change.action == CancelAction::Cancelled {
                self.push(time, id, cancel_of(&unit.request_id));
            } else if !unit.settles_replacement
                && let Some(events) = (dropped.as_ref())
                    .and_then(|old| self.continuation(old, successor.as_ref(), time))
            {
                is_continued = true;
                for kind in events {
                    self.push(time, id, kind);
                }
            } else {
                let kind = self.replacement_or_cancel(&mut unit, successor.is_some(), log)?;
                self.push(time, id, kind);
            }
        }
        self.add_records(unit, time, is_continued);
        Ok(())
    }

    /// Returns the events by which the broker itself has dropped an occurrence at `time`; `None` if a producer has. The broker's next record keeps
    /// the timestamp of the schedule.
    fn continuation(
        &self,
        old: &HeldRecord,
        new: Option<&HeldRecord>,
        time: TimestampMs,
    ) -> Option<Vec<EventKind>> {
        let (schedule, before) = old.recurring(self.zones).ok()??;
        if new.is_some_and(|new| new.created != old.created && !is_ended(new)) {
            return None;
        }
        let after = new.and_then(|new| new.recurring(self.zones).ok()?);
        match (
            before.state.is_paused,
            after.map(|(_, held)| held.state.is_paused),
            new,
        ) {
            (false, Some(true), _) => return Some(vec![EventKind::Paused]),
            (true, Some(false), Some(new)) => return Some(vec![EventKind::Resumed(new.due)]),
            _ => {}
        }
        let step = (old.due.0 <= time.0).then(|| schedule.on_due(before, time.0));
        // The broker holds the next occurrence in the same unit. Without one, a producer has cancelled an overdue occurrence.
        let step =
            step.filter(|step| step.delivered.is_none() && (new.is_some() || step.next.is_none()))?;
        let missed = (step.missed > 0).then_some(EventKind::Missed(step.missed));
        let ended = step.next.is_none().then_some(EventKind::Ended);
        Some(missed.into_iter().chain(ended).collect())
    }

    /// Returns why a producer has dropped a record by its key. Notes a successor that was stored at once.
    fn replacement_or_cancel(
        &self,
        unit: &mut UnitFacts,
        has_successor: bool,
        log: &Log,
    ) -> Result<EventKind, ReadError> {
        if !has_successor
            && unit.overdue.is_empty()
            && let Some(key) = &self.wanted.key
        {
            let stored = unit.stored_with_key(key, log)?;
            unit.overdue.extend(stored);
        }
        // The command of a transaction has a successor in an earlier unit.
        let is_settled = unit.settles_replacement && unit.transaction.is_none();
        Ok(if has_successor || is_settled || !unit.overdue.is_empty() {
            EventKind::Replaced
        } else {
            EventKind::Cancelled(String::new())
        })
    }

    /// Adds the records that a unit has stored or held.
    fn add_records(&mut self, unit: UnitFacts, time: TimestampMs, is_continued: bool) {
        let mut added = Vec::new();
        for Offset(offset) in unit.overdue {
            self.push(
                time,
                ScheduleId(offset),
                EventKind::Delivered(Offset(offset)),
            );
            added.push(ScheduleId(offset));
        }
        for held in unit.held {
            let id = held.id;
            let is_known = matches!(self.wanted.held.get(&id), Some(Some(_)));
            if is_known || self.wanted.only.is_some_and(|only| only != id) {
                continue;
            }
            if self.wanted.key.is_none() {
                self.wanted.key = key_of(&held.record).cloned();
            }
            if BOOKKEEPING.contains(&held.due) {
                continue;
            }
            let kind =
                set_aside_reason(&held).map_or(EventKind::Held(held.due), EventKind::SetAside);
            if !is_continued {
                self.push(if unit.is_copy { held.created } else { time }, id, kind);
            }
            self.wanted.held.insert(id, Some(held));
            added.push(id);
        }
        if let Some(producer_id) = unit.transaction.filter(|_| !added.is_empty()) {
            self.undecided.entry(producer_id).or_default().extend(added);
        }
    }

    fn end_transaction(&mut self, producer_id: i64, marker: MarkerKind, time: TimestampMs) {
        let ids = self.undecided.remove(&producer_id).unwrap_or_default();
        for id in ids.into_iter().filter(|_| marker == MarkerKind::Abort) {
            let is_delivery = |event: &Event| matches!(event.kind, EventKind::Delivered(_));
            (self.events).retain(|event| event.id != id || !is_delivery(event));
            self.wanted.held.remove(&id);
            self.push(time, id, EventKind::Aborted);
        }
    }

    fn push(&mut self, time: TimestampMs, id: ScheduleId, kind: EventKind) {
        if self.wanted.only.is_some_and(|only| only != id) {
            return;
        }
        if self.events.len() >= self.max {
            self.events.pop_front();
            self.omitted += 1;
        }
        self.events.push_back(Event {
            time,
            id,
            kind,
            is_undecided: false,
        });
    }
}

/// Returns whether a record only remembers that its schedule has ended.
fn is_ended(held: &HeldRecord) -> bool {
    ENDED.contains(&held.due)
}

fn set_aside_reason(held: &HeldRecord) -> Option<String> {
    let reason = held.record.last_header(SET_ASIDE)?.as_ref()?;
    Some(String::from_utf8_lossy(reason).into_owned())
}

/// Returns the event of a cancel by id, whose frame has this request id.
fn cancel_of(request_id: &[u8]) -> EventKind {
    if request_id == EXPIRED {
        return EventKind::Expired;
    }
    let request = label_of(request_id).unwrap_or(request_id);
    EventKind::Cancelled(String::from_utf8_lossy(request).into_owned())
}

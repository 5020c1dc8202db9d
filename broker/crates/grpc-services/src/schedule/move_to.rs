//! Gives a held record another delivery time.

use std::{collections::HashMap, sync::Arc};

use common::units::DueTime;
use futures::TryFutureExt;
use kafka_compat::record_headers::{ChronosHeaders, DELIVER_BY};
use partition::held::{
    HeldError,
    change_request::{Change, ChangeRequest, Outcome},
    read::HeldRecord,
};
use tonic::{Code, Status};

use super::{
    Service, already_delivered,
    blocking::blocking,
    by_key, markers, not_found,
    record_name::{NamesRecord, Searches, only_name},
};
use crate::{
    errors::{self, held_status, invalid, status},
    lookup,
    names::{checked_request_id, parse_scheduled_message},
};

/// A record may be rescheduled to at most this long before it was produced, since the clocks of client and node may differ.
const CLOCK_SKEW_MAX_MS: i64 = 60_000;

impl Service {
    /// Moves the record that a request names, and puts its name into the request. In a cluster, the node that got the call has replaced a schedule
    /// key by that name.
    pub(super) async fn move_record(
        &self,
        request: &mut impl NamesRecord,
        change: Change,
        expected: Option<DueTime>,
    ) -> Result<(), Status> {
        let search = request.take_search()?;
        let mut searches = Searches::default();
        loop {
            if let Some(search) = search.clone() {
                *request.name() = only_name(by_key::get(&self.broker, search).await?)?;
            }
            let name = request.name().clone();
            let moved = (self.move_to(&name, change, expected, request.request_id())).await;
            if search.is_none() || !searches.again(request, &moved) {
                return moved;
            }
        }
    }

    async fn move_to(
        &self,
        name: &str,
        mut change: Change,
        expected: Option<DueTime>,
        request_id: &str,
    ) -> Result<(), Status> {
        let request_id = checked_request_id(request_id)?.to_vec();
        let (topic, index, id) = parse_scheduled_message(name)?;
        let partition = lookup::partition(&self.broker, topic, index)?;
        let now = self.now();
        let max_delay = self.broker.config.get().schedule_max_delay_ms;
        if let Change::MoveTo(due) = change
            && due.0.saturating_sub(now.0) > max_delay
        {
            let why = format!(
                "deliver_time is further ahead than schedule.max.delay.ms allows: {max_delay} ms"
            );
            return Err(status(Code::InvalidArgument, "TOO_FAR", why));
        }
        if let Change::MoveTo(due) = change {
            let of = Arc::clone(&partition);
            let held = blocking(move || of.held().find(id)).await?;
            let headers = held
                .as_ref()
                .map(|held| ChronosHeaders::of(&held.record.headers));
            if let Some(Ok(Some(deadline))) = headers.map(|headers| headers.deadline())
                && deadline < due.0
            {
                let why = format!(
                    "must not be after the record's {DELIVER_BY} ({deadline} ms), when it is dropped"
                );
                return Err(invalid("deliver_time", why));
            }
            // An occurrence that is due in the past would count as missed.
            if due.0 < now.0 && held.as_ref().is_some_and(HeldRecord::repeats) {
                change = Change::Now(DueTime(now.0));
            }
            let created = held.map_or(i64::MIN, |held| held.created.0);
            if (due.0.saturating_add(CLOCK_SKEW_MAX_MS)..=now.0).contains(&created) {
                let why = format!(
                    "must not be before the record was produced ({created} ms); to deliver it at once, call DeliverScheduledMessageNow, or run chronosctl schedule fire"
                );
                return Err(invalid("deliver_time", why));
            }
        }
        let reschedule = || {
            let partition = Arc::clone(&partition);
            let request_id = request_id.clone();
            let fire = self.broker.fire.clone();
            let now = self.now();
            // A task of its own notifies the fire loop of the appended change even if the client goes away.
            let moved = tokio::spawn(async move {
                let request = ChangeRequest {
                    change,
                    expected,
                    request_id: &request_id,
                };
                let moved = partition.reschedule(id, request, now).await;
                fire.watch(&partition);
                moved
            });
            moved.map_err(|_stopping| held_status(&HeldError::Closed))
        };
        let moved = markers::when_decided(&partition, reschedule).await?;
        match moved.map_err(|e| held_status(&e))? {
            Outcome::Done => Ok(()),
            Outcome::AlreadyFired(offset) => Err(already_delivered(name, offset.0)),
            Outcome::NotFound => Err(not_found(name)),
            Outcome::DueDiffers(due) => {
                let why = format!("{name} has another delivery time: {} ms", due.0);
                let metadata = HashMap::from([("deliver_time_ms".to_owned(), due.0.to_string())]);
                Err(errors::with(
                    Code::Aborted,
                    "DELIVER_TIME_DIFFERS",
                    why,
                    metadata,
                ))
            }
        }
    }
}

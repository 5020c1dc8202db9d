//! `ScheduleService`: lists, cancels and reschedules held records, and manages recurring schedules. [`partition`] does the work.

mod blocking;
mod bulk_cancel;
mod by_key;
mod copy;
mod copy_placement;
mod counts;
mod filter;
pub(super) mod history;
mod key_pages;
mod markers;
mod move_to;
mod page;
pub(super) mod placement;
pub(super) mod record_name;
mod recurrence;
mod search;
mod searched_page;

use std::{collections::HashMap, pin::Pin, sync::Arc};

use common::units::{DueTime, ScheduleId, TimestampMs};
use data_plane::Broker;
use futures::{Stream, StreamExt};
use kafka_compat::record_headers::{DELIVER_BY, SCHEDULE_KEY};
use partition::KeyChange;
use partition::held::{
    change_request::{Canceller, Change, Outcome},
    firing_order::Position,
    read::Held,
};
use proto::admin::v1::{self as pb, schedule_service_server::ScheduleService};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status};

use self::{
    blocking::blocking,
    filter::Filter,
    page::{message, page},
};
pub(super) use self::{
    counts::{add_counts, compacted, watch, watch_interval},
    key_pages::KeyPosition,
};
use super::{
    access::caller_of,
    conversions::{optional_wall_ms, timestamp, to_wall_ms},
    errors::{self, held_status, invalid, status},
    lookup,
    names::{checked_request_id, parse_scheduled_message},
    pages,
};

const CANCELS_MAX: usize = 100_000;
/// How many pages with values are made at the same time.
pub(super) const LARGE_PAGES_MAX: usize = 2;

/// The service.
#[derive(Clone, Debug)]
pub(super) struct Service {
    broker: Arc<Broker>,
    stopped: CancellationToken,
    /// The memory of a page is counted only when it is complete, so few pages with values are read at the same time.
    large_pages: Arc<Semaphore>,
    /// Limits the pages of records that are copied at the same time.
    copies: Arc<Semaphore>,
    kept_scan: copy::KeptScan,
    /// Limits the large steps of bulk cancels that run at the same time.
    bulk_cancels: Arc<Semaphore>,
    /// Limits the histories that are read at the same time.
    histories: Arc<Semaphore>,
}

impl Service {
    pub(super) fn new(broker: Arc<Broker>, stopped: CancellationToken) -> Self {
        Self {
            broker,
            stopped,
            bulk_cancels: Arc::new(Semaphore::new(LARGE_PAGES_MAX)),
            copies: Arc::new(Semaphore::new(LARGE_PAGES_MAX)),
            histories: Arc::new(Semaphore::new(LARGE_PAGES_MAX)),
            kept_scan: copy::KeptScan::default(),
            large_pages: Arc::new(Semaphore::new(LARGE_PAGES_MAX)),
        }
    }

    fn now(&self) -> TimestampMs {
        self.broker.now()
    }
}

impl ScheduleService for Service {
    async fn list_scheduled_messages(
        &self,
        request: Request<pb::ListScheduledMessagesRequest>,
    ) -> Result<Response<pb::ListScheduledMessagesResponse>, Status> {
        let request = request.into_inner();
        let filter = Filter::new(&self.broker, request.filter.as_ref())?;
        let size = pages::size(request.page_size)?;
        let asked = prost::Message::encode_to_vec(&request.filter.clone().unwrap_or_default());
        let from = if request.page_token.is_empty() {
            Position::at(filter.after)
        } else {
            pages::first(&request.page_token, &asked)?
        };
        markers::wait(&self.broker, &filter.partitions).await?;
        let topic = request.filter.unwrap_or_default().topic;
        let with_values = request.with_values;
        let turn = if with_values {
            Arc::clone(&self.large_pages).acquire_owned().await.ok()
        } else {
            None
        };
        let read = move || Ok((page(&topic, &filter, from, size, with_values)?, turn));
        let ((messages, next), _turn) = blocking(read).await?;
        Ok(Response::new(pb::ListScheduledMessagesResponse {
            messages,
            next_page_token: next.map_or_else(String::new, |at| pages::token(&at, &asked)),
        }))
    }

    async fn search_scheduled_messages(
        &self,
        request: Request<pb::SearchScheduledMessagesRequest>,
    ) -> Result<Response<pb::SearchScheduledMessagesResponse>, Status> {
        let filter = Filter::new(&self.broker, request.get_ref().filter.as_ref())?;
        markers::wait(&self.broker, &filter.partitions).await?;
        let (broker, turn) = (
            Arc::clone(&self.broker),
            Arc::clone(&self.large_pages).acquire_owned().await,
        );
        let search = move || (search::respond(&broker, request.get_ref()), turn);
        super::run_blocking(search).await?.0.map(Response::new)
    }

    async fn get_scheduled_message(
        &self,
        request: Request<pb::GetScheduledMessageRequest>,
    ) -> Result<Response<pb::GetScheduledMessageResponse>, Status> {
        let name = request.into_inner().name;
        let (topic, index, id) = parse_scheduled_message(&name)?;
        let partition = lookup::partition(&self.broker, topic, index)?;
        if partition.held().lock().is_named(id) {
            markers::wait(&self.broker, std::slice::from_ref(&partition)).await?;
        }
        let of = Arc::clone(&partition);
        match blocking(move || of.held().get(id)).await? {
            Held::Pending(held) => {
                let message = Some(message(topic, index, &held, true));
                let state = partition.held().lock();
                Ok(Response::new(pb::GetScheduledMessageResponse {
                    undecided: state.is_undecided(held.id),
                    cancelling_producer_id: state.naming_producer(held.id, held.schedule_key()),
                    message,
                }))
            }
            Held::Fired(offset) => Err(already_delivered(&name, offset.0)),
            Held::Expired => {
                let why =
                    format!("{name} was dropped: it could not be delivered by its {DELIVER_BY}");
                Err(status(Code::NotFound, "EXPIRED", why))
            }
            Held::NotFound => Err(not_found(&name)),
        }
    }

    async fn cancel_scheduled_messages(
        &self,
        request: Request<pb::CancelScheduledMessagesRequest>,
    ) -> Result<Response<pb::CancelScheduledMessagesResponse>, Status> {
        let request = request.into_inner();
        let request_id = checked_request_id(&request.request_id)?;
        if request.schedule_ids.len() > CANCELS_MAX {
            return Err(invalid(
                "schedule_ids",
                format!("must have at most {CANCELS_MAX} ids"),
            ));
        }
        let partition = lookup::partition(&self.broker, &request.topic, request.partition)?;
        let ids: Vec<ScheduleId> = request
            .schedule_ids
            .iter()
            .copied()
            .map(ScheduleId)
            .collect();
        let outcomes =
            partition.cancel_by(canceller(request.by_operator), &ids, request_id, self.now());
        let outcomes = outcomes.await;
        let outcomes = outcomes.map_err(|e| held_status(&e))?;
        let outcome = |(id, outcome): (&i64, Outcome)| {
            let (result, delivered_offset) = match outcome {
                Outcome::Done => (pb::CancelResult::Cancelled, None),
                Outcome::AlreadyFired(at) => (pb::CancelResult::AlreadyDelivered, Some(at.0)),
                Outcome::NotFound | Outcome::DueDiffers(_) => (pb::CancelResult::NotFound, None),
            };
            pb::CancelOutcome {
                schedule_id: *id,
                result: result.into(),
                delivered_offset,
            }
        };
        let outcomes = request.schedule_ids.iter().zip(outcomes).map(outcome);
        Ok(Response::new(pb::CancelScheduledMessagesResponse {
            outcomes: outcomes.collect(),
        }))
    }

    async fn reschedule_scheduled_message(
        &self,
        request: Request<pb::RescheduleScheduledMessageRequest>,
    ) -> Result<Response<pb::RescheduleScheduledMessageResponse>, Status> {
        let mut request = request.into_inner();
        let to = request.deliver_time.as_ref();
        let to = to.ok_or_else(|| invalid("deliver_time", "this field is required"))?;
        let due = DueTime(to_wall_ms("deliver_time", to)?);
        let expected = request.expected_deliver_time.as_ref();
        let expected = optional_wall_ms("expected_deliver_time", expected)?.map(DueTime);
        (self.move_record(&mut request, Change::MoveTo(due), expected)).await?;
        Ok(Response::new(pb::RescheduleScheduledMessageResponse {
            deliver_time: Some(timestamp(due.0)),
            name: request.name,
        }))
    }

    async fn deliver_scheduled_message_now(
        &self,
        request: Request<pb::DeliverScheduledMessageNowRequest>,
    ) -> Result<Response<pb::DeliverScheduledMessageNowResponse>, Status> {
        let mut request = request.into_inner();
        let due = DueTime(self.now().0);
        (self.move_record(&mut request, Change::Now(due), None)).await?;
        Ok(Response::new(pb::DeliverScheduledMessageNowResponse {
            deliver_time: Some(timestamp(due.0)),
            name: request.name,
        }))
    }

    async fn batch_cancel_scheduled_messages(
        &self,
        request: Request<pb::BatchCancelScheduledMessagesRequest>,
    ) -> Result<Response<pb::BatchCancelScheduledMessagesResponse>, Status> {
        let request = request.into_inner();
        let filter = Filter::new(&self.broker, request.filter.as_ref())?;
        let filter = Arc::new(filter.without_set_aside());
        let label = partition::request_ids::label(checked_request_id(&request.request_id)?);
        markers::wait(&self.broker, &filter.partitions).await?;
        let counts = if filter.is_recurring {
            let header = request.filter.and_then(|filter| filter.header);
            let key = header.and_then(|header| header.value.filter(|_| header.key == SCHEDULE_KEY));
            match key.filter(|_| !request.dry_run) {
                Some(key) => by_key::cancel_if_matching(&self.broker, filter, label, &key).await,
                None => by_key::cancel_matching(&self.broker, filter, label, request.dry_run).await,
            }
        } else {
            self.cancel_matching(filter, label, request.dry_run).await
        };
        counts.map(Response::new)
    }

    async fn copy_scheduled_messages(
        &self,
        request: Request<pb::CopyScheduledMessagesRequest>,
    ) -> Result<Response<pb::CopyScheduledMessagesResponse>, Status> {
        let turn = Arc::clone(&self.copies).acquire_owned().await.ok();
        copy::respond(
            Arc::clone(&self.broker),
            &self.kept_scan,
            turn,
            request.into_inner(),
        )
        .await
        .map(Response::new)
    }

    async fn get_schedule_stats(
        &self,
        request: Request<pb::GetScheduleStatsRequest>,
    ) -> Result<Response<pb::GetScheduleStatsResponse>, Status> {
        let caller = caller_of(&request);
        let stats = counts::stats(&self.broker, &caller, request.into_inner()).await?;
        Ok(Response::new(stats))
    }

    type WatchScheduleStream =
        Pin<Box<dyn Stream<Item = Result<pb::WatchScheduleResponse, Status>> + Send>>;

    async fn watch_schedule(
        &self,
        request: Request<pb::WatchScheduleRequest>,
    ) -> Result<Response<Self::WatchScheduleStream>, Status> {
        let request = compacted(request.into_inner());
        let interval = watch_interval(request.interval)?;
        let broker = Arc::clone(&self.broker);
        let count = move || counts::counts_now(Arc::clone(&broker), request.clone());
        let mut stream = Box::pin(watch(self.stopped.clone(), interval, count).peekable());
        // The first count is made before the response begins, so that its error is that of the call.
        if let Some(Err(status)) = stream.as_mut().peek().await {
            return Err(status.clone());
        }
        Ok(Response::new(stream))
    }

    async fn upsert_schedule(
        &self,
        request: Request<pb::UpsertScheduleRequest>,
    ) -> Result<Response<pb::UpsertScheduleResponse>, Status> {
        let stored = by_key::upsert(&self.broker, request.into_inner()).await?;
        Ok(Response::new(stored))
    }

    async fn get_schedule(
        &self,
        request: Request<pb::GetScheduleRequest>,
    ) -> Result<Response<pb::GetScheduleResponse>, Status> {
        let schedules = by_key::get(&self.broker, request.into_inner()).await?;
        Ok(Response::new(pb::GetScheduleResponse { schedules }))
    }

    async fn get_schedule_history(
        &self,
        request: Request<pb::GetScheduleHistoryRequest>,
    ) -> Result<Response<pb::GetScheduleHistoryResponse>, Status> {
        let turn = Arc::clone(&self.histories).acquire_owned().await.ok();
        let history = history::respond(&self.broker, request.into_inner(), turn).await?;
        Ok(Response::new(history))
    }

    async fn list_schedules(
        &self,
        request: Request<pb::ListSchedulesRequest>,
    ) -> Result<Response<pb::ListSchedulesResponse>, Status> {
        let request = request.into_inner();
        let filter = Filter::new(&self.broker, request.filter.as_ref())?;
        let size = pages::size(request.page_size)?;
        let asked = prost::Message::encode_to_vec(&request.filter.unwrap_or_default());
        let from = match request.page_token.as_str() {
            "" => KeyPosition::default(),
            token => pages::first(token, &asked)?,
        };
        let (schedules, next) = blocking(move || key_pages::page(&filter, from, size)).await?;
        Ok(Response::new(pb::ListSchedulesResponse {
            schedules,
            next_page_token: next.map_or_else(String::new, |at| pages::token(&at, &asked)),
        }))
    }

    async fn pause_schedule(
        &self,
        request: Request<pb::PauseScheduleRequest>,
    ) -> Result<Response<pb::PauseScheduleResponse>, Status> {
        let r = request.into_inner();
        let schedules = by_key::change(
            &self.broker,
            (r.topic, r.schedule_key, r.partitions),
            KeyChange::Pause,
        )
        .await?;
        Ok(Response::new(pb::PauseScheduleResponse { schedules }))
    }

    async fn resume_schedule(
        &self,
        request: Request<pb::ResumeScheduleRequest>,
    ) -> Result<Response<pb::ResumeScheduleResponse>, Status> {
        let r = request.into_inner();
        let schedules = by_key::change(
            &self.broker,
            (r.topic, r.schedule_key, r.partitions),
            KeyChange::Resume,
        )
        .await?;
        Ok(Response::new(pb::ResumeScheduleResponse { schedules }))
    }

    async fn trigger_schedule(
        &self,
        request: Request<pb::TriggerScheduleRequest>,
    ) -> Result<Response<pb::TriggerScheduleResponse>, Status> {
        let r = request.into_inner();
        let schedules = by_key::change(
            &self.broker,
            (r.topic, r.schedule_key, r.partitions),
            KeyChange::Trigger,
        )
        .await?;
        Ok(Response::new(pb::TriggerScheduleResponse { schedules }))
    }

    async fn cancel_schedule(
        &self,
        request: Request<pb::CancelScheduleRequest>,
    ) -> Result<Response<pb::CancelScheduleResponse>, Status> {
        let r = request.into_inner();
        let schedules = by_key::change(
            &self.broker,
            (r.topic, r.schedule_key, r.partitions),
            KeyChange::Cancel(canceller(r.by_operator)),
        )
        .await?;
        Ok(Response::new(pb::CancelScheduleResponse { schedules }))
    }

    async fn preview_schedule(
        &self,
        request: Request<pb::PreviewScheduleRequest>,
    ) -> Result<Response<pb::PreviewScheduleResponse>, Status> {
        let (zones, now) = (self.broker.config.get().zones.clone(), self.now());
        let preview = move || recurrence::preview(request.into_inner(), &zones, now);
        Ok(Response::new(super::run_blocking(preview).await??))
    }
}

fn canceller(by_operator: bool) -> Canceller {
    if by_operator {
        Canceller::Operator
    } else {
        Canceller::Program
    }
}

fn already_delivered(name: &str, offset: i64) -> Status {
    let why = format!("{name} was delivered at offset {offset}");
    let metadata = HashMap::from([("offset".to_owned(), offset.to_string())]);
    errors::with(Code::FailedPrecondition, "ALREADY_DELIVERED", why, metadata)
}

fn not_found(name: &str) -> Status {
    let why = format!(
        "{name} is not held: it was cancelled, never held, or removed from the log; chronosctl schedule history shows which"
    );
    status(Code::NotFound, "NOT_FOUND", why)
}

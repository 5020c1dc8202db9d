//! Lets a request that moves a held record name it by its schedule key.

use std::mem::take;

use prost::Message;
use proto::admin::v1 as pb;
use tonic::{Code, Status};

use crate::errors::{invalid, status};

/// A request that has the name of a held record, or its topic and schedule key.
pub(crate) trait NamesRecord: Message + Default + Clone + 'static {
    /// The response.
    type Response: Message + Default + 'static;

    /// Returns the name of the record; empty until a key is resolved.
    fn name(&mut self) -> &mut String;

    /// Returns the id of the request; empty if it has none.
    fn request_id(&self) -> &str;

    /// Removes the fields of a schedule key. Returns the request that searches for it; `None` if the request has a name.
    fn take_search(&mut self) -> Result<Option<pb::GetScheduleRequest>, Status>;
}

macro_rules! names_record {
    ($($request:ident => $response:ident),*) => {$(
        impl NamesRecord for pb::$request {
            type Response = pb::$response;

            fn name(&mut self) -> &mut String {
                &mut self.name
            }

            fn request_id(&self) -> &str {
                &self.request_id
            }

            fn take_search(&mut self) -> Result<Option<pb::GetScheduleRequest>, Status> {
                if self.schedule_key.is_empty() {
                    return Ok(None);
                }
                if !self.name.is_empty() {
                    return Err(invalid("name", "cannot be combined with schedule_key"));
                }
                Ok(Some(pb::GetScheduleRequest {
                    topic: take(&mut self.topic),
                    schedule_key: take(&mut self.schedule_key),
                    partitions: take(&mut self.partitions),
                    limit: 1,
                    include_ended: false,
                }))
            }
        }
    )*};
}

names_record!(
    RescheduleScheduledMessageRequest => RescheduleScheduledMessageResponse,
    DeliverScheduledMessageNowRequest => DeliverScheduledMessageNowResponse
);

/// Decides whether a request with a schedule key searches again. A record that is not found may have been replaced, most likely by the commit for
/// which the request has waited.
#[derive(Debug, Default)]
pub(crate) struct Searches(usize);

impl Searches {
    /// Returns whether the request is repeated after this result. If so, removes the name that the last search has found.
    pub(crate) fn again<T>(
        &mut self,
        request: &mut impl NamesRecord,
        result: &Result<T, Status>,
    ) -> bool {
        const SEARCHES_MAX: usize = 3;
        let is_gone = result
            .as_ref()
            .is_err_and(|status| status.code() == Code::NotFound);
        self.0 += usize::from(is_gone);
        is_gone && self.0 < SEARCHES_MAX && !take(request.name()).is_empty()
    }
}

/// Returns the name of the only record that a search for a key has found.
pub(crate) fn only_name(found: Vec<pb::Schedule>) -> Result<String, Status> {
    let mut records: Vec<_> = found.into_iter().filter_map(|one| one.message).collect();
    if records.len() > 1 {
        let partitions: Vec<_> = records.iter().map(|record| record.partition).collect();
        let why = format!("the schedule key is held in the partitions {partitions:?}; choose one");
        return Err(status(Code::FailedPrecondition, "HELD_TWICE", why));
    }
    let why = "no record with this schedule key is held; chronosctl schedule history shows what has happened to it";
    let record = records.pop();
    Ok(record
        .ok_or_else(|| status(Code::NotFound, "NOT_FOUND", why))?
        .name)
}

//! Reads the held records that a page selects: by due time, or for a search in the order of the logs.

use std::collections::HashSet;

use common::units::DueTime;
use proto::{
    admin::v1 as pb,
    time::{millis, timestamp},
};
use tonic::Status;

use crate::{
    Error, Result, Visit,
    link::positions,
    topic_search::{Matches, Searched, damaged},
};

/// Returns the filter that the parameters `topic`, `from`, `to`, `key` and `header` describe.
pub(crate) fn filter(visit: &Visit) -> Result<pb::ScheduleFilter> {
    let Visit { params, times, .. } = visit;
    let (from, to) = (times.read(params, "from")?, times.read(params, "to")?);
    if from.zip(to).is_some_and(|(from, to)| from >= to) {
        return Err(Error::invalid(
            "the end of the time range must be after its start",
        ));
    }
    let header = visit.header_filter();
    if header.as_ref().is_some_and(|header| header.value.is_none()) {
        return Err(Error::invalid("header: write NAME=VALUE"));
    }
    Ok(pb::ScheduleFilter {
        topic: params.word("topic"),
        deliver_after: params
            .has("set-aside")
            .then_some(DueTime::SET_ASIDE.0)
            .or(from)
            .map(timestamp),
        deliver_before: to.map(timestamp),
        key: params.optional("key"),
        header,
        ..Default::default()
    })
}

/// Returns the start and the end of a filter's time range.
pub(crate) fn times_of(filter: &pb::ScheduleFilter) -> [Option<i64>; 2] {
    [filter.deliver_after, filter.deliver_before].map(|at| at.map(|at| millis(Some(&at))))
}

/// Returns the name of a held record in the API.
pub(crate) fn name(topic: &str, (partition, id): (i32, i64)) -> String {
    format!("topics/{topic}/partitions/{partition}/scheduledMessages/{id}")
}

pub(crate) const fn position(record: &pb::ScheduledMessage) -> (i32, i64) {
    (record.partition, record.schedule_id)
}

pub(crate) async fn get(
    visit: &Visit,
    topic: &str,
    position: (i32, i64),
) -> Result<pb::ScheduledMessage, Status> {
    let request = pb::GetScheduledMessageRequest {
        name: name(topic, position),
    };
    Ok(visit
        .api
        .schedule()
        .get_scheduled_message(request)
        .await?
        .into_inner()
        .message
        .unwrap_or_default())
}

/// Returns the records at the positions of a parameter that are still held.
pub(crate) async fn still_held(
    visit: &Visit,
    topic: &str,
    parameter: &str,
) -> Result<Vec<pb::ScheduledMessage>> {
    let mut records = Vec::new();
    for position in visit.rows(parameter)? {
        records.extend(if_held(visit, topic, position).await?);
    }
    Ok(records)
}

async fn if_held(
    visit: &Visit,
    topic: &str,
    position: (i32, i64),
) -> Result<Option<pb::ScheduledMessage>> {
    use tonic::Code::{FailedPrecondition, NotFound};
    match get(visit, topic, position).await {
        Err(status) if matches!(status.code(), NotFound | FailedPrecondition) => Ok(None),
        found => Ok(Some(found?)),
    }
}

impl Searched for pb::ScheduledMessage {
    async fn read(visit: &Visit, topic: &str, from: String, most: usize) -> Result<Matches<Self>> {
        let filter = pb::ScheduleFilter {
            topic: topic.to_owned(),
            ..filter(visit)?
        };
        let mut search = HeldSearch::new(visit, &filter, from, false).await?;
        Ok(Matches {
            rows: search.read(most, true).await?,
            next: search.next,
            problem: search.problem,
        })
    }

    fn name(&self) -> String {
        positions([position(self)])
    }

    async fn get(visit: &Visit, topic: &str, name: &str) -> Result<Option<Self>> {
        if_held(
            visit,
            topic,
            crate::link::position(name).ok_or_else(damaged)?,
        )
        .await
    }
}

/// Reads one page of the API after the other.
pub(crate) struct HeldSearch<'a> {
    visit: &'a Visit,
    filter: &'a pb::ScheduleFilter,
    /// The number of partitions, if their logs are searched.
    partitions: Option<i32>,
    /// Where to continue; `None` at the end.
    pub(crate) next: Option<String>,
    pub(crate) percent: Option<i64>,
    /// Why a record could not be checked.
    pub(crate) problem: Option<String>,
    /// The records that were returned. Their copies are left out.
    pub(crate) known: HashSet<(i32, i64)>,
}

impl<'a> HeldSearch<'a> {
    /// `from` is empty, or an earlier [`Self::next`]. Only the log has the next occurrence of a schedule that has just fired.
    pub(crate) async fn new(
        visit: &'a Visit,
        filter: &'a pb::ScheduleFilter,
        from: String,
        prefers_log: bool,
    ) -> Result<Self> {
        let mut partitions = None;
        if prefers_log || visit.is_search() {
            // The error of the node would not name the field of the form.
            visit.matcher()?;
            partitions = Some(visit.topic(&filter.topic).await?.partition_count);
        }
        Ok(Self {
            visit,
            filter,
            partitions,
            next: Some(from),
            percent: None,
            problem: None,
            known: HashSet::new(),
        })
    }

    /// Returns up to so many further records. There can be none before the end.
    pub(crate) async fn read(
        &mut self,
        most: usize,
        with_values: bool,
    ) -> Result<Vec<pb::ScheduledMessage>> {
        let (from, page_size) = (
            self.next.take().unwrap_or_default(),
            most.try_into().unwrap_or(i32::MAX),
        );
        let mut records = if let Some(partitions) = self.partitions {
            self.search(&from, partitions, page_size).await?
        } else {
            let request = pb::ListScheduledMessagesRequest {
                filter: Some(self.filter.clone()),
                page_size,
                page_token: from,
                with_values,
            };
            let page = self
                .visit
                .api
                .schedule()
                .list_scheduled_messages(request)
                .await?
                .into_inner();
            self.next = Some(page.next_page_token).filter(|token| !token.is_empty());
            page.messages
        };
        records.retain(|record| self.known.insert(position(record)));
        Ok(records)
    }

    async fn search(
        &mut self,
        from: &str,
        partitions: i32,
        page_size: i32,
    ) -> Result<Vec<pb::ScheduledMessage>> {
        let (partition, token) = from.split_once('/').unwrap_or(("0", from));
        let partition: i32 = partition.parse().map_err(|_| damaged())?;
        let request = pb::SearchScheduledMessagesRequest {
            filter: Some(pb::ScheduleFilter {
                partitions: vec![partition],
                ..self.filter.clone()
            }),
            contains: self.visit.params.text("contains").into(),
            field: self.visit.params.text("field").into(),
            page_size,
            page_token: token.into(),
            ..Default::default()
        };
        let page = self
            .visit
            .api
            .schedule()
            .search_scheduled_messages(request)
            .await?
            .into_inner();
        let next = partition + i32::from(page.next_page_token.is_empty());
        self.next = (next < partitions).then(|| format!("{next}/{}", page.next_page_token));
        self.percent = Some(((100 * partition + page.percent) / partitions.max(1)).into());
        if !page.problem.is_empty() {
            self.problem = Some(page.problem);
        }
        Ok(page.messages)
    }
}

//! Responds to `SearchScheduledMessages`.

use std::time::Duration;

use content::{Matcher, Registry};
use data_plane::Broker;
use partition::held::{
    read::HeldRecord,
    search::{LogPosition, Searcher},
};
use proto::admin::v1 as pb;
use scheduler::ENDED;
use storage::record::Record;
use tokio::time::Instant;
use tonic::Status;

use super::{
    filter::Filter,
    page::{message, without_large_parts},
};
use crate::{
    errors::{held_status, invalid},
    lookup,
    pages::{self, PAGE_BYTES_MAX, Place},
};

const PAGE_TIME: Duration = Duration::from_millis(250);

impl Place for LogPosition {
    fn write(&self) -> String {
        format!("{}.{}", self.0, self.1)
    }

    fn read(text: &str) -> Option<Self> {
        let (offset, index) = text.split_once('.')?;
        offset.parse().ok().zip(index.parse().ok())
    }
}

/// A page that is being filled.
struct Page<'a> {
    partition: &'a partition::Partition,
    filter: &'a Filter,
    matcher: Option<Matcher>,
    registry: &'a Registry,
    size: usize,
    bytes: usize,
    /// The time counts from the first record, so that each page advances.
    began: Option<Instant>,
    /// Why the last record may or may not match.
    doubt: Option<String>,
    response: pb::SearchScheduledMessagesResponse,
}

impl Searcher for Page<'_> {
    fn must_pause(&mut self) -> bool {
        self.began.get_or_insert_with(Instant::now).elapsed() > PAGE_TIME
    }

    fn wants(&mut self, record: &Record) -> bool {
        self.filter.fits_content(record)
            && self.matcher.as_ref().is_none_or(|matcher| {
                let headers = record
                    .headers
                    .iter()
                    .map(|(name, value)| (&**name, value.as_deref()));
                let matches = matcher.matches(
                    self.registry,
                    record.key.as_deref(),
                    record.value.as_deref(),
                    headers,
                );
                let is_wanted = *matches
                    .as_ref()
                    .unwrap_or(&self.response.problem.is_empty());
                self.doubt = matches.err();
                is_wanted
            })
    }

    fn take(&mut self, held: &HeldRecord) -> bool {
        if !self.filter.fits(held) || ENDED.contains(&held.due) && !self.response.includes_ended {
            return true;
        }
        if let Some(why) = self.doubt.take() {
            self.response.problem = format!(
                "at the leader of partition {}, {why}",
                self.partition.key.index
            );
            return true;
        }
        let (found, all) = (
            without_large_parts(message(
                &self.partition.topic,
                self.partition.key.index,
                held,
                true,
            )),
            &mut self.response.messages,
        );
        self.bytes += pages::entry_len(&found);
        let fits = all.is_empty() || all.len() < self.size && self.bytes <= PAGE_BYTES_MAX;
        all.extend(fits.then_some(found));
        fits
    }
}

/// Returns a page. Blocks on the disk, and on the schema registry.
pub(super) fn respond(
    broker: &Broker,
    request: &pb::SearchScheduledMessagesRequest,
) -> Result<pb::SearchScheduledMessagesResponse, Status> {
    let filter = Filter::new(broker, request.filter.as_ref())?;
    let [partition] = filter.partitions.as_slice() else {
        return Err(invalid("filter.partitions", "must have one partition"));
    };
    lookup::check_end(partition)?;
    let log = format!("{}/{}", partition.key.topic, partition.key.index).into_bytes();
    let from = match request.page_token.as_str() {
        "" => (0, 0),
        token => pages::first(token, &log)?,
    };
    let mut page = Page {
        partition,
        filter: &filter,
        matcher: Matcher::new(&request.contains, &request.field)
            .map_err(|why| invalid("field", why))?,
        registry: &broker.schemas,
        size: pages::size(request.page_size)?,
        bytes: 0,
        began: None,
        doubt: None,
        response: pb::SearchScheduledMessagesResponse {
            percent: 100,
            includes_ended: request.include_ended,
            ..Default::default()
        },
    };
    let next = match partition.held().search(from, &mut page) {
        // No other replica takes over.
        Err(error) if error.is_damage() => {
            page.response.problem = format!(
                "the search of partition {} ends at damage: {error}",
                partition.key.index
            );
            None
        }
        searched => searched.map_err(|error| held_status(&error))?,
    };
    if let Some(next) = next {
        let all = partition.held().searched_offsets();
        page.response.percent = (100 * (next.0 - all.start).max(0) / (all.end - all.start).max(1))
            .try_into()
            .unwrap_or(100);
        page.response.next_page_token = pages::token(&next, &log);
    }
    Ok(page.response)
}

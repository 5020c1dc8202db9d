//! Filters held records as a request asks.

use std::sync::Arc;

use common::units::DueTime;
use data_plane::Broker;
use jobs::replay::Wanted;
use partition::{Partition, held::read::HeldRecord};
use proto::admin::v1 as pb;
use scheduler::ENDED;
use storage::record::Record;
use tonic::Status;

use crate::{conversions::optional_wall_ms, errors::invalid, lookup};

/// A valid filter.
pub(super) struct Filter {
    pub(super) partitions: Vec<Arc<Partition>>,
    pub(super) after: DueTime,
    pub(super) before: DueTime,
    pub(super) is_recurring: bool,
    /// A paused schedule has no due time, so a filter by time does not match it.
    has_paused: bool,
    has_times: bool,
    content: Wanted,
    /// The name of a header that must be null. A replay takes any value for it; a cancel must not.
    null_header: Option<String>,
}

impl Filter {
    pub(super) fn new(
        broker: &Broker,
        filter: Option<&pb::ScheduleFilter>,
    ) -> Result<Self, Status> {
        let filter = filter.ok_or_else(|| invalid("filter", "this field is required"))?;
        if filter.topic.is_empty() {
            return Err(invalid("filter.topic", "this field is required"));
        }
        let after = optional_wall_ms("filter.deliver_after", filter.deliver_after.as_ref())?;
        let before = optional_wall_ms("filter.deliver_before", filter.deliver_before.as_ref())?;
        if let (Some(after), Some(before)) = (after, before)
            && after > before
        {
            let why = "must not be before deliver_after";
            return Err(invalid("filter.deliver_before", why));
        }
        let header = filter.header.clone();
        let header = header.map(|header| (header.key, header.value.map(Vec::from)));
        Ok(Self {
            partitions: lookup::partitions(broker, &filter.topic, &filter.partitions)?,
            after: DueTime(after.unwrap_or(0)),
            before: DueTime(before.unwrap_or(i64::MAX)),
            is_recurring: filter.recurring,
            has_paused: after.or(before).is_none() || after == Some(DueTime::PAUSED.0),
            has_times: after.or(before).is_some(),
            null_header: (header.clone()).and_then(|(name, value)| value.is_none().then_some(name)),
            content: Wanted {
                key: filter.key.clone().map(Vec::from),
                header,
                ..Wanted::default()
            },
        })
    }

    /// Returns the filter without the records that are set aside, unless it selects only those. Nobody has decided about them yet.
    pub(super) fn without_set_aside(mut self) -> Self {
        if self.after < DueTime::SET_ASIDE {
            self.before = self.before.min(DueTime::SET_ASIDE);
        }
        self
    }

    /// Whether the filter needs the content of records, so that they must be read.
    pub(super) fn looks_into_records(&self) -> bool {
        self.content != Wanted::default() || self.is_recurring
    }

    /// Returns whether the filter selects the records of one key, however late they are due.
    pub(super) fn has_key_and_no_end(&self) -> bool {
        self.content.key.is_some() && self.before == DueTime(i64::MAX)
    }

    pub(super) fn fits(&self, held: &HeldRecord) -> bool {
        (self.after..self.before).contains(&held.due)
            && (self.has_paused || held.due != DueTime::PAUSED)
            && (!self.is_recurring || held.repeats())
            && self.fits_content(&held.record)
    }

    /// Works like [`Self::fits`], but also takes the record of an ended schedule. That has no due time, and no undo brings it back, so only a
    /// filter that names a key or a header, and no time, matches it.
    pub(super) fn fits_or_ended(&self, held: &HeldRecord) -> bool {
        if ENDED.contains(&held.due) {
            let names_content = self.content != Wanted::default();
            return names_content && !self.has_times && self.fits_content(&held.record);
        }
        self.fits(held)
    }

    pub(super) fn fits_content(&self, record: &Record) -> bool {
        self.content.fits_content(record)
            && (self.null_header.as_ref())
                .is_none_or(|name| record.last_header(name) == Some(&None))
    }
}

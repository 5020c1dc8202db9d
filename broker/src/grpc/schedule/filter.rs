//! Filters held records as a request asks.

use std::sync::Arc;

use bytes::Bytes;
use data_plane::Broker;
use kafka_compat::record_headers::SET_ASIDE_DUE;
use partition::{Partition, held::read::HeldRecord};
use proto::admin::v1 as pb;
use storage::{record::Record, units::DueTime};
use tonic::Status;

use crate::grpc::{conversions::optional_wall_ms, errors::invalid, lookup};

/// A valid filter.
pub(super) struct Filter {
    pub(super) partitions: Vec<Arc<Partition>>,
    pub(super) after: DueTime,
    pub(super) before: DueTime,
    pub(super) is_recurring: bool,
    key: Option<Bytes>,
    header: Option<pb::Header>,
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
        Ok(Self {
            partitions: lookup::partitions(broker, &filter.topic, &filter.partitions)?,
            after: DueTime(after.unwrap_or(0)),
            before: DueTime(before.unwrap_or(i64::MAX)),
            is_recurring: filter.recurring,
            key: filter.key.clone(),
            header: filter.header.clone(),
        })
    }

    /// Returns the filter without the records that are set aside, unless it selects only those. Nobody has decided about them yet.
    pub(super) fn without_set_aside(mut self) -> Self {
        if self.after < SET_ASIDE_DUE {
            self.before = self.before.min(SET_ASIDE_DUE);
        }
        self
    }

    /// Whether the filter needs the content of records, so that they must be read.
    pub(super) fn looks_into_records(&self) -> bool {
        self.key.is_some() || self.header.is_some() || self.is_recurring
    }

    pub(super) fn fits(&self, held: &HeldRecord) -> bool {
        (self.after..self.before).contains(&held.due)
            && (!self.is_recurring || held.repeats())
            && self.fits_content(&held.record)
    }

    pub(super) fn fits_content(&self, record: &Record) -> bool {
        (self.key.is_none() || record.key == self.key)
            && self.header.as_ref().is_none_or(|header| {
                record
                    .last_header(&header.key)
                    .is_some_and(|value| *value == header.value)
            })
    }
}

//! The rules by which a partition holds records.

use common::{record_defaults::RecordDefaults, units::DueTime};

/// The rules for the schedule keys, recurring schedules and defaults of a partition. Only the batches of producers have them.
#[derive(Clone, Debug)]
pub struct ScheduleRules {
    /// The time zones of the node.
    pub zones: recurrence::Zones,
    /// The number of the partition.
    pub partition: usize,
    /// The number of the topic's partitions.
    pub partition_count: usize,
    /// Whether a recurring schedule must be in the partition that Java's partitioner chooses.
    pub schedules_need_java: bool,
    /// Whether the writer is known to place a record without a record key by its schedule key or its message id.
    pub places_keyless: bool,
    /// Whether a producer may still count the partitions that the topic had before its last growth.
    pub has_just_grown: bool,
    /// A record of a pull job was not sent to its inbox before this time; `None` if the partition waits for no inbox.
    pub pulled_since_ms: Option<i64>,
    /// The settings that stand in for missing headers.
    pub defaults: RecordDefaults,
}

impl ScheduleRules {
    /// Returns the rules of a topic with one partition.
    pub fn of_only_partition(zones: recurrence::Zones) -> Self {
        Self {
            zones,
            partition: 0,
            partition_count: 1,
            schedules_need_java: false,
            places_keyless: false,
            has_just_grown: false,
            pulled_since_ms: None,
            defaults: RecordDefaults::default(),
        }
    }
}

/// The due times at which records are held although these times have passed.
#[derive(Clone, Debug, Default)]
pub struct HeldOverdue {
    /// All times from this one on. Deliveries are paused, or the cancels of such records may still be on their way: after a restore, or in the
    /// inbox of a pull job.
    pub from: Option<DueTime>,
    /// These times, sorted. They have records that are not fired yet, which a later record must not overtake.
    pub unfired: Vec<DueTime>,
}

impl HeldOverdue {
    pub(crate) fn has(&self, due: DueTime) -> bool {
        self.from.is_some_and(|from| due >= from) || self.unfired.binary_search(&due).is_ok()
    }
}

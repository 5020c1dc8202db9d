//! The rules by which a partition holds records.

use common::{partitioner::Partitioner, record_defaults::RecordDefaults, units::DueTime};

/// The rules for the schedule keys, recurring schedules and defaults of a partition. Only the batches of producers have them.
#[derive(Clone, Debug)]
pub struct ScheduleRules {
    /// The time zones of the node.
    pub zones: recurrence::Zones,
    /// The number of the partition.
    pub partition: usize,
    /// The number of the topic's partitions.
    pub partition_count: usize,
    /// The records that must be in the partition which Java's partitioner chooses.
    pub checked: CheckedKeys,
    /// A record of a pull job was not sent to its inbox before this time; `None` if the partition waits for no inbox.
    pub pulled_since_ms: Option<i64>,
    /// The settings that stand in for missing headers.
    pub defaults: RecordDefaults,
}

/// The records whose partition is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckedKeys {
    /// No record.
    None,
    /// Recurring schedules (`chronos.schedule.partition.check`).
    OfSchedules,
    /// All records with a schedule key (`chronos.schedule.partitioner`).
    All,
}

/// Why Java's partitioner would not always send a record to this partition.
pub(crate) enum Misplaced {
    NoKey,
    Elsewhere { sent: usize, expected: usize },
}

impl ScheduleRules {
    /// Returns the rules of a topic with one partition.
    pub fn of_only_partition(zones: recurrence::Zones) -> Self {
        Self {
            zones,
            partition: 0,
            partition_count: 1,
            checked: CheckedKeys::None,
            pulled_since_ms: None,
            defaults: RecordDefaults::default(),
        }
    }

    /// Returns why a record with this key does not belong to the partition.
    pub(crate) fn misplaced(&self, record_key: Option<&[u8]>) -> Option<Misplaced> {
        if self.partition_count < 2 {
            return None;
        }
        let Some(key) = record_key else {
            return Some(Misplaced::NoKey);
        };
        let (sent, expected) = (
            self.partition,
            Partitioner::Java.partition(key, self.partition_count),
        );
        (sent != expected).then_some(Misplaced::Elsewhere { sent, expected })
    }
}

/// The due times at which records are held although these times have passed.
#[derive(Clone, Debug, Default)]
pub struct HeldOverdue {
    /// All times from this one on. The cancels of such records may still be on their way: after a restore, or in the inbox of a pull job.
    pub from: Option<DueTime>,
    /// These times, sorted. They have records that are not fired yet, which a later record must not overtake.
    pub unfired: Vec<DueTime>,
}

impl HeldOverdue {
    pub(crate) fn has(&self, due: DueTime) -> bool {
        self.from.is_some_and(|from| due >= from) || self.unfired.binary_search(&due).is_ok()
    }
}

//! Chooses the partitions of imported timers. A producer's cancel finds a timer only in the partition that its own partitioner chooses.

use admin_client::record_headers::{MESSAGE_ID, SCHEDULE_KEY};
use anyhow::ensure;
use common::partitioner::Partitioner;
use output::timer_line::last_header;
use proto::admin::v1 as pb;

use crate::commands::{produce::PARTITIONER, schedule::file::Timer};

const PARTITION_CHECK: &str = "chronos.schedule.partition.check";

/// The way in which a timer is placed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// The file names the partition, or this partition knows the timer.
    Named(i32),
    /// The topic requires Java's partitioner for this timer.
    Java,
    /// The partitioner of the whole file decides.
    ByKey,
}

impl Choice {
    pub(super) fn named_partition(self) -> Option<i32> {
        match self {
            Self::Named(partition) => Some(partition),
            Self::Java | Self::ByKey => None,
        }
    }
}

pub(super) struct Placement {
    partition_count: i32,
    /// Whether the topic requires Java's partitioner for all schedule keys.
    checks_keys: bool,
    /// Whether it requires that for recurring schedules.
    checks_schedules: bool,
    /// The partitioner of the option.
    chosen: Option<Partitioner>,
    /// The partitioners that would have put each exported record where it was.
    possible: Vec<Partitioner>,
    /// Whether a partitioner places a schedule key.
    places_keys: bool,
}

impl Placement {
    pub(super) fn new(topic: &pb::Topic, chosen: Option<Partitioner>) -> anyhow::Result<Self> {
        let has = |name: &str, value: &str| {
            let mut settings = topic.settings.iter();
            settings.any(|own| own.name == name && own.value().trim().eq_ignore_ascii_case(value))
        };
        let has_several = topic.partition_count > 1;
        let checks_keys = has_several && has(PARTITIONER, Partitioner::Java.name());
        ensure!(
            !checks_keys || chosen.is_none_or(|chosen| chosen == Partitioner::Java),
            "the topic has {PARTITIONER}=java; leave out --partitioner"
        );
        Ok(Self {
            partition_count: topic.partition_count,
            checks_keys,
            checks_schedules: has_several && !has(PARTITION_CHECK, "false"),
            chosen,
            possible: Partitioner::ALL.to_vec(),
            places_keys: false,
        })
    }

    /// Decides how a timer is placed, and notes where it was.
    pub(super) fn choose(&mut self, timer: &Timer) -> Result<Choice, String> {
        let (origin, key) = (&timer.origin, timer.record.key.as_deref());
        let is_exported = origin.schedule_id.is_some();
        let has_schedule_key = timer.header(SCHEDULE_KEY).is_some();
        if self.checks_keys && has_schedule_key || self.checks_schedules && timer.repeats() {
            let key = key.ok_or("the topic needs a record key to place this timer; set key")?;
            let partition = place(Partitioner::Java, key, self.partition_count);
            if !is_exported && origin.partition.is_some_and(|named| named != partition) {
                return Err(format!(
                    "the topic takes this key only in partition {partition}; leave out the field partition"
                ));
            }
            return Ok(Choice::Java);
        }
        let stays = self.chosen.is_none() && origin.partition_count == Some(self.partition_count);
        match origin.partition.filter(|_| stays || !is_exported) {
            Some(partition) if partition < self.partition_count => Ok(Choice::Named(partition)),
            Some(_) => Err(format!(
                "the topic has only the partitions 0 to {}",
                self.partition_count - 1
            )),
            None => {
                self.places_keys |= has_schedule_key;
                if let (Some(key), Some(partition), Some(count)) =
                    (key, origin.partition, origin.partition_count)
                {
                    (self.possible).retain(|other| place(*other, key, count) == partition);
                }
                Ok(Choice::ByKey)
            }
        }
    }

    /// Returns the partition of a record, after all timers were chosen.
    pub(super) fn partition(&self, choice: Choice, record: &pb::ImportedRecord) -> i32 {
        let header = |name| last_header(&record.headers, name);
        let key = record.key.as_deref().or(header(SCHEDULE_KEY));
        let key = key.or(header(MESSAGE_ID)).unwrap_or_default();
        match choice {
            Choice::Named(partition) => partition,
            Choice::Java => place(Partitioner::Java, key, self.partition_count),
            Choice::ByKey => place(self.partitioner(), key, self.partition_count),
        }
    }

    fn partitioner(&self) -> Partitioner {
        let of_export = self.possible.first().copied();
        self.chosen.or(of_export).unwrap_or(Partitioner::Java)
    }

    /// Returns a text if the user has not said which partitioner the producers have, and it matters.
    pub(super) fn warning(&self) -> Option<String> {
        let name = self.partitioner().name();
        (self.chosen.is_none() && self.places_keys && self.partition_count > 1).then(|| {
            format!("the keys are placed as by --partitioner {name}; a producer with another partitioner cannot cancel or replace these timers")
        })
    }
}

fn place(partitioner: Partitioner, key: &[u8], count: i32) -> i32 {
    let partition = partitioner.partition(key, count.unsigned_abs() as usize);
    i32::try_from(partition).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::schedule::file::{Origin, set_header};

    /// Returns the partitions of 50 keys that librdkafka has put into four partitions, in a topic with `count`.
    fn imported(count: i32, chosen: Option<Partitioner>, repeats: bool) -> Vec<i32> {
        let topic = pb::Topic {
            partition_count: count,
            ..Default::default()
        };
        let mut placement = Placement::new(&topic, chosen).unwrap();
        let timers = (0..50).map(|number: i64| {
            let key = number.to_string();
            let mut timer = Timer {
                origin: Origin {
                    topic_id: None,
                    partition_count: Some(4),
                    partition: Some(place(Partitioner::Librdkafka, key.as_bytes(), 4)),
                    schedule_id: Some(number),
                },
                has_key_field: true,
                record: pb::ImportedRecord::default(),
            };
            timer.record.key = Some(key.into());
            if repeats {
                set_header(&mut timer.record.headers, "chronos-repeat", "@daily");
            }
            (placement.choose(&timer).unwrap(), timer.record)
        });
        let timers: Vec<_> = timers.collect();
        let partition = |(choice, record): &(_, _)| placement.partition(*choice, record);
        timers.iter().map(partition).collect()
    }

    #[test]
    fn an_export_is_placed_by_the_partitioner_of_its_producers() {
        let by = |partitioner, count| -> Vec<_> {
            let keys = (0..50).map(|number: i64| number.to_string());
            keys.map(|key| place(partitioner, key.as_bytes(), count))
                .collect()
        };
        for count in [4, 7] {
            let (java, sarama) = (Partitioner::Java, Partitioner::Sarama);
            assert_eq!(
                imported(count, None, false),
                by(Partitioner::Librdkafka, count)
            );
            assert_eq!(imported(count, Some(sarama), false), by(sarama, count));
            assert_eq!(imported(count, None, true), by(java, count));
        }
    }
}

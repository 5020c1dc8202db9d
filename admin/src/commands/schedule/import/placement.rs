//! Chooses the partitions of imported timers. A producer's cancel finds a timer only in the partition that its own partitioner chooses.

use admin_client::record_headers::{MESSAGE_ID, SCHEDULE_KEY};
use anyhow::ensure;
use common::partitioner::{
    LEARNED_SETTING, PARTITION_CHECK, PARTITIONER_SETTING, Partitioner, PartitionerSetting,
    Partitioners,
};
use output::timer_line::last_header;
use proto::admin::v1 as pb;

use crate::commands::schedule::file::Timer;

/// The way in which a timer is placed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// The file names the partition, or this partition knows the timer.
    Named(i32),
    /// The topic takes any partitioner, but requires Java's for this schedule.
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
    /// Whether the topic requires one partitioner for all schedule keys.
    checks_keys: bool,
    /// Whether it requires Java's for recurring schedules.
    schedules_need_java: bool,
    /// The partitioner of the option.
    chosen: Option<Partitioner>,
    /// The partitioners of the topic that agree with the option, and with the partitions that the file names.
    allowed: Partitioners,
    /// The partitioners that would have put each exported record where it was.
    of_export: Partitioners,
    /// Whether a partitioner places a schedule key.
    places_keys: bool,
}

impl Placement {
    pub(super) fn new(topic: &pb::Topic, chosen: Option<Partitioner>) -> anyhow::Result<Self> {
        let value = |name: &str| topic.setting(name).unwrap_or_default();
        let setting = PartitionerSetting::of(value(PARTITIONER_SETTING));
        let of_topic = setting.partitioners(Partitioners::listed(value(LEARNED_SETTING)));
        let has_several = topic.partition_count > 1;
        let takes_any = setting == PartitionerSetting::Any;
        let checks_keys = has_several && !takes_any;
        ensure!(
            !checks_keys || chosen.is_none_or(|chosen| of_topic.contains(chosen)),
            "the topic has the partitioner {of_topic}; leave out --partitioner, or reset {LEARNED_SETTING} while the topic holds no schedule key"
        );
        Ok(Self {
            partition_count: topic.partition_count,
            checks_keys,
            schedules_need_java: has_several
                && takes_any
                && !value(PARTITION_CHECK).eq_ignore_ascii_case("false"),
            chosen,
            allowed: chosen.map_or(
                if takes_any {
                    Partitioners::ALL
                } else {
                    of_topic
                },
                Partitioners::from,
            ),
            of_export: Partitioners::ALL,
            places_keys: false,
        })
    }

    /// Decides how a timer is placed, and notes where it was.
    pub(super) fn choose(&mut self, timer: &Timer) -> Result<Choice, String> {
        let origin = &timer.origin;
        let schedule_key = timer.header(SCHEDULE_KEY);
        let key = hashed_key(&timer.record);
        let is_exported = origin.schedule_id.is_some();
        let named = origin.partition.filter(|_| !is_exported);
        if self.schedules_need_java && timer.repeats() {
            let key = timer
                .record
                .key
                .as_deref()
                .ok_or("the topic needs a record key to place this timer; set key")?;
            self.check_named(key, named, Partitioner::Java.into())?;
            return Ok(Choice::Java);
        }
        let checked_key = key.filter(|_| self.checks_keys && schedule_key.is_some());
        if let Some(key) = checked_key {
            self.allowed = self.check_named(key, named, self.allowed)?;
        }
        let stays = self.chosen.is_none() && origin.partition_count == Some(self.partition_count);
        match origin
            .partition
            .filter(|_| checked_key.is_none() && (stays || !is_exported))
        {
            Some(partition) if partition < self.partition_count => Ok(Choice::Named(partition)),
            Some(_) => Err(format!(
                "the topic has only the partitions 0 to {}",
                self.partition_count - 1
            )),
            None => {
                self.places_keys |= schedule_key.is_some();
                if let (Some(key), Some(partition), Some(count)) =
                    (key, origin.partition, origin.partition_count)
                {
                    self.of_export = self.of_export & agreeing(key, partition, count);
                }
                Ok(Choice::ByKey)
            }
        }
    }

    /// Returns those `partitioners` that send a key to the partition that its line has `named`. Fails if none does.
    fn check_named(
        &self,
        key: &[u8],
        named: Option<i32>,
        partitioners: Partitioners,
    ) -> Result<Partitioners, String> {
        let fitting = named.map_or(Partitioners::ALL, |named| {
            agreeing(key, named, self.partition_count)
        });
        (partitioners & fitting).non_empty().ok_or_else(|| {
            let partition = place(partitioners.first(), key, self.partition_count);
            format!("the topic takes this key only in partition {partition}; leave out the field partition")
        })
    }

    /// Returns the partition of a record, after all timers were chosen.
    pub(super) fn partition(&self, choice: Choice, record: &pb::ImportedRecord) -> i32 {
        let key = hashed_key(record).or(last_header(&record.headers, MESSAGE_ID));
        let key = key.unwrap_or_default();
        match choice {
            Choice::Named(partition) => partition,
            Choice::Java => place(Partitioner::Java, key, self.partition_count),
            Choice::ByKey => place(self.partitioner(), key, self.partition_count),
        }
    }

    /// Returns the partitioners among which the import may choose.
    fn candidates(&self) -> Partitioners {
        (self.allowed & self.of_export)
            .non_empty()
            .unwrap_or(self.allowed)
    }

    fn partitioner(&self) -> Partitioner {
        self.candidates().first()
    }

    /// Returns the name of the partitioner that the topic must have; empty if none places a schedule key.
    pub(super) fn required(&self) -> &'static str {
        if self.places_keys {
            self.partitioner().name()
        } else {
            ""
        }
    }

    /// Returns a text if the partitioner of the producers is not known, and it matters.
    pub(super) fn warning(&self) -> Option<String> {
        let name = self.partitioner().name();
        (self.candidates().iter().count() > 1 && self.places_keys && self.partition_count > 1).then(|| {
            format!("the keys are placed as by --partitioner {name}; a producer with another partitioner cannot cancel or replace these timers")
        })
    }
}

/// Returns the key by which a record is placed.
fn hashed_key(record: &pb::ImportedRecord) -> Option<&[u8]> {
    (record.key.as_deref()).or(last_header(&record.headers, SCHEDULE_KEY))
}

fn agreeing(key: &[u8], partition: i32, count: i32) -> Partitioners {
    Partitioners::agreeing(
        key,
        partition.unsigned_abs() as usize,
        count.unsigned_abs() as usize,
    )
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
                has_ended: false,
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

//! Chooses the record key and the partition of an upsert, so that a schedule key does not get a second schedule in another partition.

use common::partitioner::{Partitioner, PartitionerSetting};
use data_plane::key_placements::refuses;
use metadata::{Image, Topic};
use proto::admin::v1 as pb;
use settings::topic_config::PARTITION_CHECK;
use tonic::Status;

use crate::errors::invalid;

/// Returns the request that finds the records for [`place`].
pub(crate) fn search(upsert: &pb::UpsertScheduleRequest) -> pb::GetScheduleRequest {
    pb::GetScheduleRequest {
        topic: upsert.topic.clone(),
        schedule_key: upsert.schedule_key.clone(),
        partitions: upsert.partition.into_iter().collect(),
        limit: 1,
        include_ended: true,
    }
}

/// How a topic places schedules.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    /// The number of partitions.
    count: usize,
    partitioner: Partitioner,
    /// Whether a schedule is refused outside the partition of its record key.
    is_checked: bool,
}

impl Rules {
    pub(crate) const OF_ONE_PARTITION: Self = Self {
        count: 1,
        partitioner: Partitioner::Java,
        is_checked: true,
    };

    pub(crate) fn of(image: &Image, topic: &Topic) -> Self {
        let check = topic.configs.get(PARTITION_CHECK);
        let needs_java = topic.partitioner_setting() == PartitionerSetting::Any
            && check.is_none_or(|value| value.trim().eq_ignore_ascii_case("true"));
        Self {
            count: topic.partitions.len(),
            partitioner: topic.own_partitioner(),
            is_checked: needs_java || refuses(image, topic),
        }
    }
}

/// Sets the record key and the partition of an upsert, and returns the partition. `stored` has the records of its schedule key.
pub(crate) fn place(
    upsert: &mut pb::UpsertScheduleRequest,
    stored: &[pb::Schedule],
    Rules {
        count,
        partitioner,
        is_checked,
    }: Rules,
) -> Result<i32, Status> {
    let key_of = |held: &pb::Schedule| held.message.as_ref()?.key.clone();
    let fits = |held: &&pb::Schedule| {
        let keys = upsert.key.as_ref().zip(key_of(held));
        count == 1 || keys.is_none_or(|(given, stored)| *given == stored)
    };
    let fitting = stored.iter().filter(fits);
    let replaced = fitting.min_by_key(|held| (held.ended, held.recurrence.is_none()));
    if replaced.is_none_or(|held| held.ended)
        && stored.iter().any(|held| !held.ended && !fits(&held))
    {
        // The message does not show the stored key: the caller may lack the permission to read it.
        let why = "differs from the record key that the schedule has, so the schedule could exist twice; leave out the key, or cancel the schedule first";
        return Err(invalid("key", why));
    }
    let key = upsert.key.take().or_else(|| replaced.and_then(key_of));
    let key = key.unwrap_or_else(|| upsert.schedule_key.clone());
    // A one-time record can lie in a partition in which a schedule is refused. So can an ended schedule, if the topic has grown.
    let schedule = replaced.filter(|held| held.recurrence.is_some() && !(held.ended && is_checked));
    let of_schedule = schedule.and_then(|held| Some(held.message.as_ref()?.partition));
    let of_key = i32::try_from(partitioner.partition(&key, count)).unwrap_or(0);
    let partition = upsert.partition.or(of_schedule).unwrap_or(of_key);
    (upsert.key, upsert.partition) = (Some(key), Some(partition));
    Ok(partition)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(key: &'static str, partition: i32, ended: bool) -> pb::Schedule {
        pb::Schedule {
            message: Some(pb::ScheduledMessage {
                key: Some(key.into()),
                partition,
                ..Default::default()
            }),
            recurrence: Some(pb::Recurrence::default()),
            ended,
            ..Default::default()
        }
    }

    fn placed(key: Option<&'static str>, stored: &[pb::Schedule], count: usize) -> String {
        let mut upsert = pb::UpsertScheduleRequest {
            schedule_key: "abc".into(),
            key: key.map(Into::into),
            ..Default::default()
        };
        match place(
            &mut upsert,
            stored,
            Rules {
                count,
                ..Rules::OF_ONE_PARTITION
            },
        ) {
            Ok(partition) => format!("{} {partition}", String::from_utf8_lossy(upsert.key())),
            Err(status) => status.message().to_owned(),
        }
    }

    #[test]
    fn an_upsert_goes_where_its_schedule_is() {
        // Java's partitioner gives "abc" the partition 7 of 10.
        assert_eq!(placed(None, &[], 10), "abc 7");
        let active = [stored("ann", 2, false)];
        assert_eq!(placed(None, &active, 10), "ann 2");
        assert_eq!(placed(Some("ann"), &active, 10), "ann 2");
        let refused = placed(Some("bob"), &active, 10);
        assert!(
            refused.contains("could exist twice") && !refused.contains("ann"),
            "{refused}"
        );
        assert_eq!(placed(Some("bob"), &[stored("ann", 0, false)], 1), "bob 0");

        let ended = [stored("ann", 2, true)];
        assert_eq!(placed(None, &ended, 10), placed(Some("ann"), &[], 10));
        assert_eq!(placed(Some("abc"), &ended, 10), "abc 7");
        let mut unchecked = pb::UpsertScheduleRequest::default();
        assert_eq!(
            place(
                &mut unchecked,
                &[stored("abc", 2, true)],
                Rules {
                    count: 10,
                    is_checked: false,
                    ..Rules::OF_ONE_PARTITION
                }
            )
            .unwrap(),
            2
        );
        let both = [stored("ann", 2, true), stored("bob", 3, false)];
        assert_eq!(placed(None, &both, 10), "bob 3");
        assert!(placed(Some("ann"), &both, 10).contains("could exist twice"));
    }
}

//! Keys and values of share groups in `__consumer_offsets`, as Apache Kafka 4.3 writes them. Keys are inflexible, values flexible, of version 0.
//!
//! ```text
//! key    10 group, member    value  rack | client id, host | names of topics
//!        11 group                   epoch i32 | hash of the topics' metadata i64, here 0
//!        14 group, member           epoch, previous epoch i32 | state i8, here 0 | topics (uuid, partitions)
//! ```

use kafka_compat::fields::FieldReader;

use super::{Change, Current, Subscription};
use crate::{
    KeyValue,
    group::consumer::{key, value},
};

const SUBSCRIPTION: i16 = 10;
const EPOCH: i16 = 11;
const CURRENT: i16 = 14;

/// Returns the record of a group's epoch.
pub(super) fn epoch(group: &str, epoch: Option<i32>) -> KeyValue {
    KeyValue {
        key: key(EPOCH, group, None),
        value: epoch.map(|epoch| value().i32(epoch).i64(0).tags([]).finish()),
    }
}

/// Returns the record of a member's subscription.
pub(super) fn subscription(group: &str, member: &str, new: Option<&Subscription>) -> KeyValue {
    let value = new.map(|new| {
        let out = value().nullable_string(new.rack.as_deref());
        let out = out.string(&new.client_id).string(&new.client_host);
        let out = out.array(new.topics.iter(), |out, name| out.string(name));
        out.tags([]).finish()
    });
    KeyValue {
        key: key(SUBSCRIPTION, group, Some(member)),
        value,
    }
}

/// Returns the record of a member's assignment.
pub(super) fn current(group: &str, member: &str, new: Option<&Current>) -> KeyValue {
    let value = new.map(|new| {
        let out = value().i32(new.epoch).i32(new.previous_epoch).i8(0);
        let out = out.array(new.assigned.iter(), |out, (topic, partitions)| {
            out.uuid(*topic)
                .array(partitions.iter(), |out, index| out.i32(*index))
                .tags([])
        });
        out.tags([]).finish()
    });
    KeyValue {
        key: key(CURRENT, group, Some(member)),
        value,
    }
}

/// Returns the group and the content of a record; `None` if it is not one of a share group.
pub(in crate::group) fn read(record: &KeyValue) -> Option<(String, Change)> {
    let mut key = FieldReader::new(record.key.clone());
    let (kind, group) = (key.i16()?, key.string()?);
    let mut value = record.value.clone().map(FieldReader::flexible);
    if let Some(from) = &mut value {
        from.i16()?;
    }
    let change = match (kind, &mut value) {
        (EPOCH, None) => Change::Epoch(None),
        (EPOCH, Some(from)) => Change::Epoch(Some(from.i32()?)),
        (SUBSCRIPTION, None) => Change::Subscription(key.string()?, None),
        (SUBSCRIPTION, Some(from)) => {
            Change::Subscription(key.string()?, Some(read_subscription(from)?))
        }
        (CURRENT, None) => Change::Current(key.string()?, None),
        (CURRENT, Some(from)) => Change::Current(key.string()?, Some(read_current(from)?)),
        _ => return None,
    };
    Some((group, change))
}

fn read_subscription(from: &mut FieldReader) -> Option<Subscription> {
    Some(Subscription {
        rack: from.nullable_string()?,
        client_id: from.string()?,
        client_host: from.string()?,
        topics: from.array(FieldReader::string)?.into_iter().collect(),
    })
}

fn read_current(from: &mut FieldReader) -> Option<Current> {
    let (epoch, previous_epoch, _state) = (from.i32()?, from.i32()?, from.i8()?);
    let topics = from.array(|from| {
        let topic = (
            from.uuid()?,
            from.array(FieldReader::i32)?.into_iter().collect(),
        );
        from.end()?;
        Some(topic)
    })?;
    Some(Current {
        epoch,
        previous_epoch,
        assigned: topics.into_iter().collect(),
    })
}

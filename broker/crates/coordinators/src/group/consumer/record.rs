//! Keys and values of consumer groups in `__consumer_offsets`, as Apache Kafka 4.3 writes them: `ConsumerGroup*Key` and `*Value` in
//! `group-coordinator/src/main/resources/common/message`. Keys are inflexible, values flexible, of version 0.
//!
//! ```text
//! key    3 group                    value  epoch i32 | tag 0: hash of the topics' metadata i64
//!        4 group                           written up to 4.0; removed here
//!        5 group, member                   instance, rack | client id, host | names | regex | rebalance timeout i32 | assignor
//!                                          | tag 0: session timeout i32, protocols (name, metadata)
//!        6 group                           assignment epoch i32 | tag 0: when it was made i64
//!        7 group, member                   topics (uuid, partitions)
//!        8 group, member                   epoch, previous epoch i32 | state i8 | assigned, pending revocation:
//!                                          topics (uuid, partitions, tag 0: epochs)
//!        16 group, regex                   topics | version, time i64
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_compat::fields::{FieldReader, FieldWriter};

use super::member::{ClassicPart, Member, MemberState, Owned, Target};
use crate::KeyValue;

const GROUP: i16 = 3;
const PARTITIONS: i16 = 4;
const MEMBER: i16 = 5;
const TARGET: i16 = 6;
const TARGET_OF_MEMBER: i16 = 7;
const CURRENT: i16 = 8;
const REGEX: i16 = 16;

/// A record of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::group) struct DecodedRecord {
    pub(in crate::group) group: String,
    pub(in crate::group) content: RecordContent,
}

/// The content of a record. Without a value, the record removes something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::group) enum RecordContent {
    /// The epoch of the group, and the hash of its topics.
    Group(Option<(i32, i64)>),
    /// A record of Kafka up to 4.0 with the topics' metadata. The flag says whether it has a value.
    Partitions(bool),
    /// Returns the record of a member and its subscription.
    Member(String, Option<Box<Member>>),
    /// The epoch of the assignment, and when it was computed.
    Target(Option<(i32, i64)>),
    /// The partitions that are assigned to a member.
    TargetOf(String, Option<Target>),
    /// The partitions that a member owns.
    Current(String, Option<Current>),
    /// The topics that match a regular expression.
    Regex(String, Option<Resolved>),
}

impl RecordContent {
    /// Returns whether the record removes something.
    pub(super) fn is_removal(&self) -> bool {
        matches!(
            self,
            Self::Group(None)
                | Self::Partitions(false)
                | Self::Member(_, None)
                | Self::Target(None)
                | Self::TargetOf(_, None)
                | Self::Current(_, None)
                | Self::Regex(_, None)
        )
    }
}

/// The partitions that a member owns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::group) struct Current {
    pub(super) epoch: i32,
    pub(super) previous_epoch: i32,
    pub(super) state: MemberState,
    pub(super) assigned: Owned,
    pub(super) revoking: Owned,
}

/// The topics that matched a regular expression at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct Resolved {
    pub(super) topics: BTreeSet<String>,
    /// The version of the metadata.
    pub(super) version: i64,
    pub(super) at_ms: i64,
}

/// Returns the key of a group, or of one of its parts.
pub(in crate::group) fn key(kind: i16, group: &str, of: Option<&str>) -> Bytes {
    let key = FieldWriter::new().i16(kind).string(group);
    match of {
        Some(of) => key.string(of).finish(),
        None => key.finish(),
    }
}

/// Begins a value.
pub(in crate::group) fn value() -> FieldWriter {
    FieldWriter::flexible().i16(0)
}

/// Returns a tagged 64-bit number; 0 is left out.
fn tagged(number: i64) -> Option<(u32, Bytes)> {
    (number != 0).then(|| (0, FieldWriter::flexible().i64(number).finish()))
}

/// Returns the record of a group's epoch.
pub(in crate::group) fn group(group: &str, said: Option<(i32, i64)>) -> KeyValue {
    KeyValue {
        key: key(GROUP, group, None),
        value: said.map(|(epoch, hash)| value().i32(epoch).tags(tagged(hash)).finish()),
    }
}

/// Returns the record that removes the topics' metadata of an older release.
pub(in crate::group) fn no_partitions(group: &str) -> KeyValue {
    KeyValue {
        key: key(PARTITIONS, group, None),
        value: None,
    }
}

/// Returns the record of an assignment's epoch.
pub(in crate::group) fn target(group: &str, said: Option<(i32, i64)>) -> KeyValue {
    KeyValue {
        key: key(TARGET, group, None),
        value: said.map(|(epoch, at)| value().i32(epoch).tags(tagged(at)).finish()),
    }
}

/// Returns the record of a member and its subscription.
pub(in crate::group) fn member(group: &str, member: &Member) -> KeyValue {
    let out = value()
        .nullable_string(member.instance.as_deref())
        .nullable_string(member.rack.as_deref())
        .string(&member.client_id)
        .string(&member.client_host)
        .array(member.names.iter(), |out, name| out.string(name))
        .nullable_string(Some(&member.regex))
        .i32(member.rebalance_timeout_ms)
        .nullable_string(member.assignor.as_deref());
    let classic = member.classic.as_ref().map(|classic| {
        // The byte 1 says that the nullable structure follows.
        let out = FieldWriter::flexible()
            .i8(1)
            .i32(classic.session_timeout_ms);
        let out = out.array(classic.protocols.iter(), |out, (name, metadata)| {
            out.string(name).bytes(metadata).tags(None)
        });
        (0, out.tags(None).finish())
    });
    KeyValue {
        key: key(MEMBER, group, Some(&member.id)),
        value: Some(out.tags(classic).finish()),
    }
}

/// Returns the record that removes a member.
pub(in crate::group) fn no_member(group: &str, member: &str) -> KeyValue {
    KeyValue {
        key: key(MEMBER, group, Some(member)),
        value: None,
    }
}

/// The partitions that are assigned to a member.
pub(in crate::group) fn target_of(group: &str, member: &str, said: Option<&Target>) -> KeyValue {
    KeyValue {
        key: key(TARGET_OF_MEMBER, group, Some(member)),
        value: said.map(|target| {
            let out = value().array(target.iter(), |out, (topic, partitions)| {
                let out = out.uuid(*topic);
                let out = out.array(partitions.iter(), |out, p| out.i32(*p));
                out.tags(None)
            });
            out.tags(None).finish()
        }),
    }
}

/// The partitions that a member owns.
pub(in crate::group) fn current(group: &str, member: &Member) -> KeyValue {
    let out = value()
        .i32(member.epoch)
        .i32(member.previous_epoch)
        .i8(member.state.code());
    let out = owned(owned(out, &member.assigned), &member.revoking);
    KeyValue {
        key: key(CURRENT, group, Some(&member.id)),
        value: Some(out.tags(None).finish()),
    }
}

/// Returns the record that removes the partitions that a member owns.
pub(in crate::group) fn no_current(group: &str, member: &str) -> KeyValue {
    KeyValue {
        key: key(CURRENT, group, Some(member)),
        value: None,
    }
}

fn owned(out: FieldWriter, owned: &Owned) -> FieldWriter {
    out.array(owned.iter(), |out, (topic, partitions)| {
        let epochs =
            FieldWriter::flexible().array(partitions.values(), |out, epoch| out.i32(*epoch));
        out.uuid(*topic)
            .array(partitions.keys(), |out, p| out.i32(*p))
            .tags(Some((0, epochs.finish())))
    })
}

/// The topics that match a regular expression.
pub(in crate::group) fn regex(group: &str, regex: &str, said: Option<&Resolved>) -> KeyValue {
    KeyValue {
        key: key(REGEX, group, Some(regex)),
        value: said.map(|resolved| {
            let out = value().array(resolved.topics.iter(), |out, topic| out.string(topic));
            let out = out.i64(resolved.version).i64(resolved.at_ms);
            out.tags(None).finish()
        }),
    }
}

/// Reads a record; `None` if it does not belong to a consumer group, or is unknown.
pub(in crate::group) fn read(record: &KeyValue) -> Option<DecodedRecord> {
    let mut key = FieldReader::new(record.key.clone());
    let kind = key.i16()?;
    let group = match kind {
        GROUP..=CURRENT | REGEX => key.string()?,
        _ => return None,
    };
    let value = match &record.value {
        Some(value) => {
            let mut value = FieldReader::flexible(value.clone());
            value.i16().filter(|version| *version == 0)?;
            Some(value)
        }
        None => None,
    };
    let content = match kind {
        GROUP => RecordContent::Group(optional(value, number_and_tag)?),
        PARTITIONS => RecordContent::Partitions(value.is_some()),
        MEMBER => {
            let id = key.string()?;
            let member = optional(value, |value| read_member(&id, value).map(Box::new))?;
            RecordContent::Member(id, member)
        }
        TARGET => RecordContent::Target(optional(value, number_and_tag)?),
        TARGET_OF_MEMBER => RecordContent::TargetOf(key.string()?, optional(value, read_target)?),
        CURRENT => RecordContent::Current(key.string()?, optional(value, read_current)?),
        REGEX => RecordContent::Regex(key.string()?, optional(value, read_regex)?),
        _ => return None,
    };
    Some(DecodedRecord { group, content })
}

#[expect(clippy::option_option, reason = "not understood, removed, or there")]
fn optional<T>(
    value: Option<FieldReader>,
    read: impl FnOnce(&mut FieldReader) -> Option<T>,
) -> Option<Option<T>> {
    match value {
        Some(mut value) => read(&mut value).map(Some),
        None => Some(None),
    }
}

fn number_and_tag(value: &mut FieldReader) -> Option<(i32, i64)> {
    let number = value.i32()?;
    let tagged = match value.tag(0)? {
        Some(tagged) => FieldReader::flexible(tagged).i64()?,
        None => 0,
    };
    Some((number, tagged))
}

fn read_member(id: &str, value: &mut FieldReader) -> Option<Member> {
    let mut member = Member {
        instance: value.nullable_string()?,
        rack: value.nullable_string()?,
        client_id: value.string()?,
        client_host: value.string()?,
        names: value.array(FieldReader::string)?.into_iter().collect(),
        regex: value.nullable_string()?.unwrap_or_default(),
        rebalance_timeout_ms: value.i32()?,
        assignor: value.nullable_string()?,
        ..Member::new(id)
    };
    if let Some(classic) = value.tag(0)? {
        let mut classic = FieldReader::flexible(classic);
        if classic.i8()? >= 0 {
            member.classic = Some(ClassicPart {
                session_timeout_ms: classic.i32()?,
                protocols: classic.array(|protocol| {
                    let read = (protocol.string()?, protocol.bytes()?);
                    protocol.end()?;
                    Some(read)
                })?,
            });
        }
    }
    Some(member)
}

fn read_target(value: &mut FieldReader) -> Option<Target> {
    let topics = value.array(|topic| {
        let read = (topic.uuid()?, topic.array(FieldReader::i32)?);
        topic.end()?;
        Some(read)
    })?;
    value.end()?;
    let topics = topics.into_iter();
    Some(
        topics
            .map(|(topic, partitions)| (topic, partitions.into_iter().collect()))
            .collect(),
    )
}

fn read_current(value: &mut FieldReader) -> Option<Current> {
    let epoch = value.i32()?;
    let current = Current {
        epoch,
        previous_epoch: value.i32()?,
        state: MemberState::from_code(value.i8()?),
        assigned: read_owned(value, epoch)?,
        revoking: read_owned(value, epoch)?,
    };
    value.end()?;
    Some(current)
}

/// Reads the partitions that a member owns. Records of older releases have no epochs: there the member's epoch counts.
fn read_owned(value: &mut FieldReader, epoch: i32) -> Option<Owned> {
    let topics = value.array(|topic| {
        let (id, partitions) = (topic.uuid()?, topic.array(FieldReader::i32)?);
        let epochs = match topic.tag(0)? {
            Some(epochs) => FieldReader::flexible(epochs).array(FieldReader::i32)?,
            None => Vec::new(),
        };
        let epochs = if epochs.len() == partitions.len() {
            epochs
        } else {
            vec![epoch.max(0); partitions.len()]
        };
        Some((id, partitions.into_iter().zip(epochs).collect()))
    })?;
    Some(topics.into_iter().collect())
}

fn read_regex(value: &mut FieldReader) -> Option<Resolved> {
    let resolved = Resolved {
        topics: value.array(FieldReader::string)?.into_iter().collect(),
        version: value.i64()?,
        at_ms: value.i64()?,
    };
    value.end()?;
    Some(resolved)
}

#[cfg(test)]
mod tests {
    use common::units::TopicId;

    use super::*;

    fn full() -> Member {
        Member {
            epoch: 7,
            previous_epoch: 6,
            state: MemberState::Unrevoked,
            instance: Some("i".into()),
            rack: Some("r".into()),
            client_id: "c".into(),
            client_host: "/127.0.0.1".into(),
            names: ["a".to_owned(), "b".to_owned()].into(),
            regex: "x.*".into(),
            rebalance_timeout_ms: 45_000,
            assignor: Some("range".into()),
            assigned: [(TopicId::from_u128(1), [(0, 3), (1, 7)].into())].into(),
            revoking: [(TopicId::from_u128(2), [(5, 2)].into())].into(),
            classic: Some(ClassicPart {
                session_timeout_ms: 9_000,
                protocols: vec![("range".into(), Bytes::from_static(b"sub"))],
            }),
            ..Member::new("m")
        }
    }

    #[test]
    fn what_is_written_is_read() {
        let whole = full();
        let target = Target::from([(TopicId::from_u128(9), [0, 2].into())]);
        let resolved = Resolved {
            topics: ["t".to_owned()].into(),
            version: 5,
            at_ms: 6,
        };
        let subscribed = Member {
            epoch: 0,
            previous_epoch: -1,
            state: MemberState::Stable,
            assigned: Owned::new(),
            revoking: Owned::new(),
            ..whole.clone()
        };
        let has = Current {
            epoch: whole.epoch,
            previous_epoch: whole.previous_epoch,
            state: whole.state,
            assigned: whole.assigned.clone(),
            revoking: whole.revoking.clone(),
        };
        let m = || "m".to_owned();
        let all = [
            (
                group("g", Some((3, -9))),
                RecordContent::Group(Some((3, -9))),
            ),
            (group("g", None), RecordContent::Group(None)),
            (no_partitions("g"), RecordContent::Partitions(false)),
            (
                member("g", &whole),
                RecordContent::Member(m(), Some(Box::new(subscribed))),
            ),
            (no_member("g", "m"), RecordContent::Member(m(), None)),
            (
                super::target("g", Some((4, 5))),
                RecordContent::Target(Some((4, 5))),
            ),
            (super::target("g", None), RecordContent::Target(None)),
            (
                target_of("g", "m", Some(&target)),
                RecordContent::TargetOf(m(), Some(target.clone())),
            ),
            (
                target_of("g", "m", None),
                RecordContent::TargetOf(m(), None),
            ),
            (current("g", &whole), RecordContent::Current(m(), Some(has))),
            (no_current("g", "m"), RecordContent::Current(m(), None)),
            (
                regex("g", "t.*", Some(&resolved)),
                RecordContent::Regex("t.*".into(), Some(resolved.clone())),
            ),
            (
                regex("g", "t.*", None),
                RecordContent::Regex("t.*".into(), None),
            ),
        ];
        for (record, content) in all {
            let group = "g".to_owned();
            assert_eq!(read(&record), Some(DecodedRecord { group, content }));
            // A record that is cut off is ignored.
            for len in 0..record.value.as_ref().map_or(0, Bytes::len) {
                let value = record.value.as_ref().map(|value| value.slice(..len));
                let key = record.key.clone();
                assert_eq!(read(&KeyValue { key, value }), None);
            }
        }
    }
}

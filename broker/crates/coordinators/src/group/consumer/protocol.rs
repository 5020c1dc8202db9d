//! Reads and writes the data that consumers and their leader exchange in the classic protocol: `ConsumerProtocolSubscription`,
//! `ConsumerProtocolAssignment`.
//!
//! ```text
//! subscription  version i16 | topics strings | user data | from 1: owned (topic string, partitions) | from 2: generation i32
//!               | from 3: rack nullable string
//! assignment    version i16 | topics (string, partitions) | user data
//! ```
//! The codec is not used, since it allocates as many elements as a count announces.

use bytes::{Buf, Bytes};
use common::units::TopicId;
use kafka_compat::fields::{FieldReader, FieldWriter};
use metadata::Image;

use super::member::Target;

/// The highest version of both. Later versions add fields at the end.
const VERSION_MAX: i16 = 3;

/// Partitions by the name of their topic.
pub(crate) type Places = Vec<(String, Vec<i32>)>;

/// The subscription of a consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Subscription {
    pub(super) topics: Vec<String>,
    pub(super) owned: Places,
    pub(super) rack: Option<String>,
}

/// Reads a subscription; `None` if it is malformed.
pub(super) fn read_subscription(bytes: Bytes) -> Option<Subscription> {
    let mut from = FieldReader::new(bytes);
    let version = from.i16()?;
    let mut read = Subscription {
        topics: from.array(FieldReader::string)?,
        ..Subscription::default()
    };
    let _user_data = from.nullable_bytes()?;
    if version >= 1 {
        read.owned = places(&mut from)?;
    }
    if version >= 2 {
        from.i32()?;
    }
    if version >= 3 {
        read.rack = from.nullable_string()?.filter(|rack| !rack.is_empty());
    }
    Some(read)
}

/// Reads an assignment: the partitions, and the user data of the leader's assignor. Returns `None` if it is malformed.
pub fn read_assignment(bytes: Bytes) -> Option<(Places, Bytes)> {
    let mut from = FieldReader::new(bytes);
    let _version = from.i16()?;
    let topics = places(&mut from)?;
    Some((topics, from.nullable_bytes()?.unwrap_or_default()))
}

/// Returns an assignment in the version of the member's subscription.
pub(super) fn write_assignment(target: &Target, subscription: &Bytes, image: &Image) -> Bytes {
    let topics = target.iter().filter_map(|(id, partitions)| {
        let topic = image.topic_by_id(*id)?;
        Some((topic, partitions))
    });
    let topics: Vec<_> = topics.collect();
    let out = FieldWriter::new().i16(version_of(subscription));
    let out = out.array(topics.into_iter(), |out, (topic, partitions)| {
        out.string(&topic.name)
            .array(partitions.iter(), |out, partition| out.i32(*partition))
    });
    // No user data.
    out.null().finish()
}

/// Replaces topic names by ids. Topics that do not exist are left out.
pub(super) fn by_id(places: Places, image: &Image) -> Vec<(TopicId, Vec<i32>)> {
    let places = places.into_iter();
    places
        .filter_map(|(name, partitions)| Some((image.topics.get(&name)?.id, partitions)))
        .collect()
}

fn version_of(subscription: &Bytes) -> i16 {
    let version = subscription.clone().try_get_i16().unwrap_or(0);
    version.clamp(0, VERSION_MAX)
}

fn places(from: &mut FieldReader) -> Option<Places> {
    from.array(|from| Some((from.string()?, from.array(FieldReader::i32)?)))
}

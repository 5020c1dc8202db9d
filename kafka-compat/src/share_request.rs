//! Reads ShareFetch and ShareAcknowledge requests, whose version 2 the codec does not know. [`guard`](crate::guard) has checked them.

use bytes::Bytes;
use common::units::PartitionKey;
use kafka_protocol::messages::ApiKey;

use crate::fields::FieldReader;

/// The first version with renewals (KIP-1222) and a strict number of records (KIP-1206).
const RENEWALS: i16 = 2;

/// A ShareFetch or ShareAcknowledge request.
#[derive(Clone, Debug, Default)]
pub struct ShareRequest {
    /// The group id; empty if it is null.
    pub group: String,
    /// The member id; empty if it is null.
    pub member: String,
    /// The epoch of the session: 0 opens it, and -1 closes it.
    pub epoch: i32,
    /// How much is fetched; `None` for ShareAcknowledge.
    pub fetch: Option<FetchSizes>,
    /// Whether the acknowledgements may renew locks.
    pub renews: bool,
    /// The partitions, each with its acknowledgements.
    pub partitions: Vec<(PartitionKey, Vec<AckBatch>)>,
    /// The partitions that leave the session.
    pub forgotten: Vec<PartitionKey>,
}

impl ShareRequest {
    /// Returns whether the request opens a session.
    pub fn opens(&self) -> bool {
        self.epoch == 0
    }

    /// Returns whether the request closes its session.
    pub fn closes(&self) -> bool {
        self.epoch == -1
    }
}

/// The limits of a ShareFetch request.
#[derive(Clone, Copy, Debug)]
pub struct FetchSizes {
    /// How long the request waits for `min_bytes`.
    pub max_wait_ms: i32,
    /// The bytes that end the wait.
    pub min_bytes: i32,
    /// The most bytes of the response, unless its first batch is larger.
    pub max_bytes: i32,
    /// The most records to acquire.
    pub max_records: i32,
    /// The preferred length of a range of acquired records.
    pub batch_size: i32,
    /// 0 if the last batch may exceed `max_records`, 1 if not.
    pub acquire_mode: i8,
}

/// The acknowledgements of consecutive offsets.
#[derive(Clone, Debug)]
pub struct AckBatch {
    /// The first offset.
    pub first: i64,
    /// The last offset.
    pub last: i64,
    /// One type for all offsets, or one for each.
    pub types: Vec<i8>,
}

/// Reads a request; `None` if it is cut off.
pub(crate) fn decode(api: ApiKey, version: i16, body: Bytes) -> Option<ShareRequest> {
    let from = &mut FieldReader::flexible(body);
    let mut request = ShareRequest {
        group: from.nullable_string()?.unwrap_or_default(),
        member: from.nullable_string()?.unwrap_or_default(),
        epoch: from.i32()?,
        ..ShareRequest::default()
    };
    if api == ApiKey::ShareFetch {
        request.fetch = Some(FetchSizes {
            max_wait_ms: from.i32()?,
            min_bytes: from.i32()?,
            max_bytes: from.i32()?,
            max_records: from.i32()?,
            batch_size: from.i32()?,
            acquire_mode: if version >= RENEWALS { from.i8()? } else { 0 },
        });
    }
    request.renews = version >= RENEWALS && from.bool()?;
    request.partitions = partitions(from, |from, key| {
        let batches = from.array(ack_batch)?;
        from.end()?;
        Some((key, batches))
    })?;
    if api == ApiKey::ShareFetch {
        request.forgotten = partitions(from, |_, key| Some(key))?;
    }
    from.end()?;
    Some(request)
}

/// Reads topics with their partitions. `rest` reads what follows the number of a partition.
fn partitions<T>(
    from: &mut FieldReader,
    rest: impl Fn(&mut FieldReader, PartitionKey) -> Option<T>,
) -> Option<Vec<T>> {
    let topics = from.array(|from| {
        let topic = from.uuid()?;
        let partitions = from.array(|from| {
            let index = from.i32()?;
            rest(from, PartitionKey { topic, index })
        })?;
        from.end()?;
        Some(partitions)
    })?;
    Some(topics.into_iter().flatten().collect())
}

fn ack_batch(from: &mut FieldReader) -> Option<AckBatch> {
    let batch = AckBatch {
        first: from.i64()?,
        last: from.i64()?,
        types: from.array(FieldReader::i8)?,
    };
    from.end()?;
    Some(batch)
}

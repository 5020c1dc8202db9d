//! Reads and refuses the five requests by which Kafka's brokers store the state of share groups, keys 83 to 87 (KIP-932). The codec lacks
//! their newest versions.
//!
//! ```text
//! request   group id | topics: id | partitions: index i32 | the fields of the API
//! response  topics: id | partitions: index i32 | error code i16 | message | the fields of the API
//! ```

use bytes::Bytes;
use kafka_protocol::{error::ResponseError, messages::ApiKey};
use uuid::Uuid;

use crate::{
    fields::{FieldReader, FieldWriter},
    response::{Response, ResponseBody},
};

/// The partitions that a request names, by topic id.
#[derive(Debug)]
pub struct ShareStateRequest(Vec<(Uuid, Vec<i32>)>);

/// Returns whether an API is one of the five.
pub(crate) fn is_one(api: ApiKey) -> bool {
    matches!(api as i16, 83..=87)
}

/// Decodes a body; `None` if it is cut off.
pub(crate) fn decode(api: ApiKey, version: i16, body: Bytes) -> Option<ShareStateRequest> {
    let mut body = FieldReader::flexible(body);
    body.shared_string()?;
    let topics = body.array(|topic| {
        let id = topic.uuid()?;
        let partitions = topic.array(|partition| {
            let index = partition.i32()?;
            skip_state(api, version, partition).map(|()| index)
        })?;
        topic.end().map(|()| (id, partitions))
    })?;
    Some(ShareStateRequest(topics))
}

/// Skips the epochs, offsets and batches behind the index of a partition.
fn skip_state(api: ApiKey, version: i16, from: &mut FieldReader) -> Option<()> {
    match api {
        ApiKey::InitializeShareGroupState => {
            from.i32().and(from.i64())?;
        }
        ApiKey::WriteShareGroupState => {
            from.i32().and(from.i32()).and(from.i64())?;
            if version >= 1 {
                from.i32()?;
            }
            from.array(|batch| {
                batch
                    .i64()
                    .and(batch.i64())
                    .and(batch.i8())
                    .and(batch.i16())?;
                batch.end()
            })?;
        }
        ApiKey::DeleteShareGroupState => {}
        _ => {
            from.i32()?;
        }
    }
    from.end()
}

impl ShareStateRequest {
    /// Returns the response with an error for each partition.
    pub fn refuse(
        &self,
        (api, version): (ApiKey, i16),
        code: ResponseError,
        message: &str,
    ) -> Response {
        let no_state = |out: FieldWriter| match api {
            ApiKey::ReadShareGroupState => out.i32(0).i64(0).bytes(&[]),
            ApiKey::ReadShareGroupStateSummary if version == 0 => out.i32(0).i32(0).i64(0),
            ApiKey::ReadShareGroupStateSummary => out.i32(0).i32(0).i64(0).i32(-1),
            _ => out,
        };
        let out = FieldWriter::flexible().array(self.0.iter(), |out, (id, partitions)| {
            let out = out.uuid(*id).array(partitions.iter(), |out, index| {
                no_state(out.i32(*index).error(Some(code), Some(message))).tags([])
            });
            out.tags([])
        });
        Response::new(
            ResponseBody::Whole(out.tags([]).finish()),
            Some(code.code()),
        )
    }
}

//! `StreamsGroupHeartbeat` (key 88) and `StreamsGroupDescribe` (key 89): version 0 (KIP-1071). The connection refuses both itself, as Kafka does
//! with `streams.version` 0, before it looks at any permission.
//!
//! The codec does not know these keys, so they have no row in the table of APIs. Their responses are sent and counted as those of
//! ConsumerGroupHeartbeat and ConsumerGroupDescribe, which have the same header.

use bytes::Bytes;
use kafka_protocol::{error::ResponseError, messages::ApiKey};

use crate::{
    fields::{FieldReader, FieldWriter},
    guard::{self, FEW_ELEMENTS},
    header::RequestHeader,
    response::Response,
};

/// The keys of both APIs.
pub const KEYS: [i16; 2] = [HEARTBEAT, DESCRIBE];
const HEARTBEAT: i16 = 88;
const DESCRIBE: i16 = 89;
const REFUSED: Option<ResponseError> = Some(ResponseError::UnsupportedVersion);

/// Returns the response to a request without a row in the table, and the API as which it is sent. `rest` begins with the tagged fields of
/// the header. After an error, the connection must be closed.
pub(crate) fn refuse(
    header: &RequestHeader,
    mut rest: Bytes,
) -> Result<(ApiKey, Response), String> {
    let (key, version) = (header.api_key, header.version);
    if !KEYS.contains(&key) {
        return Err(format!("API key {key} is not answered"));
    }
    let failed = |why: &dyn std::fmt::Display| format!("API key {key} version {version}: {why}");
    if version != 0 {
        return Err(failed(&"this version is not answered"));
    }
    guard::skip_tags(&mut rest).map_err(|why| failed(&why))?;
    let elements = guard::check(key, version, &rest).map_err(|why| failed(&why))?;
    let out = FieldWriter::flexible();
    let (api, out) = if key == HEARTBEAT {
        // The member id, its epoch, three settings, and no status.
        let out = out
            .error(REFUSED, None)
            .string("")
            .i32(0)
            .i32(0)
            .i32(0)
            .i32(0)
            .bytes(&[]);
        // Three lists of tasks, and the endpoints with their epoch.
        (
            ApiKey::ConsumerGroupHeartbeat,
            out.null().null().null().i32(0).null(),
        )
    } else if elements > FEW_ELEMENTS {
        return Err(failed(&format!("it names more than {FEW_ELEMENTS} groups")));
    } else {
        let ids = FieldReader::flexible(rest).array(FieldReader::shared_string);
        let ids = ids.ok_or_else(|| failed(&"the request is cut off"))?;
        let out = out.array(ids.iter(), |out, id| {
            // The state, two epochs, no topology, no members, and no authorized operations.
            let out = out.error(REFUSED, None).string(id).string("").i32(0).i32(0);
            out.i8(-1).bytes(&[]).i32(i32::MIN).tags([])
        });
        (ApiKey::ConsumerGroupDescribe, out)
    };
    Ok((api, Response::encoded(out.tags([]).finish(), REFUSED)))
}

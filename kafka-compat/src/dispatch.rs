//! Decodes one request within the memory of its client, and gives it to the service.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use common::{Reservation, blocking::run_in_place};
use futures::FutureExt;
use kafka_protocol::messages::{ApiKey, RequestKind};
use tokio::time::{Instant, timeout};

use crate::{
    api_table,
    api_versions::{api_versions, unsupported},
    header::RequestHeader,
    origin::{EXPIRY_GRACE, Origin},
    request::{Request, RequestBody},
    response_writer::{QueuedResponse, ResponseState},
    service::{Reply, Service},
    slots::Slot,
    streams_groups,
};

/// The memory that an array element of a request is counted as: its decoded form, and its part of the response.
pub const ELEMENT_BYTES: usize = 512;
/// Checking and decoding a larger request can take long.
const SLOW_BYTES: usize = 1 << 20;
/// The reason for closing a connection that waits for memory. Its client may have gone, while its earlier requests keep memory.
pub(crate) const NO_MEMORY: &str =
    "a request has waited for memory for connections.max.idle.ms (docs/reference/sizes.md)";

/// Decodes a request and gives it to the service. If `must_wait` is set, the service gets it only after the earlier
/// requests are handled. Returns `None` if the request has no response. After an error, the connection must be closed.
pub(crate) async fn dispatch<S: Service>(
    mut frame: Bytes,
    (origin, slot): (&Arc<Origin>, &Slot),
    service: &Arc<S>,
    must_wait: bool,
) -> Result<Option<QueuedResponse>, String> {
    let received = Instant::now();
    let size = frame.len();
    let header = RequestHeader::take(&mut frame).map_err(|e| e.to_string())?;
    let (version, correlation_id) = (header.version, header.correlation_id);
    let queued = |api, state, request_bytes, memory: Option<Reservation>| {
        Ok(Some(QueuedResponse {
            api,
            version,
            correlation_id,
            received,
            request_bytes,
            memory: Vec::from_iter(memory),
            state,
            of_connection: None,
        }))
    };
    let encoded_as = |api, response, version| {
        let state = ResponseState::encode(response, api, version, correlation_id)?;
        queued(api, state, 0, None)
    };
    let Some(row) = api_table::find(header.api_key) else {
        let (api, response) = streams_groups::refuse(&header, frame)?;
        return encoded_as(api, response, version);
    };
    let api = row.key;
    tracing::debug!(?api, version, correlation_id, client_id = ?header.client_id, address = %origin.session.address, "request received");
    let encoded = |response, version| encoded_as(api, response, version);
    if !(row.min..=row.max).contains(&version) {
        return match api {
            ApiKey::ApiVersions => encoded(unsupported(), 0),
            // This includes Produce 0 to 2, which ApiVersions lists but which have no response format that these
            // clients understand. Kafka 4 also closes the connection.
            _ => Err(format!("{api:?} version {version} is not answered")),
        };
    }
    let is_produce = api == ApiKey::Produce;
    let undecodable = |error| format!("{api:?} version {version}: {error}");
    let decode = || RequestBody::decode_if_small(api, version, &frame);
    let decoded = maybe_slow(size > SLOW_BYTES && !is_produce, decode);
    // The connection counts the elements of a small request, and the port those of a large one.
    let (body, element_bytes, memory) = match decoded.map_err(undecodable)? {
        (Some(body), elements) => (body, elements * ELEMENT_BYTES, None),
        (None, elements) => {
            let memory = Box::pin(reserve(slot, elements, service.limits().idle)).await;
            let memory = memory.map_err(|why| format!("{api:?} version {version}: {why}"))?;
            let body = maybe_slow(size > SLOW_BYTES, || {
                RequestBody::decode_checked(api, version, frame)
            });
            (body.map_err(undecodable)?, 0, memory)
        }
    };
    // Produce frees its frame before it waits for the disk.
    let request_bytes = element_bytes + if is_produce { 0 } else { size };
    if let RequestBody::Codec(RequestKind::ApiVersions(body)) = body {
        return encoded(api_versions(version, &body), version);
    }
    let request = Request {
        api,
        version,
        header,
        body,
        size,
        origin: Arc::clone(origin),
    };
    if must_wait && !is_produce {
        let service = Arc::clone(service);
        let reply = async move {
            if request.origin.has_expired(EXPIRY_GRACE) {
                return Reply::Close;
            }
            service.call(request).await
        };
        return queued(
            api,
            ResponseState::Deferred(reply.boxed()),
            request_bytes,
            memory,
        );
    }
    match service.call(request).await {
        Reply::Now(response) => encoded(response, version),
        Reply::Later(response) => {
            queued(api, ResponseState::Later(response), request_bytes, memory)
        }
        Reply::None => {
            service.on_request_done(api, received.elapsed(), None);
            Ok(None)
        }
        Reply::Close if origin.hung_up.is_cancelled() => Err(
            "the client has left, or has sent too much, while a batch waited for a transaction; its remaining requests are dropped".into(),
        ),
        Reply::Close if is_produce => Err(
            "a Produce request without acks has failed, or one without sequences has waited in vain for a transaction that has its message id; see chronosctl txn list".into(),
        ),
        Reply::Close => Err(format!("this node does not answer {api:?} now")),
    }
}

/// Waits for the memory of a request with many elements. Fails if the client may never have that much.
async fn reserve(
    slot: &Slot,
    elements: usize,
    wait_max: Duration,
) -> Result<Option<Reservation>, String> {
    let Some(budgets) = slot.budgets() else {
        return Ok(None);
    };
    let elements_max = budgets.decoded.max() / ELEMENT_BYTES;
    if elements > elements_max {
        return Err(format!(
            "the request has more than {elements_max} elements; send smaller ones, or give the node more memory (docs/reference/sizes.md)"
        ));
    }
    let reserved = timeout(wait_max, budgets.decoded.reserve(elements * ELEMENT_BYTES)).await;
    reserved.map(Some).map_err(|_late| NO_MEMORY.to_owned())
}

fn maybe_slow<T>(is_slow: bool, work: impl FnOnce() -> T) -> T {
    if is_slow { run_in_place(work) } else { work() }
}

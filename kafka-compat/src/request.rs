//! Defines the decoded requests, with one variant per API.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::{AddRaftVoterRequest, ApiKey, RequestKind};
use thiserror::Error;

use crate::{
    api_table,
    fields::FieldReader,
    guard::{self, FEW_ELEMENTS},
    header::RequestHeader,
    marker_request::{self, MarkerRequest},
    offset_requests,
    origin::Origin,
    produce_request,
    share_request::{self, ShareRequest},
    share_state_request::{self, ShareStateRequest},
};

/// A decoded request.
#[derive(Debug)]
pub struct Request {
    /// The API.
    pub api: ApiKey,
    /// The version.
    pub version: i16,
    /// The header of the request.
    pub header: RequestHeader,
    /// The body of the request.
    pub body: RequestBody,
    /// The size of the request, in bytes.
    pub size: usize,
    /// The client.
    pub origin: Arc<Origin>,
}

/// The reason why a body cannot be decoded. The connection is closed.
#[derive(Debug, Error)]
pub enum DecodeError {
    /// The body does not have the schema of the API and version.
    #[error("{0}")]
    Refused(#[from] guard::Refused),
    /// The codec refused a body that the guard had accepted.
    #[error("{0:#}")]
    Codec(String),
}

/// The body of a request.
#[derive(Debug)]
pub enum RequestBody {
    /// A WriteTxnMarkers request: the codec does not have its newest version.
    WriteTxnMarkers(MarkerRequest),
    /// A ShareFetch or ShareAcknowledge request: the codec does not have their newest version.
    Share(ShareRequest),
    /// A request about the state of a share group: the codec does not have their newest versions.
    ShareState(ShareStateRequest),
    /// Any other request.
    Codec(RequestKind),
}

impl RequestBody {
    /// Checks and decodes a body.
    pub fn decode(api: ApiKey, version: i16, body: Bytes) -> Result<Self, DecodeError> {
        match Self::decode_if_small(api, version, &body)? {
            (Some(decoded), _) => Ok(decoded),
            (None, _) => Self::decode_checked(api, version, body),
        }
    }

    /// Checks a body, and decodes it unless it has more than [`FEW_ELEMENTS`]. Returns the number of its elements, too.
    pub(crate) fn decode_if_small(
        api: ApiKey,
        version: i16,
        body: &Bytes,
    ) -> Result<(Option<Self>, usize), DecodeError> {
        if api == ApiKey::Produce
            && let Some((request, elements)) = produce_request::decode(version, body)
        {
            return Ok((Some(Self::Codec(RequestKind::Produce(request))), elements));
        }
        let elements = guard::check(api as i16, version, body)?;
        let decode = || Self::decode_checked(api, version, body.clone());
        let decoded = (elements <= FEW_ELEMENTS).then(decode).transpose()?;
        Ok((decoded, elements))
    }

    /// Decodes a body that the guard has accepted.
    pub(crate) fn decode_checked(
        api: ApiKey,
        version: i16,
        mut body: Bytes,
    ) -> Result<Self, DecodeError> {
        let cut_off = || DecodeError::Codec("the request is cut off".into());
        if api == ApiKey::WriteTxnMarkers {
            let request = marker_request::decode(version, body).ok_or_else(cut_off)?;
            return Ok(Self::WriteTxnMarkers(request));
        }
        if matches!(api, ApiKey::ShareFetch | ApiKey::ShareAcknowledge) {
            return share_request::decode(api, version, body)
                .map(Self::Share)
                .ok_or_else(cut_off);
        }
        if share_state_request::is_one(api) {
            let request = share_state_request::decode(api, version, body);
            return request.map(Self::ShareState).ok_or_else(cut_off);
        }
        if api == ApiKey::AddRaftVoter {
            // The codec lacks version 1. The request is refused, so only its first field counts.
            let id = FieldReader::flexible(body).shared_nullable_string();
            let request = AddRaftVoterRequest::default().with_cluster_id(id.ok_or_else(cut_off)?);
            return Ok(Self::Codec(request.into()));
        }
        if let Some(decoded) = offset_requests::decode(api, version, &body) {
            return decoded.map(Self::Codec).ok_or_else(cut_off);
        }
        RequestKind::decode(api, &mut body, api_table::codec_version(api, version))
            .map(Self::Codec)
            .map_err(|error| DecodeError::Codec(error.root_cause().to_string()))
    }
}

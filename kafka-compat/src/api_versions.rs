//! Builds ApiVersions responses, versions 0 to 4. The connection sends them itself, without the broker.
//!
//! A request of an unknown version gets error 35 in the format of version 0, with the supported versions of ApiVersions
//! (KIP-511). From v3 on, a request names the client's software (KIP-511), and the response lists the features
//! (KIP-584). Features that can be at level 0 are listed from v4 on (KIP-1022).

use kafka_protocol::{
    messages::{
        ApiKey, ApiVersionsRequest, ApiVersionsResponse,
        api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey},
    },
    protocol::StrBytes,
};

use crate::{
    api_table::{APIS, Api},
    features::FEATURES,
    response::Response,
    streams_groups,
};

const INVALID_REQUEST: i16 = 42;
const UNSUPPORTED_VERSION: i16 = 35;
const FEATURES_FROM: i16 = 3;
const LEVEL_0_FROM: i16 = 4;

/// Returns the response to a request.
pub(crate) fn api_versions(version: i16, request: &ApiVersionsRequest) -> Response {
    let body = body(version, request);
    let error = Some(body.error_code).filter(|code| *code != 0);
    Response::new(body, error)
}

fn body(version: i16, request: &ApiVersionsRequest) -> ApiVersionsResponse {
    let streams = streams_groups::KEYS.map(|key| ApiVersion::default().with_api_key(key));
    let mut apis: Vec<_> = APIS.iter().copied().map(row).chain(streams).collect();
    apis.sort_by_key(|api| api.api_key);
    if version < FEATURES_FROM {
        return ApiVersionsResponse::default().with_api_keys(apis);
    }
    let named = is_name(&request.client_software_name) && is_name(&request.client_software_version);
    if !named {
        return ApiVersionsResponse::default().with_error_code(INVALID_REQUEST);
    }
    let listed = FEATURES
        .iter()
        .filter(|f| version >= LEVEL_0_FROM || f.min > 0);
    let supported = listed.map(|f| {
        SupportedFeatureKey::default()
            .with_name(StrBytes::from_static_str(f.name))
            .with_min_version(f.min)
            .with_max_version(f.max)
    });
    let finalized = FEATURES.iter().filter(|f| f.finalized).map(|f| {
        FinalizedFeatureKey::default()
            .with_name(StrBytes::from_static_str(f.name))
            .with_min_version_level(f.max)
            .with_max_version_level(f.max)
    });
    ApiVersionsResponse::default()
        .with_api_keys(apis)
        .with_supported_features(supported.collect())
        .with_finalized_features_epoch(0)
        .with_finalized_features(finalized.collect())
}

/// Returns the response to a request of an unknown version.
pub(crate) fn unsupported() -> Response {
    let own = APIS.iter().filter(|api| api.key == ApiKey::ApiVersions);
    let body = ApiVersionsResponse::default()
        .with_error_code(UNSUPPORTED_VERSION)
        .with_api_keys(own.copied().map(row).collect());
    Response::new(body, Some(UNSUPPORTED_VERSION))
}

fn row(api: Api) -> ApiVersion {
    ApiVersion::default()
        .with_api_key(api.key as i16)
        .with_min_version(api.listed_min)
        .with_max_version(api.max)
}

/// Returns whether a text is a valid name or version of client software: letters and digits, with dots and dashes
/// between them. Source: Apache Kafka, `ApiVersionsRequest`.
fn is_name(text: &str) -> bool {
    let inner = |c: u8| c.is_ascii_alphanumeric() || c == b'-' || c == b'.';
    let outer = |c: Option<u8>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    let mut bytes = text.bytes();
    outer(bytes.clone().next()) && outer(bytes.clone().next_back()) && bytes.all(inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_validated_as_kafka_does() {
        for name in ["a", "apache-kafka-java", "4.3.1", "a--b"] {
            assert!(is_name(name), "{name}");
        }
        for name in ["", "-a", "a.", "a b", "a_b"] {
            assert!(!is_name(name), "{name}");
        }
    }
}

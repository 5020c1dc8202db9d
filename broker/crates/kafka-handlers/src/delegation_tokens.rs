//! `CreateDelegationToken`, `RenewDelegationToken`, `ExpireDelegationToken` and `DescribeDelegationToken` (keys 38 to 41, KIP-48). There are no
//! tokens: each request gets the error of a Kafka without `delegation.token.secret.key`.

use data_plane::{api::error_code::Kafka, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        CreateDelegationTokenRequest, CreateDelegationTokenResponse,
        DescribeDelegationTokenResponse, ExpireDelegationTokenResponse,
        RenewDelegationTokenResponse,
    },
    protocol::StrBytes,
};
use security::acl::{Operation, Resource, ResourceType};

/// The only type of principals.
const USER: &str = "User";

/// Returns the error, and the time that Kafka has in each time field of a response with it.
fn refusal(caller: &Caller) -> (Kafka, i64) {
    if caller.session().mechanism == "none" {
        (Kafka::DelegationTokenRequestNotAllowed, -1)
    } else {
        (Kafka::DelegationTokenAuthDisabled, 0)
    }
}

pub(super) fn create(
    caller: &Caller,
    version: i16,
    request: &CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let principal = caller.session().principal.as_str();
    let requester = principal.split_once(':').unwrap_or((USER, principal));
    let owner = match request.owner_principal_name.as_deref() {
        None | Some("") => requester,
        Some(name) => (
            request.owner_principal_type.as_deref().unwrap_or_default(),
            name,
        ),
    };
    let may_create = || {
        let (kind, name) = (ResourceType::User, &format!("{}:{}", owner.0, owner.1));
        owner == requester
            || caller
                .check(Operation::CreateTokens, Resource { kind, name })
                .is_ok()
    };
    let has_other_type = request
        .renewers
        .iter()
        .any(|renewer| *renewer.principal_type != *USER);
    let (code, time) = match refusal(caller) {
        refused @ (Kafka::DelegationTokenRequestNotAllowed, _) => refused,
        _ if !may_create() => (Kafka::DelegationTokenAuthorizationFailed, -1),
        _ if has_other_type => (Kafka::InvalidPrincipalType, -1),
        refused => refused,
    };
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    // The codec refuses fields that a version does not have.
    let requester = if version >= 3 { requester } else { ("", "") };
    CreateDelegationTokenResponse::default()
        .with_error_code(code.code())
        .with_principal_type(text(owner.0))
        .with_principal_name(text(owner.1))
        .with_token_requester_principal_type(text(requester.0))
        .with_token_requester_principal_name(text(requester.1))
        .with_issue_timestamp_ms(time)
        .with_expiry_timestamp_ms(time)
        .with_max_timestamp_ms(time)
}

pub(super) fn renew(caller: &Caller) -> RenewDelegationTokenResponse {
    let (code, time) = refusal(caller);
    RenewDelegationTokenResponse::default()
        .with_error_code(code.code())
        .with_expiry_timestamp_ms(time)
}

pub(super) fn expire(caller: &Caller) -> ExpireDelegationTokenResponse {
    let (code, time) = refusal(caller);
    ExpireDelegationTokenResponse::default()
        .with_error_code(code.code())
        .with_expiry_timestamp_ms(time)
}

pub(super) fn describe(caller: &Caller) -> DescribeDelegationTokenResponse {
    DescribeDelegationTokenResponse::default().with_error_code(refusal(caller).0.code())
}

impl super::ErrorCodes for CreateDelegationTokenResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}

impl super::ErrorCodes for RenewDelegationTokenResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}

impl super::ErrorCodes for ExpireDelegationTokenResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}

impl super::ErrorCodes for DescribeDelegationTokenResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}

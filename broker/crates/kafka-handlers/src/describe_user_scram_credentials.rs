//! DescribeUserScramCredentials (key 50): version 0 (KIP-554). Lists mechanisms and iterations, never salts or keys. Source: Apache Kafka, `ScramImage.describe`.

use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
        describe_user_scram_credentials_response::{
            CredentialInfo, DescribeUserScramCredentialsResult,
        },
    },
    protocol::StrBytes,
};
use security::acl::{Operation, Resource};

use super::repeated::{repeated, unique};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let mut names: Vec<StrBytes> = request
        .users
        .into_iter()
        .flatten()
        .map(|user| user.name)
        .collect();
    if let Err(code) = caller.check(Operation::Describe, Resource::CLUSTER) {
        let result = DescribeUserScramCredentialsResult::default()
            .with_error_code(code.code())
            .with_error_message(None);
        return DescribeUserScramCredentialsResponse::default()
            .with_error_code(code.code())
            .with_error_message(None)
            .with_results(vec![result; names.len()]);
    }
    let image = broker.metadata.image();
    let users = image.access.users.by_name();
    if names.is_empty() {
        names.extend(users.keys().cloned().map(StrBytes::from_string));
    }
    let twice = repeated(names.iter());
    let results = unique(names.iter()).map(|name| {
        let result = DescribeUserScramCredentialsResult::default().with_user(name.clone());
        let (code, why) = match users.get(name.as_str()) {
            _ if twice.contains(name) => (
                Kafka::DuplicateResource,
                "Cannot describe SCRAM credentials for the same user twice in a single request",
            ),
            None => (
                Kafka::ResourceNotFound,
                "Attempt to describe a user credential that does not exist",
            ),
            Some(credentials) => {
                let infos = credentials.iter().map(|(hash, credential)| {
                    CredentialInfo::default()
                        .with_mechanism(*hash as i8)
                        .with_iterations(credential.iterations.cast_signed())
                });
                return result.with_credential_infos(infos.collect());
            }
        };
        result
            .with_error_code(code.code())
            .with_error_message(Some(StrBytes::from_string(format!("{why}: {name}"))))
    });
    DescribeUserScramCredentialsResponse::default().with_results(results.collect())
}

impl super::ErrorCodes for DescribeUserScramCredentialsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.results.iter().map(|r| r.error_code)
    }
}

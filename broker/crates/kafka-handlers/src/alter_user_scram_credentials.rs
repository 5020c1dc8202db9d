//! AlterUserScramCredentials (key 51): version 0 (KIP-554). A user gets all its changes or none. Source: Apache Kafka,
//! `ScramControlManager`.
//!
//! Unlike in Kafka, one request may change both mechanisms of a user.

use std::sync::Arc;

use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use indexmap::IndexMap;
use kafka_compat::protocol::{
    messages::{
        AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
        alter_user_scram_credentials_request::ScramCredentialUpsertion,
        alter_user_scram_credentials_response::AlterUserScramCredentialsResult,
    },
    protocol::StrBytes,
};
use metadata::AccessCommand;
use security::{
    acl::{Operation, Resource},
    scram::{Credential, Hash, ITERATIONS},
    users::{SecretKey, Users},
};

use super::{authorized, auto_create::Refused};
use crate::change_access::change_access;

/// The new credential of a mechanism; `None` deletes it.
type Change = (Hash, Option<Credential>);

pub(super) async fn handle(
    broker: &Arc<Broker>,
    caller: &Caller,
    request: &AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let allowed = caller
        .check(Operation::Alter, Resource::CLUSTER)
        .map_err(authorized::refused);
    let image = broker.metadata.image();
    let deletions = request
        .deletions
        .iter()
        .map(|asked| (&asked.name, asked.mechanism, None));
    let upsertions = request
        .upsertions
        .iter()
        .map(|asked| (&asked.name, asked.mechanism, Some(asked)));
    let mut each: IndexMap<&StrBytes, Result<Vec<Change>, Refused>> = IndexMap::new();
    for (user, mechanism, upsertion) in deletions.chain(upsertions) {
        let own = each
            .entry(user)
            .or_insert_with(|| allowed.clone().map(|()| Vec::new()));
        let Ok(changes) = own else { continue };
        if changes.iter().any(|(hash, _)| *hash as i8 == mechanism) {
            *own = Err((
                Kafka::DuplicateResource,
                "A user credential cannot be altered twice in the same request".into(),
            ));
            continue;
        }
        match change_of(&image.access.users, user, mechanism, upsertion) {
            Ok(change) => changes.push(change),
            Err((code, why)) => *own = Err((code, why.into())),
        }
    }
    let changes = each.iter().flat_map(|(user, changes)| {
        let changes = changes.iter().flatten();
        changes.map(|(hash, credential)| (user.to_string(), *hash, credential.clone()))
    });
    let changes: Vec<_> = changes.collect();
    let changed = if changes.is_empty() {
        Ok(())
    } else {
        change_access(
            broker,
            caller,
            AccessCommand::AlterCredentials {
                changes,
                salt_key: SecretKey::random(),
            },
        )
        .await
    };
    let results = each.into_iter().map(|(user, changes)| {
        let (code, why) = changes
            .and(changed.clone())
            .err()
            .map(|(code, why)| (code.code(), StrBytes::from_string(why)))
            .unzip();
        AlterUserScramCredentialsResult::default()
            .with_user(user.clone())
            .with_error_code(code.unwrap_or(0))
            .with_error_message(why)
    });
    AlterUserScramCredentialsResponse::default().with_results(results.collect())
}

fn change_of(
    users: &Users,
    user: &str,
    mechanism: i8,
    upsertion: Option<&ScramCredentialUpsertion>,
) -> Result<Change, (Kafka, &'static str)> {
    let unacceptable = |why| Err((Kafka::UnacceptableCredential, why));
    if user.is_empty() {
        return unacceptable("Username must not be empty");
    }
    let hash = Hash::from_code(mechanism)
        .ok_or((Kafka::UnsupportedSaslMechanism, "Unknown SCRAM mechanism"))?;
    let Some(new) = upsertion else {
        let unknown = (
            Kafka::ResourceNotFound,
            "Attempt to delete a user credential that does not exist",
        );
        return users.get(user, hash).map(|_| (hash, None)).ok_or(unknown);
    };
    match u32::try_from(new.iterations).unwrap_or(0) {
        iterations if iterations < *ITERATIONS.start() => unacceptable("Too few iterations"),
        iterations if iterations > *ITERATIONS.end() => unacceptable("Too many iterations"),
        _ if new.salted_password.is_empty() => {
            unacceptable("The salted password must not be empty")
        }
        iterations => Ok((
            hash,
            Some(Credential::of_salted(
                hash,
                &new.salted_password,
                new.salt.to_vec(),
                iterations,
            )),
        )),
    }
}

impl super::ErrorCodes for AlterUserScramCredentialsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.results.iter().map(|result| result.error_code)
    }
}

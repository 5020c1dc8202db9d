//! `chronosctl user add|list|delete`: users with passwords, over Kafka's protocol. A password never leaves this process; only its hashes do.

use std::{
    collections::BTreeMap,
    io::{IsTerminal, stdin},
    process::ExitCode,
};

use admin_client::{
    endpoint::Endpoint,
    wire::{self, Cluster, Code, Connection},
};
use anyhow::{Context, anyhow, ensure};
use clap::{Subcommand, builder::NonEmptyStringValueParser};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
    alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion},
};
use output::Format;
use security::{
    acl::{Operation, Resource},
    scram::{self, Hash},
};
use serde::Serialize;

use super::outcome::{Outcome, report};

/// A command about users.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Create a user, or change its password; asks for the password, or reads it from standard input
    Add {
        /// The user
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
    },
    /// List users
    List,
    /// Delete users; their ACLs and quotas stay
    Delete {
        /// The users
        #[arg(required = true)]
        names: Vec<String>,
    },
}

#[derive(Serialize)]
struct Row {
    user: String,
    mechanisms: Vec<&'static str>,
}

pub(super) async fn run(
    bootstrap: &Endpoint,
    format: Format,
    command: UserCommand,
) -> anyhow::Result<ExitCode> {
    let mut cluster = Cluster::connect(bootstrap).await?;
    let controller = cluster.controller().await?;
    match command {
        UserCommand::Add { name } => {
            let users = users(controller, Operation::Alter).await?;
            warn_of_mistyped(&name);
            let verb = if users.contains_key(&name) {
                "update"
            } else {
                "create"
            };
            let done = set_password(controller, &name, &read_password(&name)?).await;
            report(format, (verb, "user"), &[outcome(&name, done)])
        }
        UserCommand::List => {
            let users = users(controller, Operation::Describe).await?;
            let rows = users.into_iter().map(|(user, hashes)| Row {
                user,
                mechanisms: hashes.into_iter().map(Hash::mechanism).collect(),
            });
            output::rows(format, &rows.collect::<Vec<_>>())?;
            Ok(ExitCode::SUCCESS)
        }
        UserCommand::Delete { names } => {
            let mut users = users(controller, Operation::Alter).await?;
            let mut outcomes = Vec::new();
            for name in names {
                let done = match users.remove(&name) {
                    Some(hashes) => delete(controller, &name, &hashes).await,
                    None => Err(anyhow!("there is no such user")),
                };
                outcomes.push(outcome(&name, done));
            }
            report(format, ("delete", "user"), &outcomes)
        }
    }
}

/// Warns if the name of a user looks mistyped. Kafka allows such names, so they are not refused.
pub(super) fn warn_of_mistyped(name: &str) {
    if let Some(mistake) = likely_mistake(name) {
        output::warn(&format!(
            "warning: this applies only to a user who logs in as {name:?}, with {mistake}"
        ));
    }
}

fn likely_mistake(name: &str) -> Option<&'static str> {
    if name.to_ascii_lowercase().starts_with("user:") {
        Some("the prefix; only ACLs have 'User:' before a name")
    } else if name.trim() != name || name.contains(char::is_control) {
        Some("the space or control character")
    } else {
        None
    }
}

fn outcome(name: &str, done: anyhow::Result<()>) -> Outcome {
    Outcome::new(name, done.map_err(|error| format!("{error:#}")))
}

/// Asks for a password twice without showing it, or reads the first line of the standard input.
fn read_password(name: &str) -> anyhow::Result<String> {
    let password = if stdin().is_terminal() {
        let name = output::escape::line(name);
        let password = rpassword::prompt_password(format!("Password for {name}: "))?;
        let repeated = rpassword::prompt_password("Repeat the password: ")?;
        ensure!(
            password == repeated,
            "the passwords differ; nothing was changed"
        );
        password
    } else {
        let line = stdin().lines().next().transpose();
        let line = line
            .context("cannot read the password")?
            .unwrap_or_default();
        line.trim_start_matches('\u{feff}').to_owned()
    };
    ensure!(
        !password.is_empty(),
        "the password is empty; type one, or write it to the standard input"
    );
    if password.trim() != password {
        output::warn(
            "warning: the password begins or ends with a space, which files with client settings drop",
        );
    }
    Ok(password)
}

/// Returns the mechanisms of each user. `needed` is the operation on the cluster that the whole command needs.
async fn users(
    controller: &mut Connection,
    needed: Operation,
) -> anyhow::Result<BTreeMap<String, Vec<Hash>>> {
    let request = DescribeUserScramCredentialsRequest::default().with_users(None);
    let response = controller.ask(&request).await?;
    Code(response.error_code).check(response.error_message.as_ref(), needed, Resource::CLUSTER)?;
    let users = response.results.iter().filter(|user| user.error_code == 0);
    let users = users.map(|user| {
        let credentials = user.credential_infos.iter();
        let mut hashes: Vec<Hash> = credentials
            .filter_map(|c| Hash::from_code(c.mechanism))
            .collect();
        hashes.sort();
        (user.user.to_string(), hashes)
    });
    Ok(users.collect())
}

async fn set_password(
    controller: &mut Connection,
    name: &str,
    password: &str,
) -> anyhow::Result<()> {
    let iterations = *scram::ITERATIONS.start();
    for hash in Hash::ALL {
        let salt = scram::new_salt();
        let salted = hash.salt_password(password.as_bytes(), &salt, iterations);
        let credential = ScramCredentialUpsertion::default()
            .with_name(wire::text(name))
            .with_mechanism(hash as i8)
            .with_iterations(i32::try_from(iterations)?)
            .with_salt(salt.into())
            .with_salted_password(salted.into());
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential]);
        alter(controller, &request).await?;
    }
    Ok(())
}

async fn delete(controller: &mut Connection, name: &str, hashes: &[Hash]) -> anyhow::Result<()> {
    for hash in hashes {
        let credential = ScramCredentialDeletion::default()
            .with_name(wire::text(name))
            .with_mechanism(*hash as i8);
        let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![credential]);
        alter(controller, &request).await?;
    }
    Ok(())
}

/// Changes one credential. Kafka refuses a request that names a user twice.
async fn alter(
    controller: &mut Connection,
    request: &AlterUserScramCredentialsRequest,
) -> anyhow::Result<()> {
    let response = controller.ask(request).await?;
    let result = response
        .results
        .first()
        .context("the broker returned no result")?;
    Code(result.error_code).check(
        result.error_message.as_ref(),
        Operation::Alter,
        Resource::CLUSTER,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_name_is_noticed() {
        for name in ["User:app", "user:app", "app ", " app", "app\r", "a\nb"] {
            assert!(likely_mistake(name).is_some(), "{name:?}");
        }
        for name in ["app", "*", "CN=app,O=My Company"] {
            assert_eq!(likely_mistake(name), None, "{name}");
        }
    }
}

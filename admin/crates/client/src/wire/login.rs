//! Logs in on a new connection by SASL.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use kafka_protocol::{
    error::ResponseError as Kafka,
    messages::{
        SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
        SaslHandshakeResponse,
    },
};
use security::scram;

use super::{Code, Connection, text};
use crate::{
    command_config::{Login, read_token},
    endpoint::Endpoint,
};

/// Logs in. Returns how long the session lasts, or `None` if it has no end.
pub(super) async fn log_in(
    connection: &mut Connection,
    login: &Login,
) -> anyhow::Result<Option<Duration>> {
    choose_mechanism(connection, login.mechanism()).await?;
    let last = match login {
        Login::Password {
            scram: None,
            user,
            password,
        } => {
            authenticate(
                connection,
                format!("\0{user}\0{}", password.current().expose()),
            )
            .await?
        }
        Login::Password {
            scram: Some(hash),
            user,
            password,
        } => {
            let client = scram::Client::new(*hash, user);
            let challenge = authenticate(connection, client.first()).await?;
            let (proof, signature) = client
                .last(&challenge.auth_bytes, password.current().expose())
                .with_context(|| {
                    format!("{} sent a malformed SCRAM challenge", connection.endpoint())
                })?;
            let last = authenticate(connection, proof).await?;
            ensure!(
                last.auth_bytes == signature,
                "{} cannot prove that it knows the password of {user}; is it the right address?",
                connection.endpoint()
            );
            last
        }
        Login::Token(path) => {
            let message = format!("n,,\x01auth=Bearer {}\x01\x01", read_token(path)?);
            let last = authenticate(connection, message).await?;
            // RFC 7628: a server refuses a token with a challenge, and fails the login after the client's acknowledgment.
            if !last.auth_bytes.is_empty() {
                authenticate(connection, "\x01".into()).await?;
                return Err(connection.endpoint().login_refused("invalid token"));
            }
            last
        }
    };
    let lifetime = u64::try_from(last.session_lifetime_ms).ok();
    Ok(lifetime.filter(|ms| *ms > 0).map(Duration::from_millis))
}

/// Returns whether a listener requires a login. Such a listener closes a connection at its first request, and gives no reason.
pub(super) async fn is_required(endpoint: &Endpoint) -> bool {
    let Ok(mut connection) = Connection::open_without_login(endpoint, super::CLIENT_ID).await
    else {
        return false;
    };
    // A listener with logins refuses the empty name of a mechanism, and lists its own.
    let response = handshake(&mut connection, "").await;
    response.is_ok_and(|response| {
        Code(response.error_code).error() == Some(Kafka::UnsupportedSaslMechanism)
    })
}

async fn handshake(
    connection: &mut Connection,
    mechanism: &str,
) -> anyhow::Result<SaslHandshakeResponse> {
    let request = SaslHandshakeRequest::default().with_mechanism(text(mechanism));
    connection.exchange(&request).await
}

async fn choose_mechanism(connection: &mut Connection, mechanism: &str) -> anyhow::Result<()> {
    if !connection.offers::<SaslHandshakeRequest>() {
        return Err(connection.endpoint().login_not_offered());
    }
    let response = handshake(connection, mechanism).await?;
    let (endpoint, code) = (connection.endpoint(), Code(response.error_code));
    match code.error() {
        Some(Kafka::IllegalSaslState) => Err(endpoint.login_not_offered()),
        Some(Kafka::UnsupportedSaslMechanism) => {
            let offered: Vec<&str> = response.mechanisms.iter().map(|name| &**name).collect();
            bail!(
                "{endpoint} does not offer {mechanism}: set sasl.mechanism to {} in {}",
                offered.join(" or "),
                endpoint.config().place()
            )
        }
        _ => code.ok(),
    }
}

async fn authenticate(
    connection: &mut Connection,
    message: String,
) -> anyhow::Result<SaslAuthenticateResponse> {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    let response = connection.exchange(&request).await?;
    match Code(response.error_code).ok_or_message(response.error_message.as_ref()) {
        Ok(()) => Ok(response),
        Err(why) => Err(connection.endpoint().login_refused(&why)),
    }
}

//! Logs in a request of gRPC or HTTP: by the header `authorization`, or by the certificate of its connection.

use std::{sync::Arc, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use kafka_compat::service::LoginEvent;
use security::{
    Listener, Session,
    sasl::{Login, LoginError, Mechanism, SaslOptions},
    tls,
};
use tokio::time::{Instant, sleep_until};
use tonic::codegen::http::{HeaderMap, header::AUTHORIZATION};

use super::Connection;
use crate::Broker;

/// Why a request is not logged in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotLoggedIn {
    /// The request has no credentials. The text says which ones it needs.
    Missing(&'static str),
    /// The credentials are wrong.
    Wrong,
}

impl NotLoggedIn {
    /// Returns the message for the client.
    pub const fn message(self) -> &'static str {
        match self {
            Self::Missing(why) => why,
            Self::Wrong => "the login has failed: the user, the password or the token is not valid",
        }
    }
}

/// Returns the session of a request, and how long its token is valid.
pub async fn log_in(
    broker: &Arc<Broker>,
    listener: &Listener,
    connection: &Connection,
    headers: &HeaderMap,
) -> Result<(Session, Option<Duration>), NotLoggedIn> {
    let login = identify(broker, listener, connection.session(), headers).await?;
    connection.slot().log_in(&login.0);
    Ok(login)
}

async fn identify(
    broker: &Arc<Broker>,
    listener: &Listener,
    connection: &Session,
    headers: &HeaderMap,
) -> Result<(Session, Option<Duration>), NotLoggedIn> {
    let Some(sasl) = &listener.sasl else {
        if listener.requires_login && connection.mechanism != tls::MECHANISM {
            return Err(NotLoggedIn::Missing(
                "a login is required: connect with a client certificate",
            ));
        }
        return Ok((connection.clone(), None));
    };
    let Some(header) = headers.get(AUTHORIZATION) else {
        return Err(NotLoggedIn::Missing(
            "a login is required: send the header authorization, with Basic or Bearer",
        ));
    };
    let turn = Arc::clone(&broker.auth.header_logins).acquire_owned().await;
    let failure_at = Instant::now() + sasl.failure_delay;
    let (broker, sasl, connection, header) = (
        Arc::clone(broker),
        Arc::clone(sasl),
        connection.clone(),
        header.clone(),
    );
    // The check ends and is audited even if the client goes away, as one does that guesses passwords.
    let checked = tokio::spawn(async move {
        let _turn = turn;
        let (mechanism, result) = check(&broker, &sasl, header.to_str().unwrap_or_default()).await;
        let attempt = Session {
            mechanism: mechanism.name().into(),
            ..connection
        };
        let login = result
            .inspect_err(|error| broker.auth.audit.login(&attempt, LoginEvent::Failed(error)))
            .ok()?;
        Some((
            attempt.logged_in(&login.user, mechanism.name()),
            login.valid_for,
        ))
    });
    if let Ok(Some(login)) = checked.await {
        return Ok(login);
    }
    sleep_until(failure_at).await;
    Err(NotLoggedIn::Wrong)
}

async fn check(
    broker: &Broker,
    sasl: &SaslOptions,
    header: &str,
) -> (Mechanism, Result<Login, LoginError>) {
    let (scheme, value) = header.trim().split_once(' ').unwrap_or_default();
    if scheme.eq_ignore_ascii_case("bearer") {
        return (Mechanism::OauthBearer, sasl.check_token(value.trim()).await);
    }
    let decoded = BASE64_STANDARD
        .decode(value.trim())
        .ok()
        .and_then(|bytes| String::from_utf8(bytes).ok());
    let credentials = decoded.as_deref().and_then(|text| text.split_once(':'));
    let result = match credentials.filter(|_| scheme.eq_ignore_ascii_case("basic")) {
        Some((user, password)) if sasl.takes_passwords() => {
            sasl.check_password(
                &broker.metadata.image().access.users,
                user,
                password.as_bytes(),
            )
            .await
        }
        Some(_) => Err(LoginError::public(
            "sasl.enabled.mechanisms has no mechanism with passwords",
        )),
        None => Err(LoginError::public("the header authorization is malformed")),
    };
    (Mechanism::Plain, result)
}

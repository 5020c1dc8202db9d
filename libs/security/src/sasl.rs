//! The server's side of a SASL login: PLAIN (RFC 4616), SCRAM, and OAUTHBEARER (RFC 7628).

use std::{sync::Arc, time::Duration};

use crate::{
    oauth::TokenValidator,
    scram::{Challenge, ClientFirst, Hash, unescape},
    users::{PasswordChecker, Users},
};

/// The longest user name that is written to the log, in bytes.
const LOGGED_NAME_MAX: usize = 256;
/// The response to a token that is refused. Clients show it to their users.
const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// The client sends its password.
    Plain,
    /// The client proves that it knows its password.
    Scram(Hash),
    /// The client sends a signed token.
    OauthBearer,
}

impl Mechanism {
    /// All mechanisms.
    pub const ALL: [Self; 4] = [
        Self::Plain,
        Self::Scram(Hash::Sha256),
        Self::Scram(Hash::Sha512),
        Self::OauthBearer,
    ];

    /// Returns the mechanism with a name, in any case.
    pub fn of(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|mechanism| mechanism.name().eq_ignore_ascii_case(name))
    }

    /// Returns the name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(hash) => hash.mechanism(),
            Self::OauthBearer => "OAUTHBEARER",
        }
    }
}

/// The logins of a listener.
#[derive(Debug)]
pub struct SaslOptions {
    /// `sasl.enabled.mechanisms`, each with its `connections.max.reauth.ms`; `None` for no limit.
    pub mechanisms: Vec<(Mechanism, Option<Duration>)>,
    /// Checks tokens, if OAUTHBEARER is enabled.
    pub tokens: Option<Arc<TokenValidator>>,
    /// Checks passwords that are sent as text.
    pub passwords: Arc<PasswordChecker>,
    /// `sasl.server.max.receive.size`
    pub request_bytes_max: usize,
    /// `connection.failed.authentication.delay.ms`
    pub failure_delay: Duration,
}

/// A successful login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// The name of the user.
    pub user: String,
    /// How long the token is valid; `None` for a password.
    pub valid_for: Option<Duration>,
}

/// A failed login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginError {
    /// The user that the client named; empty if it named none.
    pub user: String,
    /// The cause, for the audit log. Clients must not get it: it says which users exist.
    pub cause: String,
    /// The message for the client.
    pub message: String,
}

impl LoginError {
    /// Returns an error whose cause the client may know.
    pub fn public(cause: &str) -> Self {
        Self {
            user: String::new(),
            cause: cause.into(),
            message: format!("Authentication failed: {cause}"),
        }
    }

    fn wrong_password(users: &Users, user: &str, mechanism: Mechanism) -> Self {
        let cause = match mechanism {
            _ if !users.by_name().contains_key(user) => "there is no such user",
            Mechanism::Scram(hash) if users.get(user, hash).is_none() => {
                "the user has no password for this mechanism"
            }
            _ => "the password is wrong",
        };
        let message = match mechanism {
            Mechanism::Plain => "Authentication failed: Invalid username or password".into(),
            _ => format!(
                "Authentication failed during authentication due to invalid credentials with SASL mechanism {}",
                mechanism.name()
            ),
        };
        let (user, _) = user.split_at(user.floor_char_boundary(LOGGED_NAME_MAX));
        Self {
            user: user.into(),
            cause: cause.into(),
            message,
        }
    }
}

impl SaslOptions {
    /// Returns whether users may log in with a password.
    pub fn takes_passwords(&self) -> bool {
        self.mechanisms
            .iter()
            .any(|(mechanism, _)| *mechanism != Mechanism::OauthBearer)
    }

    /// Checks a password that a client has sent as text.
    pub async fn check_password(
        &self,
        users: &Users,
        user: &str,
        password: &[u8],
    ) -> Result<Login, LoginError> {
        if self.passwords.check(users, user, password).await {
            Ok(Login {
                user: user.into(),
                valid_for: None,
            })
        } else {
            Err(LoginError::wrong_password(users, user, Mechanism::Plain))
        }
    }

    /// Checks a token.
    pub async fn check_token(&self, token: &str) -> Result<Login, LoginError> {
        let tokens = self
            .tokens
            .as_ref()
            .ok_or_else(|| LoginError::public("OAUTHBEARER is not enabled"))?;
        tokens.validate(token).await.map_err(invalid_token)
    }
}

fn invalid_token(cause: String) -> LoginError {
    LoginError {
        user: String::new(),
        cause,
        message: INVALID_TOKEN.into(),
    }
}

/// The result of a client's message.
#[derive(Debug)]
pub enum Step {
    /// The client gets these bytes, and sends another message.
    Continue(Vec<u8>, Exchange),
    /// The client gets these bytes, and is logged in.
    Done(Vec<u8>, Login),
}

/// A login that waits for the client's next message.
#[derive(Debug)]
pub struct Exchange(State);

#[derive(Debug)]
enum State {
    Begun(Mechanism),
    Challenged(Box<Challenge>),
    /// The client has got the error of its token, and must confirm it.
    TokenRefused(LoginError),
}

impl Exchange {
    /// Begins a login.
    pub fn new(mechanism: Mechanism) -> Self {
        Self(State::Begun(mechanism))
    }

    /// Handles the next message of the client.
    pub async fn step(
        self,
        message: &[u8],
        options: &SaslOptions,
        users: &Users,
    ) -> Result<Step, LoginError> {
        match self.0 {
            State::Begun(Mechanism::Plain) => {
                let (user, password) = parse_plain(message).map_err(LoginError::public)?;
                let login = options
                    .check_password(users, user, password.as_bytes())
                    .await?;
                Ok(Step::Done(Vec::new(), login))
            }
            State::Begun(Mechanism::Scram(hash)) => {
                let first = ClientFirst::parse(message).map_err(LoginError::public)?;
                let credential = users.credential_or_fake(&first.user, hash);
                let (response, challenge) = first.challenge(hash, credential);
                Ok(Step::Continue(
                    response.into(),
                    Self(State::Challenged(Box::new(challenge))),
                ))
            }
            State::Challenged(challenge) => {
                // The user may have been removed after the first message.
                let is_current =
                    users.get(&challenge.user, challenge.hash) == Some(&challenge.credential);
                let Some(signature) = challenge.verify(message).filter(|_| is_current) else {
                    return Err(LoginError::wrong_password(
                        users,
                        &challenge.user,
                        Mechanism::Scram(challenge.hash),
                    ));
                };
                Ok(Step::Done(
                    signature.into(),
                    Login {
                        user: challenge.user,
                        valid_for: None,
                    },
                ))
            }
            State::Begun(Mechanism::OauthBearer) => {
                let (authorized, token) = parse_bearer(message)
                    .ok_or_else(|| LoginError::public("the OAUTHBEARER message is malformed"))?;
                match options.check_token(token).await {
                    Ok(login) if authorized.is_empty() || authorized == login.user => {
                        Ok(Step::Done(Vec::new(), login))
                    }
                    Ok(_) => Err(LoginError::public(
                        "the authorization id differs from the user of the token",
                    )),
                    Err(error) => Ok(Step::Continue(
                        INVALID_TOKEN.into(),
                        Self(State::TokenRefused(error)),
                    )),
                }
            }
            State::TokenRefused(error) => Err(error),
        }
    }

    /// Returns the error if the login has failed, and only waits for the client to confirm that.
    pub fn failure(&self) -> Option<&LoginError> {
        match &self.0 {
            State::TokenRefused(error) => Some(error),
            _ => None,
        }
    }
}

/// Returns the user and the password of `AUTHORIZATION_ID NUL USER NUL PASSWORD`.
fn parse_plain(message: &[u8]) -> Result<(&str, &str), &'static str> {
    let parts: Vec<&str> = str::from_utf8(message)
        .unwrap_or_default()
        .splitn(4, '\0')
        .collect();
    match parts[..] {
        [_, "", _] => Err("username not specified"),
        [_, _, ""] => Err("password not specified"),
        [authorized, user, password] if authorized.is_empty() || authorized == user => {
            Ok((user, password))
        }
        [_, _, _] => Err("Client requested an authorization id that is different from username"),
        _ => Err("the PLAIN message is malformed"),
    }
}

/// Returns the authorization id and the token of `n,[a=ID],␁auth=Bearer TOKEN␁[KEY=VALUE␁…]␁`. Other keys are ignored.
fn parse_bearer(message: &[u8]) -> Option<(String, &str)> {
    let (authorized, pairs) = str::from_utf8(message)
        .ok()?
        .strip_prefix("n,")?
        .split_once(",\u{1}")?;
    let authorized = match authorized {
        "" => String::new(),
        named => unescape(named.strip_prefix("a=")?)?,
    };
    let mut pairs = pairs.strip_suffix('\u{1}')?.split('\u{1}');
    let (scheme, token) = pairs
        .find_map(|pair| pair.strip_prefix("auth="))?
        .split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then_some((authorized, token.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scram::{Client, Credential};

    #[test]
    fn messages_of_plain_and_oauthbearer_are_parsed() {
        assert_eq!(parse_plain(b"\0a\0b"), Ok(("a", "b")));
        assert_eq!(parse_plain(b"a\0a\0b"), Ok(("a", "b")));
        for message in [
            &b""[..],
            b"a\0b",
            b"\0\0b",
            b"\0a\0",
            b"c\0a\0b",
            b"\0a\0b\0c",
            b"\0a\0\xff",
        ] {
            assert!(parse_plain(message).is_err(), "{message:?}");
        }
        assert_eq!(
            parse_bearer(b"n,,\x01auth=Bearer t.o.k\x01\x01"),
            Some((String::new(), "t.o.k"))
        );
        assert_eq!(
            parse_bearer(b"n,a=x,\x01k=v\x01auth=bearer t\x01\x01"),
            Some(("x".into(), "t"))
        );
        assert_eq!(parse_bearer(b"n,,\x01auth=Basic t\x01\x01"), None);
    }

    #[tokio::test]
    async fn an_unknown_user_fails_at_the_same_step_and_with_the_same_message_as_a_wrong_password()
    {
        let options = SaslOptions {
            mechanisms: Vec::new(),
            tokens: None,
            passwords: Arc::default(),
            request_bytes_max: 0,
            failure_delay: Duration::ZERO,
        };
        let (hash, mut users) = (Hash::Sha256, Users::default());
        users.set("alice", hash, Some(Credential::of_password(hash, "right")));
        let log_in = async |user, password| {
            let client = Client::new(hash, user);
            let first = Exchange::new(Mechanism::Scram(hash))
                .step(client.first().as_bytes(), &options, &users)
                .await;
            let Ok(Step::Continue(challenge, exchange)) = first else {
                panic!("{first:?}")
            };
            let (last, _) = client.last(&challenge, password).unwrap();
            exchange.step(last.as_bytes(), &options, &users).await
        };
        assert!(matches!(log_in("alice", "right").await, Ok(Step::Done(..))));
        let wrong = log_in("alice", "wrong").await.unwrap_err();
        let unknown = log_in("bob", "right").await.unwrap_err();
        assert_eq!(wrong.message, unknown.message);
        assert_ne!(wrong.cause, unknown.cause);
    }
}

//! The user and the password, or the token, with which `chronosctl` logs in.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail, ensure};
use base64::{Engine, prelude::BASE64_STANDARD};
use security::{properties, scram::Hash, secret::Secret};

use super::{File, password::Password};

const TOKEN_FILE: &str = "sasl.oauthbearer.token.file";
const MECHANISMS: &str = "SCRAM-SHA-256, SCRAM-SHA-512, PLAIN or OAUTHBEARER";

/// The credentials of a SASL mechanism.
#[derive(Clone, Debug)]
pub enum Login {
    /// A user and a password.
    Password {
        /// The hash function of SCRAM; `None` for PLAIN.
        scram: Option<Hash>,
        /// The user.
        user: String,
        /// The password.
        password: Password,
    },
    /// A file with a bearer token. It is read for each login, so that another program can renew the token.
    Token(PathBuf),
}

impl Login {
    /// Takes the settings of a login from a file.
    pub(super) fn take(file: &mut File) -> anyhow::Result<Self> {
        let mechanism = file.take(&["sasl.mechanism", "sasl.mechanisms"]);
        let mechanism =
            mechanism.with_context(|| format!("sasl.mechanism is missing; use {MECHANISMS}"))?;
        let mechanism = mechanism.to_ascii_uppercase();
        if mechanism == "OAUTHBEARER" {
            return Self::take_token(file);
        }
        let mut hashes = Hash::ALL.into_iter();
        let scram = hashes.find(|hash| hash.mechanism() == mechanism);
        ensure!(
            scram.is_some() || mechanism == "PLAIN",
            "this sasl.mechanism is not supported; use {MECHANISMS}"
        );
        let jaas = file.take(&["sasl.jaas.config"]).unwrap_or_default();
        let mut jaas = properties::jaas_options(&jaas).context(
            "sasl.jaas.config is malformed; write MODULE required username=\"…\" password=\"…\";",
        )?;
        let mut take = |option: &str| {
            let value = file.take(&[&format!("sasl.{option}")]);
            let value = value.or_else(|| jaas.remove(option));
            value.filter(|value| !value.is_empty()).with_context(|| {
                format!("the {option} is missing; set sasl.{option}, or sasl.jaas.config")
            })
        };
        let user = take("username")?;
        let password = Secret::new(take("password")?);
        Ok(Self::Password {
            scram,
            password: Password::new(file.path.clone(), user.clone(), password),
            user,
        })
    }

    fn take_token(file: &mut File) -> anyhow::Result<Self> {
        // Java's clients read a token from a file if this URL names one.
        let url = file.take(&["sasl.oauthbearer.token.endpoint.url"]);
        let of_url = url.and_then(|url| {
            let path = url.strip_prefix("file:")?;
            Some(path.strip_prefix("//").unwrap_or(path).to_owned())
        });
        let Some(path) = file.take(&[TOKEN_FILE]).or(of_url) else {
            bail!("chronosctl does not request tokens; write one to a file, and set {TOKEN_FILE}");
        };
        // A token in place of the path must not appear in an error.
        ensure!(
            !path.starts_with("eyJ"),
            "{TOKEN_FILE} takes the path of a file; write the token to one"
        );
        file.take(&["sasl.jaas.config"]);
        file.take(&["sasl.login.callback.handler.class"]);
        let path = file.resolve(&path);
        read_token(&path)?;
        Ok(Self::Token(path))
    }

    /// Returns the name of the SASL mechanism.
    pub fn mechanism(&self) -> &'static str {
        match self {
            Self::Password { scram, .. } => scram.map_or("PLAIN", Hash::mechanism),
            Self::Token(_) => "OAUTHBEARER",
        }
    }

    /// Returns the value of the header `authorization`, for gRPC and HTTP.
    pub fn authorization(&self) -> anyhow::Result<String> {
        match self {
            Self::Password { user, password, .. } => {
                ensure!(
                    !user.contains(':'),
                    "gRPC and HTTP cannot log in a user whose name has a colon; use another user"
                );
                let pair =
                    BASE64_STANDARD.encode(format!("{user}:{}", password.current().expose()));
                Ok(format!("Basic {pair}"))
            }
            Self::Token(path) => Ok(format!("Bearer {}", read_token(path)?)),
        }
    }
}

/// Returns the token that a file has now.
pub fn read_token(path: &Path) -> anyhow::Result<String> {
    let name = path.display();
    let text =
        fs::read_to_string(path).with_context(|| format!("cannot read the token file {name}"))?;
    let token = text.trim_start_matches('\u{feff}').trim();
    // RFC 6750 allows these characters.
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._~+/=".contains(c);
    ensure!(
        !token.is_empty() && token.chars().all(is_allowed),
        "the token file {name} must have one token and nothing else"
    );
    Ok(token.to_owned())
}

//! The settings of TLS and SASL of one listener.

use std::time::Duration;

use security::{
    Protocol,
    oauth::{KeySource, TokenOptions},
    sasl::Mechanism,
    tls::{ClientAuth, Identity, PemSource, TlsOptions},
};

use crate::{ConfigError, Loaded, keys::LISTENER_PREFIX, list_items};

const PRINCIPAL_RULES: &str = "ssl.principal.mapping.rules";

/// The TLS and the logins of a listener.
#[derive(Clone, Debug)]
pub struct Protection {
    /// The protocol.
    pub protocol: Protocol,
    /// `ssl.*`
    pub tls: Option<TlsOptions>,
    /// `sasl.*`
    pub sasl: Option<SaslConfig>,
    /// Whether clients need a password, a token or a certificate.
    pub requires_login: bool,
    /// Whether clients send passwords or tokens without TLS.
    pub(super) exposes_secrets: bool,
    /// `ssl.principal.mapping.rules` as it was written.
    pub(super) principal_rules: String,
}

/// The logins of a listener.
#[derive(Clone, Debug)]
pub struct SaslConfig {
    /// `sasl.enabled.mechanisms`, each with its `connections.max.reauth.ms`.
    pub mechanisms: Vec<(Mechanism, Option<Duration>)>,
    /// `sasl.oauthbearer.*`
    pub tokens: Option<TokenOptions>,
    /// `sasl.server.max.receive.size`
    pub request_bytes_max: usize,
    /// `connection.failed.authentication.delay.ms`
    pub failure_delay: Duration,
}

impl Protection {
    pub(super) fn read(scope: &Scope<'_>, protocol: Protocol) -> Result<Self, ConfigError> {
        let tls = protocol
            .has_tls()
            .then(|| scope.tls(protocol))
            .transpose()?;
        let sasl = protocol.has_sasl().then(|| scope.sasl()).transpose()?;
        let mut mechanisms = sasl.iter().flat_map(|sasl| &sasl.mechanisms);
        let needs_certificate = tls
            .as_ref()
            .is_some_and(|tls| matches!(tls.client_auth, ClientAuth::Required(_)));
        Ok(Self {
            protocol,
            requires_login: sasl.is_some() || needs_certificate,
            exposes_secrets: tls.is_none()
                && mechanisms.any(|(mechanism, _)| !matches!(mechanism, Mechanism::Scram(_))),
            principal_rules: scope.text(PRINCIPAL_RULES).to_owned(),
            tls,
            sasl,
        })
    }
}

/// The settings as one listener sees them: those with its prefix come first.
pub(super) struct Scope<'a> {
    loaded: &'a Loaded,
    /// The prefixes, the most specific first. The last one is empty.
    prefixes: Vec<String>,
}

impl<'a> Scope<'a> {
    /// Returns the settings of the first listener. Those that it lacks come from the next one.
    pub(super) fn new(loaded: &'a Loaded, listeners: &[&str]) -> Self {
        let prefixes = listeners
            .iter()
            .map(|name| format!("{LISTENER_PREFIX}{}.", name.to_ascii_lowercase()));
        Self {
            loaded,
            prefixes: prefixes.chain([String::new()]).collect(),
        }
    }

    /// Returns the settings for one mechanism.
    fn of_mechanism(&self, mechanism: Mechanism) -> Self {
        let name = mechanism.name().to_ascii_lowercase();
        let prefixes = self
            .prefixes
            .iter()
            .flat_map(|prefix| [format!("{prefix}{name}."), prefix.clone()]);
        Self {
            loaded: self.loaded,
            prefixes: prefixes.collect(),
        }
    }

    /// Returns the most specific prefix with which one of the settings is given.
    fn prefix(&self, settings: &[&str]) -> &str {
        let has = |prefix: &&String| {
            settings.iter().any(|name| {
                self.loaded
                    .layers(&format!("{prefix}{name}"))
                    .next()
                    .is_some()
            })
        };
        self.prefixes.iter().find(has).map_or("", String::as_str)
    }

    /// Returns the full name of the setting that is in force.
    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix(&[name]))
    }

    fn text(&self, name: &str) -> &'a str {
        self.loaded.text(&self.key(name))
    }

    fn invalid(&self, name: &str, why: &str) -> ConfigError {
        self.loaded.invalid(&self.key(name), why)
    }

    /// Returns settings that are alternatives. All come from the same prefix, so that a listener replaces them together.
    fn pem_sources<const N: usize>(&self, names: [&str; N]) -> [Option<PemSource>; N] {
        let prefix = self.prefix(&names);
        names.map(|name| {
            let key = format!("{prefix}{name}");
            self.loaded
                .given(&key)
                .map(|value| PemSource::new(&key, value))
        })
    }

    /// Returns the key and the certificates of the node; `None` if there are none.
    pub(super) fn identity(&self) -> Result<Option<Identity>, ConfigError> {
        let (location, key, chain) = (
            "ssl.keystore.location",
            "ssl.keystore.key",
            "ssl.keystore.certificate.chain",
        );
        match self.pem_sources([location, key, chain]) {
            [None, None, None] => Ok(None),
            [Some(both), None, None] => Ok(Some(Identity {
                key: both.clone(),
                chain: both,
            })),
            [None, Some(key), Some(chain)] => Ok(Some(Identity { key, chain })),
            _ => Err(self.invalid(
                location,
                &format!("set either this, or both {key} and {chain}"),
            )),
        }
    }

    fn tls(&self, protocol: Protocol) -> Result<TlsOptions, ConfigError> {
        let needed = || {
            self.invalid("ssl.keystore.location", &format!("needed, because the protocol {protocol} has TLS; name a PEM file with the key and the certificates of the node"))
        };
        let identity = self.identity()?.ok_or_else(needed)?;
        let authorities = || {
            match self.pem_sources(["ssl.truststore.location", "ssl.truststore.certificates"]) {
            [Some(source), None] | [None, Some(source)] => Ok(source),
            _ => Err(self.invalid("ssl.client.auth", "set ssl.truststore.location or ssl.truststore.certificates, one of them, to the authorities that sign certificates of clients")),
        }
        };
        let client_auth = match self.text("ssl.client.auth") {
            // As in Kafka, clients that log in by SASL need a certificate only if their listener says so.
            _ if protocol.has_sasl() && self.prefix(&["ssl.client.auth"]).is_empty() => {
                ClientAuth::None
            }
            "required" => ClientAuth::Required(authorities()?),
            "requested" => ClientAuth::Requested(authorities()?),
            _ => ClientAuth::None,
        };
        let versions = list_items(self.text("ssl.enabled.protocols"));
        let allows = |version| versions.is_empty() || versions.contains(&version);
        let [revoked] = self.pem_sources(["ssl.crl.location"]);
        Ok(TlsOptions {
            identity,
            client_auth,
            revoked,
            tls12: allows("TLSv1.2"),
            tls13: allows("TLSv1.3"),
            principal_rules: self
                .text(PRINCIPAL_RULES)
                .parse()
                .map_err(|why: String| self.invalid(PRINCIPAL_RULES, &why))?,
            application_protocol: None,
        })
    }

    fn sasl(&self) -> Result<SaslConfig, ConfigError> {
        let l = self.loaded;
        let invalid = |why: &str| {
            self.invalid(
                "sasl.enabled.mechanisms",
                &format!(
                    "{why}; the mechanisms are PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER"
                ),
            )
        };
        let (mut mechanisms, mut tokens) = (Vec::new(), None);
        for name in list_items(self.text("sasl.enabled.mechanisms")) {
            let mechanism =
                Mechanism::of(name).ok_or_else(|| invalid(&format!("{name} is not supported")))?;
            let scope = self.of_mechanism(mechanism);
            let limit = l.millis(&scope.key("connections.max.reauth.ms"))?;
            mechanisms.push((mechanism, Some(limit).filter(|limit| !limit.is_zero())));
            if mechanism == Mechanism::OauthBearer {
                tokens = Some(scope.tokens()?);
            }
        }
        if mechanisms.is_empty() {
            return Err(invalid("name at least one"));
        }
        Ok(SaslConfig {
            mechanisms,
            tokens,
            request_bytes_max: l.number(&self.key("sasl.server.max.receive.size"))?,
            failure_delay: l.millis(&self.key("connection.failed.authentication.delay.ms"))?,
        })
    }

    fn tokens(&self) -> Result<TokenOptions, ConfigError> {
        let l = self.loaded;
        let key = |name: &str| self.key(&format!("sasl.oauthbearer.{name}"));
        let url = key("jwks.endpoint.url");
        let keys = KeySource::parse(l.text(&url)).ok_or_else(|| l.invalid(&url, "OAUTHBEARER needs the keys of the issuer; expected file:PATH, or an address with http or https"))?;
        let expected = |claim: &str| {
            let (expected, unverified) = (
                key(&format!("expected.{claim}")),
                key(&format!("allow.unverified.{claim}")),
            );
            match l.given(&expected) {
                None if !l.flag(&unverified)? => Err(l.invalid(&expected, &format!("needed, so that tokens for other services cannot log in; or set {unverified}=true"))),
                value => Ok(value),
            }
        };
        Ok(TokenOptions {
            keys,
            refresh_every: l.millis(&key("jwks.endpoint.refresh.ms"))?,
            audiences: list_items(expected("audience")?.unwrap_or_default())
                .into_iter()
                .map(Into::into)
                .collect(),
            issuer: expected("issuer")?.map(Into::into),
            user_claim: l.text(&key("sub.claim.name")).into(),
            clock_skew: Duration::from_secs(l.number(&key("clock.skew.seconds"))?),
        })
    }
}

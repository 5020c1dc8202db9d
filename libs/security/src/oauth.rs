//! Checks signed tokens (JWT) against the public keys of their issuer (JWKS). Source: Apache Kafka, `BrokerJwtValidator`.

use std::{path::PathBuf, sync::Arc, time::Duration};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, Header, Validation, decode, decode_header,
    errors::ErrorKind, get_current_timestamp, jwk::Jwk,
};
use parking_lot::RwLock;
use serde_json::Value;
use tokio::{sync::Mutex, time::Instant};
use tracing::warn;

use crate::{http_client, sasl::Login};

/// How long the issuer may take to send its keys.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest key set.
const KEYS_BYTES_MAX: u64 = 1 << 20;
/// Tokens with unknown keys make the node read the keys again, but not more often than this.
const READ_EVERY_MIN: Duration = Duration::from_secs(1);

/// The place of a key set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// A file.
    File(PathBuf),
    /// An address with `http` or `https`.
    Url(String),
}

impl KeySource {
    /// Parses `sasl.oauthbearer.jwks.endpoint.url`.
    pub fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text.split_once(':')?;
        match scheme.to_ascii_lowercase().as_str() {
            "file" => Some(Self::File(rest.strip_prefix("//").unwrap_or(rest).into())),
            "http" | "https" => Some(Self::Url(text.into())),
            _ => None,
        }
    }

    /// Reads the keys. Blocks on the disk or the network.
    fn read(&self) -> Result<Vec<Key>, String> {
        let (place, json) = match self {
            Self::File(path) => (
                path.display().to_string(),
                std::fs::read_to_string(path).map_err(|error| error.to_string()),
            ),
            // An address can have a password in front of its host.
            Self::Url(url) => (
                url.rsplit('@').next().unwrap_or_default().to_owned(),
                fetch(url).map_err(|error| error.to_string()),
            ),
        };
        json.and_then(|json| parse_keys(&json))
            .map_err(|why| format!("cannot read the keys of {place}: {why}"))
    }
}

fn fetch(url: &str) -> Result<String, ureq::Error> {
    let config = http_client::config(url, None, FETCH_TIMEOUT);
    let mut response = config.build().new_agent().get(url).call()?;
    response
        .body_mut()
        .with_config()
        .limit(KEYS_BYTES_MAX)
        .read_to_string()
}

#[derive(Debug)]
struct Key {
    id: Option<String>,
    key: DecodingKey,
}

/// Reads a key. As Kafka does, it accepts padding, and the leading zero byte that Java's `BigInteger` gives a modulus.
fn parse_key(mut key: Value) -> Option<Key> {
    for name in ["n", "e", "x", "y"] {
        let Some(Value::String(text)) = key.get_mut(name) else {
            continue;
        };
        let bytes = BASE64_URL_SAFE_NO_PAD
            .decode(text.trim_end_matches('='))
            .ok()?;
        let is_number = matches!(name, "n" | "e");
        let bytes = bytes.into_iter().skip_while(|byte| is_number && *byte == 0);
        *text = BASE64_URL_SAFE_NO_PAD.encode(bytes.collect::<Vec<_>>());
    }
    let jwk: Jwk = serde_json::from_value(key).ok()?;
    let key = DecodingKey::from_jwk(&jwk).ok()?;
    (key.family() != AlgorithmFamily::Hmac).then_some(Key {
        id: jwk.common.key_id,
        key,
    })
}

/// Says why the header of a token cannot be read.
fn describe_header(token: &str) -> &'static str {
    let header = token.split('.').next().unwrap_or_default();
    let header = BASE64_URL_SAFE_NO_PAD.decode(header).unwrap_or_default();
    let header: Value = serde_json::from_slice(&header).unwrap_or_default();
    if header
        .get("alg")
        .and_then(Value::as_str)
        .is_some_and(|name| name != "none" && name.parse::<Algorithm>().is_err())
    {
        "the algorithm of the token is not supported; let the issuer sign with RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or EdDSA"
    } else {
        "the token is not a signed JWT"
    }
}

/// Returns the public keys for signatures. Issuers list keys of other kinds, too.
fn parse_keys(json: &str) -> Result<Vec<Key>, String> {
    let set: Value = serde_json::from_str(json.trim_start_matches('\u{feff}'))
        .map_err(|error| format!("this is not JSON: {error}"))?;
    let listed = set
        .get("keys")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    let signs = |key: &&Value| {
        key.get("use")
            .and_then(Value::as_str)
            .is_none_or(|key_use| key_use == "sig")
            && key.get("kty").is_some_and(|kind| kind != "oct")
    };
    let keys = listed.filter(signs).filter_map(|key| {
        let parsed = parse_key(key.clone());
        if parsed.is_none() {
            warn!(id = ?key.get("kid"), "a key of sasl.oauthbearer.jwks.endpoint.url cannot be read; tokens that it has signed are refused");
        }
        parsed
    });
    let keys: Vec<Key> = keys.collect();
    if keys.is_empty() {
        return Err(r#"there is no public key for signatures; expected is a JSON Web Key Set, {"keys": […]}"#.into());
    }
    Ok(keys)
}

/// The settings `sasl.oauthbearer.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenOptions {
    /// The place of the keys.
    pub keys: KeySource,
    /// The interval at which the keys are read again.
    pub refresh_every: Duration,
    /// A token must be for one of these audiences; empty for any.
    pub audiences: Vec<String>,
    /// A token must be from this issuer; `None` for any.
    pub issuer: Option<String>,
    /// The claim that names the user.
    pub user_claim: String,
    /// By how much the issuer's clock may differ.
    pub clock_skew: Duration,
}

/// Checks tokens.
#[derive(Debug)]
pub struct TokenValidator {
    options: TokenOptions,
    keys: RwLock<Arc<Vec<Key>>>,
    /// When the keys were last read because of an unknown key. It is locked while they are read.
    last_miss: Mutex<Option<Instant>>,
}

impl TokenValidator {
    /// Reads a file with keys. Keys at an address are read by [`Self::refresh_regularly`], so that a node starts while the issuer is away.
    pub fn open(options: TokenOptions) -> Result<Self, String> {
        let keys = match options.keys {
            KeySource::File(_) => options.keys.read()?,
            KeySource::Url(_) => Vec::new(),
        };
        Ok(Self {
            options,
            keys: RwLock::new(Arc::new(keys)),
            last_miss: Mutex::default(),
        })
    }

    /// Reads the keys now and then at their interval. Never returns.
    pub async fn refresh_regularly(&self) {
        loop {
            self.refresh().await;
            tokio::time::sleep(self.options.refresh_every).await;
        }
    }

    /// Reads the keys again. If that fails, the old ones stay.
    pub async fn refresh(&self) {
        let source = self.options.keys.clone();
        match tokio::task::spawn_blocking(move || source.read()).await {
            Ok(Ok(keys)) => *self.keys.write() = Arc::new(keys),
            Ok(Err(why)) => warn!(
                why,
                "tokens are checked with the keys that were read before; check sasl.oauthbearer.jwks.endpoint.url"
            ),
            Err(_stopping) => {}
        }
    }

    /// Returns the user of a token. An error says why the token is refused.
    pub(crate) async fn validate(&self, token: &str) -> Result<Login, String> {
        let header = decode_header(token).map_err(|_| describe_header(token))?;
        if let Ok(login) = self.verify(token, &header) {
            return login;
        }
        // An issuer can change its key and keep the id, or use no ids.
        let mut last_miss = self.last_miss.lock().await;
        if last_miss.is_none_or(|last| last.elapsed() >= READ_EVERY_MIN) {
            self.refresh().await;
            *last_miss = Some(Instant::now());
        }
        drop(last_miss);
        self.verify(token, &header)?
    }

    /// Checks a token with the known keys. The outer error means that none of them has signed it.
    fn verify(&self, token: &str, header: &Header) -> Result<Result<Login, String>, String> {
        let fits = |key: &&Key| {
            (header.kid.is_none() || key.id == header.kid)
                && key.key.family().algorithms().contains(&header.alg)
        };
        let mut validation = Validation::new(header.alg);
        self.require_claims(&mut validation);
        let mut why = format!(
            "the key set has no key for {:?} with the id of the token",
            header.alg
        );
        for key in self.keys().iter().filter(fits) {
            match decode::<Value>(token, &key.key, &validation) {
                Ok(token) => return Ok(self.login_of(&token.claims)),
                Err(error) => match describe_claims(error.kind()) {
                    Some(why) => return Ok(Err(why)),
                    None if matches!(error.kind(), ErrorKind::InvalidSignature) => {
                        why = "the signature of the token is wrong".into();
                    }
                    None => why = "the token is malformed".into(),
                },
            }
        }
        Err(why)
    }

    fn keys(&self) -> Arc<Vec<Key>> {
        Arc::clone(&self.keys.read())
    }

    fn require_claims(&self, validation: &mut Validation) {
        validation.leeway = self.options.clock_skew.as_secs();
        validation.validate_nbf = true;
        validation.validate_aud = !self.options.audiences.is_empty();
        if validation.validate_aud {
            validation.set_audience(&self.options.audiences);
            validation.required_spec_claims.insert("aud".into());
        }
        if let Some(issuer) = &self.options.issuer {
            validation.set_issuer(&[issuer]);
            validation.required_spec_claims.insert("iss".into());
        }
    }

    fn login_of(&self, claims: &Value) -> Result<Login, String> {
        let lacks = |claim: &str| format!("the token lacks the claim {claim}");
        let time = |claim| {
            let seconds = claims.get(claim).and_then(Value::as_f64);
            seconds
                .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
                .ok_or_else(|| lacks(claim))
        };
        time("iat")?;
        let user = claims
            .get(&self.options.user_claim)
            .and_then(Value::as_str)
            .map(str::trim);
        let user = user
            .filter(|user| !user.is_empty())
            .ok_or_else(|| lacks(&self.options.user_claim))?;
        let valid_for = time("exp")?.saturating_sub(Duration::from_secs(get_current_timestamp()));
        // A token that is valid only because clocks may differ gives a short session.
        Ok(Login {
            user: user.into(),
            valid_for: Some(valid_for.max(Duration::from_secs(1))),
        })
    }
}

/// Says which claim of a token is wrong; `None` for other errors.
fn describe_claims(error: &ErrorKind) -> Option<String> {
    Some(match error {
        ErrorKind::ExpiredSignature => "the token has expired".into(),
        ErrorKind::ImmatureSignature => "the token is not valid yet".into(),
        ErrorKind::InvalidAudience => {
            "the audience of the token is not in sasl.oauthbearer.expected.audience".into()
        }
        ErrorKind::InvalidIssuer => {
            "the issuer of the token is not sasl.oauthbearer.expected.issuer".into()
        }
        ErrorKind::MissingRequiredClaim(claim) => format!("the token lacks the claim {claim}"),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
    use jsonwebtoken::{EncodingKey, encode};
    use serde_json::json;

    use super::*;

    fn new_key() -> EncodingKey {
        let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
        EncodingKey::from_ec_der(pair.to_pkcs8v1().unwrap().as_ref())
    }

    fn key_set(id: &str, key: &EncodingKey) -> String {
        let mut jwk = Jwk::from_encoding_key(key, Algorithm::ES256).unwrap();
        jwk.common.key_id = Some(id.into());
        json!({ "keys": [{ "kty": "oct", "kid": id, "k": "c2VjcmV0" }, { "kty": "new" }, jwk] })
            .to_string()
    }

    /// Returns valid claims, with one changed; null removes it.
    fn claims(name: &str, value: Value) -> Value {
        let now = get_current_timestamp();
        let mut claims = json!({ "sub": "alice", "aud": ["other", "kafka"], "iss": "us", "iat": now, "exp": now + 600 });
        claims[name] = value;
        claims
            .as_object_mut()
            .unwrap()
            .retain(|_, value| !value.is_null());
        claims
    }

    fn sign(algorithm: Algorithm, id: &str, key: &EncodingKey, claims: &Value) -> String {
        let mut header = Header::new(algorithm);
        header.kid = Some(id.into());
        encode(&header, claims, key).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn only_tokens_of_the_issuer_for_this_audience_log_in() {
        let (file, key) = (tempfile::NamedTempFile::new().unwrap(), new_key());
        std::fs::write(&file, key_set("one", &key)).unwrap();
        let validator = TokenValidator::open(TokenOptions {
            keys: KeySource::File(file.path().into()),
            refresh_every: Duration::MAX,
            audiences: vec!["kafka".into()],
            issuer: Some("us".into()),
            user_claim: "sub".into(),
            clock_skew: Duration::from_secs(30),
        })
        .unwrap();
        let good = claims("scope", Value::Null);
        let signed = |claims: &Value| sign(Algorithm::ES256, "one", &key, claims);
        assert_eq!(
            validator.validate(&signed(&good)).await.unwrap().user,
            "alice"
        );
        let encoded = |part: &Value| BASE64_URL_SAFE_NO_PAD.encode(part.to_string());
        let rotated = new_key();
        let of_rotated = sign(Algorithm::ES256, "two", &rotated, &good);
        for (token, why) in [
            (
                signed(&claims("exp", json!(get_current_timestamp() - 60))),
                "expired",
            ),
            (
                signed(&claims("nbf", json!(get_current_timestamp() + 600))),
                "not valid yet",
            ),
            (signed(&claims("aud", json!("other"))), "audience"),
            (signed(&claims("iss", json!("them"))), "issuer"),
            (signed(&claims("aud", Value::Null)), "lacks the claim aud"),
            (signed(&claims("iss", Value::Null)), "lacks the claim iss"),
            (signed(&claims("exp", Value::Null)), "lacks the claim exp"),
            (signed(&claims("iat", Value::Null)), "lacks the claim iat"),
            (signed(&claims("sub", json!(" "))), "lacks the claim sub"),
            (
                sign(Algorithm::ES256, "one", &new_key(), &good),
                "signature",
            ),
            (
                sign(
                    Algorithm::HS256,
                    "one",
                    &EncodingKey::from_secret(b"secret").unwrap(),
                    &good,
                ),
                "no key",
            ),
            (
                format!("{}.{}.", encoded(&json!({ "alg": "none" })), encoded(&good)),
                "not a signed JWT",
            ),
            (
                format!(
                    "{}.{}.AA",
                    encoded(&json!({ "alg": "ES512" })),
                    encoded(&good)
                ),
                "let the issuer sign with",
            ),
            (of_rotated.clone(), "no key"),
        ] {
            let refused = validator.validate(&token).await.unwrap_err();
            assert!(refused.contains(why), "{why}: {refused}");
        }
        std::fs::write(&file, key_set("two", &rotated)).unwrap();
        tokio::time::advance(READ_EVERY_MIN).await;
        assert!(validator.validate(&of_rotated).await.is_ok());
        assert!(validator.validate(&signed(&good)).await.is_err());
        std::fs::write(&file, key_set("two", &key)).unwrap();
        tokio::time::advance(READ_EVERY_MIN).await;
        let with_same_id = sign(Algorithm::ES256, "two", &key, &good);
        assert!(validator.validate(&with_same_id).await.is_ok());
    }

    #[test]
    fn a_modulus_may_have_a_leading_zero_and_padding() {
        let read = |n: &str| {
            let key = parse_key(json!({ "kty": "RSA", "n": n, "e": "AQAB" })).unwrap();
            format!("{:?}", key.key.kind())
        };
        assert_eq!(read("AMDA"), read("wMA"));
        assert_eq!(read("wMA="), read("wMA"));
    }
}

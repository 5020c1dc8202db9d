//! SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677), as Kafka uses them: without channel binding, and with passwords as they are.
//!
//! ```text
//! client ── n,,n=USER,r=NONCE ──────────────▶ server
//!        ◀── r=NONCES,s=SALT,i=ITERATIONS ──
//!        ── c=biws,r=NONCES,p=PROOF ────────▶
//!        ◀── v=SIGNATURE ───────────────────
//! ```

use std::{fmt, num::NonZeroU32, ops::RangeInclusive};

use aws_lc_rs::{constant_time::verify_slices_are_equal, digest, hmac, pbkdf2};
use base64::{Engine, prelude::BASE64_STANDARD};
use serde::{Deserialize, Serialize};

use crate::random;

/// The numbers of iterations that Kafka allows. The lowest is its default.
pub const ITERATIONS: RangeInclusive<u32> = 4096..=16384;

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Hash {
    /// SCRAM-SHA-256.
    #[serde(rename = "SCRAM-SHA-256")]
    Sha256 = 1,
    /// SCRAM-SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    Sha512 = 2,
}

impl Hash {
    /// Both hash functions.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Returns the hash function with a code of Kafka's protocol.
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| *hash as i8 == code)
    }

    /// Returns the name of the mechanism.
    pub const fn mechanism(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// Returns the salted password. This takes milliseconds.
    pub fn salt_password(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let (algorithm, len) = match self {
            Self::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, digest::SHA256_OUTPUT_LEN),
            Self::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, digest::SHA512_OUTPUT_LEN),
        };
        let mut salted = vec![0; len];
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        pbkdf2::derive(algorithm, iterations, salt, password, &mut salted);
        salted
    }

    pub(crate) fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        };
        hmac::sign(&hmac::Key::new(algorithm, key), message)
            .as_ref()
            .to_vec()
    }

    fn digest(self, message: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, message).as_ref().to_vec()
    }
}

/// The values with which a server checks a password. The password does not follow from them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// The number of iterations.
    pub iterations: u32,
    #[serde(with = "as_base64")]
    pub(crate) salt: Vec<u8>,
    #[serde(with = "as_base64")]
    pub(crate) stored_key: Vec<u8>,
    #[serde(with = "as_base64")]
    pub(crate) server_key: Vec<u8>,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

impl Credential {
    /// Returns the credential for a password, with a new salt.
    pub fn of_password(hash: Hash, password: &str) -> Self {
        let (salt, iterations) = (new_salt(), *ITERATIONS.start());
        let salted = hash.salt_password(password.as_bytes(), &salt, iterations);
        Self::of_salted(hash, &salted, salt, iterations)
    }

    /// Returns the credential for a password that a client has salted.
    pub fn of_salted(hash: Hash, salted: &[u8], salt: Vec<u8>, iterations: u32) -> Self {
        Self {
            iterations,
            salt,
            stored_key: hash.digest(&client_key(hash, salted)),
            server_key: hash.hmac(salted, b"Server Key"),
        }
    }

    /// Returns whether this is the credential for a password. This takes milliseconds.
    pub(crate) fn has_password(&self, hash: Hash, password: &[u8]) -> bool {
        let salted = hash.salt_password(password, &self.salt, self.iterations);
        is_equal(&hash.digest(&client_key(hash, &salted)), &self.stored_key)
    }
}

/// Returns a random salt.
pub fn new_salt() -> Vec<u8> {
    salt_as_text(random())
}

/// Returns 130 bits as a number in base 36. Kafka's tools make such salts, so ours cannot be told from theirs.
pub(crate) fn salt_as_text(mut number: [u8; 17]) -> Vec<u8> {
    number[0] &= 0b11;
    let mut digits = Vec::new();
    while number.iter().any(|byte| *byte != 0) {
        let mut remainder = 0;
        for byte in &mut number {
            let part = remainder << 8 | u32::from(*byte);
            *byte = u8::try_from(part / 36).unwrap_or(0);
            remainder = part % 36;
        }
        digits.extend(char::from_digit(remainder, 36));
    }
    digits.into_iter().rev().collect::<String>().into_bytes()
}

fn client_key(hash: Hash, salted: &[u8]) -> Vec<u8> {
    hash.hmac(salted, b"Client Key")
}

fn xor(a: &[u8], b: &[u8]) -> Vec<u8> {
    a.iter().zip(b).map(|(a, b)| a ^ b).collect()
}

/// Compares secrets in a time that does not depend on where they differ.
pub(crate) fn is_equal(a: &[u8], b: &[u8]) -> bool {
    verify_slices_are_equal(a, b).is_ok()
}

fn new_nonce() -> String {
    String::from_utf8_lossy(&new_salt()).into_owned()
}

/// Returns the name that a SASL message has in escaped form.
pub(crate) fn unescape(name: &str) -> Option<String> {
    let escapes = name.matches("=2C").count() + name.matches("=3D").count();
    (name.matches('=').count() == escapes).then(|| name.replace("=2C", ",").replace("=3D", "="))
}

/// The first message of a client.
#[derive(Debug)]
pub(crate) struct ClientFirst<'a> {
    pub(crate) user: String,
    header: &'a str,
    bare: &'a str,
    nonce: &'a str,
}

impl<'a> ClientFirst<'a> {
    /// Parses the message. An error says what is wrong with it.
    pub(crate) fn parse(message: &'a [u8]) -> Result<Self, &'static str> {
        const MALFORMED: &str = "the first SCRAM message is malformed";
        let text = str::from_utf8(message).map_err(|_| MALFORMED)?;
        let rest = text
            .strip_prefix("n,")
            .ok_or("SCRAM with channel binding is not supported")?;
        let (authorized, bare) = rest.split_once(',').ok_or(MALFORMED)?;
        let mut fields = bare.split(',');
        let mut field = |name| {
            fields
                .next()?
                .strip_prefix(name)
                .filter(|value| !value.is_empty())
        };
        let user = field("n=").and_then(unescape).ok_or(MALFORMED)?;
        let nonce = field("r=").ok_or(MALFORMED)?;
        if fields.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true")) {
            return Err("delegation tokens are not supported");
        }
        if !authorized.is_empty()
            && authorized.strip_prefix("a=").and_then(unescape).as_ref() != Some(&user)
        {
            return Err("the authorization id differs from the user");
        }
        let header = text.strip_suffix(bare).ok_or(MALFORMED)?;
        Ok(Self {
            user,
            header,
            bare,
            nonce,
        })
    }

    /// Returns the server's response, and the state in which it waits for the proof.
    pub(crate) fn challenge(self, hash: Hash, credential: Credential) -> (String, Challenge) {
        self.challenge_with(hash, credential, &new_nonce())
    }

    fn challenge_with(
        self,
        hash: Hash,
        credential: Credential,
        server_nonce: &str,
    ) -> (String, Challenge) {
        let nonce = format!("{}{server_nonce}", self.nonce);
        let salt = BASE64_STANDARD.encode(&credential.salt);
        let response = format!("r={nonce},s={salt},i={}", credential.iterations);
        let challenge = Challenge {
            messages: format!("{},{response}", self.bare),
            binding: BASE64_STANDARD.encode(self.header),
            user: self.user,
            hash,
            credential,
            nonce,
        };
        (response, challenge)
    }
}

/// A server that waits for the client's proof.
#[derive(Debug)]
pub(crate) struct Challenge {
    pub(crate) user: String,
    pub(crate) hash: Hash,
    pub(crate) credential: Credential,
    nonce: String,
    binding: String,
    /// The first two messages, which the proof signs.
    messages: String,
}

impl Challenge {
    /// Checks the last message of the client. Returns the server's signature if the proof is right.
    pub(crate) fn verify(&self, message: &[u8]) -> Option<String> {
        let (signed, proof) = str::from_utf8(message).ok()?.rsplit_once(",p=")?;
        let mut fields = signed.split(',');
        let (binding, nonce) = (
            fields.next()?.strip_prefix("c=")?,
            fields.next()?.strip_prefix("r=")?,
        );
        // librdkafka before 2.6.1 repeats its own nonce in front. Kafka refuses that; the proof covers the whole text anyway.
        if binding != self.binding || !nonce.ends_with(&self.nonce) {
            return None;
        }
        let (hash, all) = (self.hash, format!("{},{signed}", self.messages));
        let signature = hash.hmac(&self.credential.stored_key, all.as_bytes());
        let proof = BASE64_STANDARD
            .decode(proof)
            .ok()
            .filter(|proof| proof.len() == signature.len())?;
        is_equal(
            &hash.digest(&xor(&proof, &signature)),
            &self.credential.stored_key,
        )
        .then(|| {
            let signature = hash.hmac(&self.credential.server_key, all.as_bytes());
            format!("v={}", BASE64_STANDARD.encode(signature))
        })
    }
}

/// The client's side of a login.
#[derive(Debug)]
pub struct Client {
    hash: Hash,
    nonce: String,
    bare: String,
}

impl Client {
    /// Begins a login.
    pub fn new(hash: Hash, user: &str) -> Self {
        let (user, nonce) = (user.replace('=', "=3D").replace(',', "=2C"), new_nonce());
        Self {
            hash,
            bare: format!("n={user},r={nonce}"),
            nonce,
        }
    }

    /// Returns the first message.
    pub fn first(&self) -> String {
        format!("n,,{}", self.bare)
    }

    /// Returns the last message, and the response with which the server proves that it knows the credential. Returns `None` if the
    /// challenge is malformed.
    pub fn last(&self, challenge: &[u8], password: &str) -> Option<(String, String)> {
        let challenge = str::from_utf8(challenge).ok()?;
        let mut fields = challenge.split(',');
        let mut field = |name| fields.next()?.strip_prefix(name);
        let nonce = field("r=").filter(|nonce| nonce.starts_with(&self.nonce))?;
        let salt = BASE64_STANDARD.decode(field("s=")?).ok()?;
        let iterations = field("i=")?
            .parse()
            .ok()
            .filter(|count| ITERATIONS.contains(count))?;
        let hash = self.hash;
        let salted = hash.salt_password(password.as_bytes(), &salt, iterations);
        let credential = Credential::of_salted(hash, &salted, salt, iterations);
        let signed = format!("c=biws,r={nonce}");
        let all = format!("{},{challenge},{signed}", self.bare);
        let proof = xor(
            &client_key(hash, &salted),
            &hash.hmac(&credential.stored_key, all.as_bytes()),
        );
        let signature = hash.hmac(&credential.server_key, all.as_bytes());
        Some((
            format!("{signed},p={}", BASE64_STANDARD.encode(proof)),
            format!("v={}", BASE64_STANDARD.encode(signature)),
        ))
    }
}

/// Stores bytes as Base64.
pub(crate) mod as_base64 {
    use base64::{Engine, prelude::BASE64_STANDARD};
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(crate) fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        BASE64_STANDARD
            .decode(String::deserialize(from)?)
            .map_err(Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_rfc_7677_logs_in() {
        let salt = BASE64_STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let salted = Hash::Sha256.salt_password(b"pencil", &salt, 4096);
        let credential = Credential::of_salted(Hash::Sha256, &salted, salt, 4096);
        let first = ClientFirst::parse(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO").unwrap();
        let (response, challenge) =
            first.challenge_with(Hash::Sha256, credential, "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        assert_eq!(
            response,
            format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096")
        );
        let last = format!("c=biws,r={nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        let signature = challenge.verify(last.as_bytes());
        assert_eq!(
            signature.unwrap(),
            "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
        );
        assert_eq!(
            challenge.verify(last.replace("dHzb", "dHzc").as_bytes()),
            None
        );
    }

    #[test]
    fn a_proof_is_valid_for_one_exchange_only() {
        let credential = Credential::of_password(Hash::Sha512, "pä=,ss");
        let client = Client::new(Hash::Sha512, "a=b,c");
        let begin = || {
            let first = client.first();
            ClientFirst::parse(first.as_bytes())
                .unwrap()
                .challenge(Hash::Sha512, credential.clone())
        };
        let (response, challenge) = begin();
        assert_eq!(challenge.user, "a=b,c");
        let (last, signature) = client.last(response.as_bytes(), "pä=,ss").unwrap();
        assert_eq!(challenge.verify(last.as_bytes()), Some(signature));
        assert_eq!(begin().1.verify(last.as_bytes()), None);
    }

    #[test]
    fn malformed_first_messages_are_refused() {
        for message in [
            "",
            "p=tls-unique,,n=a,r=b",
            "n,,n=,r=b",
            "n,,n=a=b,r=c",
            "n,,n=a",
            "n,a=b,n=a,r=c",
            "n,,n=a,r=b,tokenauth=true",
        ] {
            assert!(ClientFirst::parse(message.as_bytes()).is_err(), "{message}");
        }
    }
}

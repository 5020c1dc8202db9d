//! The users, and the check of their passwords. An unknown user gets the same responses as a wrong password, after the same time.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::{
    random,
    scram::{Credential, Hash, ITERATIONS, as_base64, is_equal, salt_as_text},
};

/// The most passwords that are hashed at the same time. Wrong passwords must not take all cores.
const HASHING_MAX: usize = 1;
/// The most checks that have begun. Further ones wait, also those of remembered passwords: otherwise a client could guess faster than
/// passwords are hashed.
const CHECKS_MAX: usize = 64;

/// The credentials of a user.
pub type Credentials = BTreeMap<Hash, Credential>;

/// A random key. It is never printed.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretKey(#[serde(with = "as_base64")] Vec<u8>);

impl SecretKey {
    /// Returns a new key.
    pub fn random() -> Self {
        Self(random::<32>().into())
    }
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

/// All users that have a password.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Users {
    by_name: BTreeMap<String, Credentials>,
    /// The mechanism whose credential was set last, by user. A password that is sent as text is checked against this one: clients change
    /// one mechanism at a time, and the other one has the old password.
    latest: BTreeMap<String, Hash>,
    /// The key from which the salts of unknown users are derived. All nodes have the same.
    salt_key: SecretKey,
}

impl Users {
    /// Returns all users. Each has at least one credential.
    pub fn by_name(&self) -> &BTreeMap<String, Credentials> {
        &self.by_name
    }

    /// Returns a credential of a user.
    pub fn get(&self, user: &str, hash: Hash) -> Option<&Credential> {
        self.by_name.get(user)?.get(&hash)
    }

    /// Sets or removes a credential.
    pub fn set(&mut self, user: &str, hash: Hash, credential: Option<Credential>) {
        let own = self.by_name.entry(user.to_owned()).or_default();
        match credential {
            Some(credential) => own.insert(hash, credential),
            None => own.remove(&hash),
        };
        let latest = if own.contains_key(&hash) {
            Some(hash)
        } else {
            own.keys().next().copied()
        };
        if let Some(latest) = latest {
            self.latest.insert(user.to_owned(), latest);
        } else {
            self.latest.remove(user);
            self.by_name.remove(user);
        }
    }

    /// Sets the key for the salts of unknown users, unless there is one.
    pub fn init_salt_key(&mut self, key: SecretKey) {
        if self.salt_key.0.is_empty() {
            self.salt_key = key;
        }
    }

    /// Returns the credential of a user. For an unknown user, returns one that no password matches. Its salt is always the same, and it
    /// looks like that of a real user.
    pub(crate) fn credential_or_fake(&self, user: &str, hash: Hash) -> Credential {
        let seed = format!("{} {user}", hash.mechanism());
        let bytes = Hash::Sha512.hmac(&self.salt_key.0, seed.as_bytes());
        let models: Vec<&Credential> = self
            .by_name
            .values()
            .filter_map(|own| own.get(&hash))
            .collect();
        let choice = u16::from_be_bytes(bytes.last_chunk().copied().unwrap_or_default());
        let model = usize::from(choice)
            .checked_rem(models.len())
            .and_then(|at| models.get(at));
        let salt = match model {
            Some(model) if !model.salt.iter().all(u8::is_ascii_alphanumeric) => {
                bytes.iter().copied().take(model.salt.len()).collect()
            }
            _ => salt_as_text(bytes.first_chunk().copied().unwrap_or_default()),
        };
        let fake = Credential {
            iterations: model.map_or(*ITERATIONS.start(), |model| model.iterations),
            salt,
            stored_key: Vec::new(),
            server_key: Vec::new(),
        };
        self.get(user, hash).cloned().unwrap_or(fake)
    }
}

/// Checks passwords that clients send as text. Hashing takes milliseconds, so right passwords are remembered.
#[derive(Debug)]
pub struct PasswordChecker {
    key: SecretKey,
    /// For each user, an HMAC of the last right password and its credential.
    known: Mutex<HashMap<String, Vec<u8>>>,
    hashing: Semaphore,
    checks: Semaphore,
}

impl Default for PasswordChecker {
    fn default() -> Self {
        Self {
            key: SecretKey::random(),
            known: Mutex::default(),
            hashing: Semaphore::new(HASHING_MAX),
            checks: Semaphore::new(CHECKS_MAX),
        }
    }
}

impl PasswordChecker {
    /// Returns whether a password is the latest one of the user. The caller must await the result, or the limits of hashing do not hold.
    pub async fn check(&self, users: &Users, user: &str, password: &[u8]) -> bool {
        let _turn = self.checks.acquire().await;
        let hash = users.latest.get(user).copied().unwrap_or(Hash::Sha512);
        let credential = users
            .get(user, hash)
            .cloned()
            .unwrap_or_else(|| users.credential_or_fake(user, hash));
        let tag = Hash::Sha256.hmac(
            &Hash::Sha256.hmac(&self.key.0, &credential.stored_key),
            password,
        );
        let is_known = || {
            self.known
                .lock()
                .get(user)
                .is_some_and(|known| is_equal(known, &tag))
        };
        if is_known() {
            return true;
        }
        let _permit = self.hashing.acquire().await;
        // Many connections of one client wait here together.
        if is_known() {
            return true;
        }
        let password = password.to_vec();
        let check = move || credential.has_password(hash, &password);
        let is_right = tokio::task::spawn_blocking(check).await.unwrap_or(false);
        if is_right {
            let mut known = self.known.lock();
            known.retain(|user, _| users.by_name.contains_key(user));
            known.insert(user.to_owned(), tag);
        }
        is_right
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(password: &str) -> Users {
        let mut users = Users::default();
        users.init_salt_key(SecretKey::random());
        users.set(
            "alice",
            Hash::Sha512,
            Some(Credential::of_password(Hash::Sha512, password)),
        );
        users
    }

    #[tokio::test]
    async fn a_remembered_password_ends_with_its_credential() {
        let (checker, old) = (PasswordChecker::default(), users("old"));
        assert!(checker.check(&old, "alice", b"old").await);
        assert!(checker.check(&old, "alice", b"old").await);
        assert!(!checker.check(&old, "alice", b"").await);
        assert!(!checker.check(&old, "bob", b"old").await);
        assert!(!checker.check(&users("new"), "alice", b"old").await);
        assert!(!checker.check(&Users::default(), "alice", b"old").await);
        let mut changed = old;
        changed.set(
            "alice",
            Hash::Sha256,
            Some(Credential::of_password(Hash::Sha256, "new")),
        );
        assert!(!checker.check(&changed, "alice", b"old").await);
        assert!(checker.check(&changed, "alice", b"new").await);
    }

    #[test]
    fn an_unknown_user_looks_like_a_known_one() {
        let mut users = users("secret");
        let salt = |users: &Users, user| users.credential_or_fake(user, Hash::Sha512).salt;
        assert_eq!(salt(&users, "bob"), salt(&users, "bob"));
        assert_ne!(salt(&users, "bob"), salt(&users, "carol"));
        assert!(salt(&users, "bob").iter().all(u8::is_ascii_alphanumeric));
        let binary = Credential::of_salted(Hash::Sha512, b"salted", vec![0xff; 32], 8192);
        users.set("alice", Hash::Sha512, Some(binary));
        let fake = users.credential_or_fake("bob", Hash::Sha512);
        assert_eq!((fake.salt.len(), fake.iterations), (32, 8192));
    }
}

//! Decides who a client is, what it may do, and how much: TLS, SASL, ACLs and quotas, by Kafka's rules.
//!
//! ```text
//! connection ──▶ tls ──▶ sasl ──▶ Session ──▶ acl, quota
//!                         │
//!                         └──▶ scram, users (passwords), oauth (tokens)
//! ```
//! This crate does not know Kafka's messages. Users, ACLs and quotas are values that the broker keeps in its metadata.

pub mod acl;
pub mod client_settings;
pub mod http_client;
mod listener;
pub mod oauth;
pub mod properties;
pub mod quota;
pub mod sasl;
pub mod scram;
pub mod secret;
mod session;
pub mod tls;
pub mod users;

pub use listener::{Listener, Protocol};
pub use session::{ANONYMOUS, Session, principal_of};

/// Returns random bytes for salts, nonces and keys.
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    // AWS-LC ends the process if the kernel has no random numbers, so this does not fail.
    assert!(
        aws_lc_rs::rand::fill(&mut bytes).is_ok(),
        "the kernel has no random numbers"
    );
    bytes
}

//! The identity of a connected client.

use std::{net::IpAddr, sync::Arc};

use serde::{Deserialize, Serialize};

/// The user of a client that has not logged in.
pub const ANONYMOUS: &str = "ANONYMOUS";
const USER: &str = "User:";

/// Returns the principal of a user, as ACLs name it.
pub fn principal_of(user: &str) -> String {
    format!("{USER}{user}")
}

/// A client, and how it has logged in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// `User:` and the name of the user.
    pub principal: String,
    /// The address of the client.
    pub address: IpAddr,
    /// The name of the listener that the client is connected to.
    pub listener: Arc<str>,
    /// A SASL mechanism, `certificate` or `none`.
    pub mechanism: String,
}

impl Session {
    /// Returns the session of a client that has not logged in.
    pub fn anonymous(listener: &Arc<str>, address: IpAddr) -> Self {
        Self {
            principal: principal_of(ANONYMOUS),
            // A listener that accepts IPv6, too, reports an IPv4 client as `::ffff:…`.
            address: address.to_canonical(),
            listener: Arc::clone(listener),
            mechanism: "none".into(),
        }
    }

    /// Returns this session after a login.
    #[must_use]
    pub fn logged_in(&self, user: &str, mechanism: &str) -> Self {
        Self {
            principal: principal_of(user),
            mechanism: mechanism.into(),
            ..self.clone()
        }
    }

    /// Returns the name of the user.
    pub fn user(&self) -> &str {
        self.principal.strip_prefix(USER).unwrap_or(&self.principal)
    }
}

//! The configuration of the console, which the node passes to it at start-up.

/// How users log in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Login {
    /// Users do not log in.
    None,
    /// Users enter a password or a token.
    Form,
    /// Browsers present a certificate.
    Certificate,
}

/// The settings of a console.
#[derive(Clone, Debug)]
pub struct Options {
    /// The id of the node.
    pub node_id: i32,
    /// The version of the node.
    pub version: &'static str,
    /// Whether all changes are refused.
    pub is_read_only: bool,
    /// Whether the HTTP port has TLS.
    pub has_tls: bool,
    /// How users log in.
    pub login: Login,
    /// The host names of the node.
    pub hosts: Vec<String>,
    /// The origin under which browsers reach the console through a proxy.
    pub public_origin: Option<String>,
}

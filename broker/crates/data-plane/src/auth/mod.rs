//! Applies TLS, logins, ACLs and quotas to the clients of this node. The rules are in the crate `security`.
//!
//! ```text
//! settings ──▶ listeners ──▶ connection ──▶ Session ──▶ Caller ──▶ handler
//!                                                         ▲ │
//! metadata: users, ACLs, quotas ──────────────────────────┘ ├──▶ audit
//!                                                           └──▶ throttle
//! ```
//! gRPC and HTTP get their connections from [`Acceptor`], and log in with each request ([`header_login`]).

mod acceptor;
mod audit;
mod caller;
pub mod connection;
pub mod header_login;
mod listeners;
mod throttle;

use std::sync::Arc;

use tokio::sync::Semaphore;

pub use self::{
    acceptor::Acceptor, caller::Caller, connection::Connection, listeners::OpenListeners,
    throttle::Throttle,
};
use settings::{AccessConfig, Config};
use telemetry::SecurityMetrics;

use self::{audit::Audit, throttle::Meters};

/// The most logins of gRPC and HTTP that are checked at the same time.
const HEADER_LOGINS_MAX: usize = 64;

/// The state of logins, ACLs and quotas that belongs to this node.
#[derive(Debug)]
pub struct Auth {
    /// The TLS and the logins of the listeners.
    pub listeners: OpenListeners,
    /// Logs logins and decisions.
    pub(crate) audit: Audit,
    /// Measures the clients that have quotas.
    pub(crate) meters: Meters,
    header_logins: Arc<Semaphore>,
    config: AccessConfig,
    /// Whether the node has logins or ACLs. If not, every client may do everything, and nothing is audited.
    is_protected: bool,
}

impl Auth {
    /// Returns the state of a node that starts.
    pub fn new(config: &Config, listeners: OpenListeners, metrics: &SecurityMetrics) -> Self {
        let has_logins = config
            .listeners
            .all()
            .any(|listener| listener.protection.requires_login);
        Self {
            listeners,
            audit: Audit::new(metrics.clone()),
            meters: Meters::new(config.access.quota_windows, metrics.clone()),
            header_logins: Arc::new(Semaphore::new(HEADER_LOGINS_MAX)),
            config: config.access.clone(),
            is_protected: has_logins || config.access.has_authorizer,
        }
    }

    /// Returns whether ACLs are in force.
    pub fn has_authorizer(&self) -> bool {
        self.config.has_authorizer
    }

    /// Returns whether the node has logins or ACLs.
    pub fn is_protected(&self) -> bool {
        self.is_protected
    }
}

//! Reports why the start of a node waits for other nodes.

use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

use super::member::ClusterMember;

/// Nodes that start together wait for each other a little. That is not logged.
const QUIET: Duration = Duration::from_secs(3);

/// A step of the start that may have to wait.
pub(super) struct Waiting<'a> {
    member: &'a ClusterMember,
    message: &'static str,
    began: Instant,
    logged: String,
}

impl<'a> Waiting<'a> {
    /// Begins a step. Its reasons are logged with this message.
    pub(super) fn new(member: &'a ClusterMember, message: &'static str) -> Self {
        Self {
            member,
            message,
            began: Instant::now(),
            logged: String::new(),
        }
    }

    /// Returns whether the step takes longer than it does when all is well.
    pub(super) fn is_long(&self) -> bool {
        self.began.elapsed() > QUIET
    }

    /// Shows a reason in `/readyz` and to the other nodes. Logs it if it is new, and the step takes long.
    pub(super) fn report(&mut self, why: String) {
        self.member.set_waits_for(&why);
        if why != self.logged && self.is_long() {
            warn!(why, "{}", self.message);
            self.logged = why;
        }
    }
}

//! Reports why the start of a node waits.

use std::time::Duration;

use tokio::{sync::watch, time::Instant};
use tracing::warn;

/// Nodes that start together wait for each other a little. That is not logged.
const QUIET: Duration = Duration::from_secs(3);
/// The pause between two attempts during that time.
const SHORT_PAUSE: Duration = Duration::from_millis(100);
/// The pause between later attempts.
const LONG_PAUSE: Duration = Duration::from_millis(500);

/// Why the start of a node waits; empty if it does not. `/readyz`, the other nodes and systemd show it. Clones share the text.
#[derive(Clone, Debug, Default)]
pub struct WaitReason(watch::Sender<String>);

impl WaitReason {
    /// Returns the text.
    pub fn get(&self) -> String {
        self.0.borrow().clone()
    }

    /// Returns a receiver for changes of the text.
    pub fn subscribe(&self) -> watch::Receiver<String> {
        self.0.subscribe()
    }

    fn set(&self, why: &str) {
        self.0.send_if_modified(|text| {
            let is_new = text != why;
            why.clone_into(text);
            is_new
        });
    }
}

/// A step of the start that may have to wait. Its reason is withdrawn when this is dropped.
pub(super) struct StartupWait<'a> {
    reason: &'a WaitReason,
    message: &'static str,
    began: Instant,
    logged: String,
}

impl<'a> StartupWait<'a> {
    /// Begins a step. Its reasons are logged with this message.
    pub(super) fn new(reason: &'a WaitReason, message: &'static str) -> Self {
        Self {
            reason,
            message,
            began: Instant::now(),
            logged: String::new(),
        }
    }

    /// Returns how long the step has taken.
    pub(super) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Returns whether the step takes longer than it does when all is well.
    pub(super) fn is_long(&self) -> bool {
        self.elapsed() > QUIET
    }

    /// Shows a reason. Logs it if it is new, and the step takes long.
    pub(super) fn report(&mut self, why: String) {
        self.reason.set(&why);
        if why != self.logged && self.is_long() {
            warn!(why, "{}", self.message);
            self.logged = why;
        }
    }

    /// Waits before the next attempt.
    pub(super) async fn pause(&self) {
        let pause = if self.is_long() {
            LONG_PAUSE
        } else {
            SHORT_PAUSE
        };
        tokio::time::sleep(pause).await;
    }
}

impl Drop for StartupWait<'_> {
    fn drop(&mut self) {
        self.reason.set("");
    }
}

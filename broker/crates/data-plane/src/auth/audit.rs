//! The audit log: lines of the logger `audit` for failed logins, denied operations, and changes.

use std::{collections::HashMap, time::Duration};

use kafka_compat::service::LoginEvent;
use parking_lot::Mutex;
use security::{
    Session,
    acl::{Decision, Operation, Resource},
};
use telemetry::{AUDIT, SecurityMetrics};
use tokio::time::Instant;
use tracing::{debug, info};

use super::Caller;

/// A repeated refusal is logged once in this time. The next line of any refusal says how many were left out.
const WINDOW: Duration = Duration::from_secs(10);
/// The most refusals of one user or address that are logged in a window.
const LINES_MAX: usize = 100;
/// The most users or addresses whose refusals are logged in a window.
const SOURCES_MAX: usize = 100;
/// The longest name of a resource in a line, in bytes.
const NAME_BYTES_MAX: usize = 256;

/// Writes the audit log, and counts its events in the metrics.
#[derive(Debug)]
pub(crate) struct Audit {
    metrics: SecurityMetrics,
    // Strangers cause failed logins. They must not be able to keep the refusals of users out of the log.
    failed_logins: Mutex<Limiter>,
    denied: Mutex<Limiter>,
}

impl Audit {
    pub(super) fn new(metrics: SecurityMetrics) -> Self {
        Self {
            metrics,
            failed_logins: Mutex::default(),
            denied: Mutex::default(),
        }
    }

    /// Logs the end of a login.
    pub(crate) fn login(&self, session: &Session, event: LoginEvent<'_>) {
        let Session {
            principal,
            address,
            listener,
            mechanism,
        } = session;
        let listener = &**listener;
        match event {
            LoginEvent::Succeeded => {
                self.metrics.login(listener, "succeeded");
                debug!(target: AUDIT, principal, mechanism, listener, %address, "logged in");
            }
            LoginEvent::Expired => self.metrics.login(listener, "expired"),
            LoginEvent::Failed(error) => {
                self.metrics.login(listener, "failed");
                let (user, cause) = (&error.user, &error.cause);
                let line = format!("{user} {cause}");
                if let Some(left_out) =
                    self.failed_logins
                        .lock()
                        .next(&address.to_string(), line, Instant::now())
                {
                    info!(target: AUDIT, user, mechanism, listener, %address, cause, left_out, "login failed");
                }
            }
        }
    }

    /// Logs a decision. Allowed operations that change nothing but records are logged at the level DEBUG.
    pub(super) fn decision(
        &self,
        caller: &Caller,
        operation: Operation,
        resource: Resource<'_>,
        decision: Decision<'_>,
    ) {
        let (name, _) = resource
            .name
            .split_at(resource.name.floor_char_boundary(NAME_BYTES_MAX));
        let resource = Resource { name, ..resource };
        let Session {
            principal,
            address,
            listener,
            mechanism,
        } = caller.session();
        macro_rules! log {
            ($level:ident, $($rest:tt)*) => {
                $level!(target: AUDIT, principal, mechanism, listener = &**listener, %address, client_id = &*caller.client_id(),
                    api = caller.api_name(), %operation, resource = resource.to_string(), rule = decision.rule.to_string(), $($rest)*)
            };
        }
        if !decision.allowed {
            self.metrics.denied(resource.kind.name());
            let line = format!("{operation} {resource}");
            if let Some(left_out) = self.denied.lock().next(principal, line, Instant::now()) {
                log!(info, left_out, "denied");
            }
        } else if matches!(
            operation,
            Operation::Create | Operation::Delete | Operation::Alter | Operation::AlterConfigs
        ) {
            log!(info, "allowed");
        } else {
            log!(debug, "allowed");
        }
    }
}

/// Logs a change. `change` must not have secrets.
pub(super) fn change(caller: &Caller, change: &str) {
    let Session {
        principal,
        address,
        listener,
        ..
    } = caller.session();
    info!(target: AUDIT, principal, listener = &**listener, %address, api = caller.api_name(), change, "changed");
}

/// The lines of each user or address, each with how often it was left out.
type Lines = HashMap<String, HashMap<String, u64>>;

/// Limits lines, so that a client that repeats its request cannot fill the disk.
#[derive(Debug, Default)]
struct Limiter {
    began: Option<Instant>,
    current: Lines,
    /// Lines that were left out in earlier windows, or because a window was full.
    overflow: u64,
}

impl Limiter {
    /// Returns whether a line is logged now: `Some` has the number of lines that were left out before it.
    fn next(&mut self, source: &str, line: String, now: Instant) -> Option<u64> {
        if self
            .began
            .is_none_or(|began| now.duration_since(began) >= WINDOW)
        {
            self.began = Some(now);
            let ended = std::mem::take(&mut self.current);
            self.overflow += ended.values().flat_map(HashMap::values).sum::<u64>();
        }
        if self.current.len() == SOURCES_MAX && !self.current.contains_key(source) {
            self.overflow += 1;
            return None;
        }
        let lines = self.current.entry(source.to_owned()).or_default();
        if let Some(left_out) = lines.get_mut(&line) {
            *left_out += 1;
            return None;
        }
        if lines.len() == LINES_MAX {
            self.overflow += 1;
            return None;
        }
        lines.insert(line, 0);
        Some(std::mem::take(&mut self.overflow))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_line_is_counted_and_a_user_does_not_hide_others() {
        let (start, mut limiter) = (Instant::now(), Limiter::default());
        assert_eq!(
            (0..50)
                .filter_map(|_| limiter.next("u", "a".into(), start))
                .count(),
            1
        );
        assert_eq!(limiter.next("u", "b".into(), start), Some(0));
        assert_eq!(limiter.next("u", "a".into(), start + WINDOW), Some(49));
        let logged = (0..1_000).filter_map(|n| limiter.next("u", n.to_string(), start + WINDOW));
        assert_eq!(logged.count(), LINES_MAX - 1);
        assert!(limiter.next("v", "a".into(), start + WINDOW).is_some());
        assert_eq!(limiter.next("v", "a".into(), start + WINDOW), None);
        assert_eq!(limiter.next("w", "c".into(), start + WINDOW * 5), Some(1));
    }
}

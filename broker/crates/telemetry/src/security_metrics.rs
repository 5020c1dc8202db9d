//! Metrics of TLS, logins, ACLs and quotas.

use std::time::Duration;

use prometheus::{IntCounterVec, IntGaugeVec};

use crate::register::Register;

/// Metrics of TLS, logins, ACLs and quotas. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SecurityMetrics {
    logins: IntCounterVec,
    denied: IntCounterVec,
    throttled_ms: IntCounterVec,
    expiry: IntGaugeVec,
    node_connections: IntCounterVec,
}

impl SecurityMetrics {
    pub(super) fn new(r: &Register<'_>) -> Result<Self, prometheus::Error> {
        Ok(Self {
            logins: r.counters(
                "chronos_logins_total",
                "Logins by result: succeeded, failed, or expired because the client did not renew it. Of gRPC and HTTP, only failed ones are counted.",
                &["listener", "result"],
            )?,
            denied: r.counters("chronos_authorization_denied_total", "Operations that the ACLs have denied.", &["resource_type"])?,
            throttled_ms: r.counters("chronos_quota_throttled_milliseconds_total", "Time for which clients were delayed because of a quota.", &["quota"])?,
            expiry: r.gauges("chronos_tls_certificate_expiry_seconds", "Time until the certificate of a listener expires.", &["listener"])?,
            node_connections: r.counters("chronos_cluster_connections_total", "Connections of other nodes that were accepted.", &["encrypted"])?,
        })
    }

    /// Counts a login.
    pub fn login(&self, listener: &str, result: &str) {
        self.logins.with_label_values(&[listener, result]).inc();
    }

    /// Counts a denied operation.
    pub fn denied(&self, resource_type: &str) {
        self.denied.with_label_values(&[resource_type]).inc();
    }

    /// Counts the delay of a client.
    pub fn throttled(&self, quota: &str, delay: Duration) {
        let ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        self.throttled_ms.with_label_values(&[quota]).inc_by(ms);
    }

    /// Sets the time until a certificate expires.
    pub fn certificate(&self, listener: &str, seconds_left: i64) {
        self.expiry.with_label_values(&[listener]).set(seconds_left);
    }

    /// Sets the number of connections that other nodes have opened.
    pub fn node_connections(&self, is_encrypted: bool, count: u64) {
        let counter = self
            .node_connections
            .with_label_values(&[is_encrypted.to_string()]);
        counter.inc_by(count.saturating_sub(counter.get()));
    }
}

//! Reports certificates that expire soon, or whose files cannot be read.

use data_plane::Broker;
use serde::{Deserialize, Serialize};

use super::{Problem, Reason, problem};
use crate::report::Reports;

/// A certificate is reported this long before its end.
const NOTICE_S: i64 = 14 * 86_400;
/// A short-lived one is reported in this last part of its life. Issuers usually renew it when a third is left.
const NOTICE_SHARE: i64 = 5;

/// The state of a listener's certificate.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Certificate {
    /// The name of the listener.
    pub listener: String,
    /// The seconds until the first certificate of the chain expires.
    pub left_s: i64,
    lifetime_s: i64,
    reload_error: Option<String>,
}

impl Certificate {
    /// Returns the certificates of this node.
    pub fn all(broker: &Broker) -> Vec<Self> {
        let now_s = (broker.clock.wall().0 - broker.clock.moved_ms()) / 1_000;
        let listeners = broker.auth.listeners.with_tls();
        listeners
            .map(|(listener, tls)| Self {
                listener: listener.to_owned(),
                left_s: tls.expires_at() - now_s,
                lifetime_s: tls.lifetime_s(),
                reload_error: tls.reload_error(),
            })
            .collect()
    }

    fn expiry(&self) -> Option<Problem> {
        let when = match self.left_s {
            left if left > NOTICE_S.min(self.lifetime_s / NOTICE_SHARE) => return None,
            ..=0 => "has expired".into(),
            left => format!("expires within {} h", left / 3_600 + 1),
        };
        let why = format!(
            "the certificate of the listener {} {when}; replace its files, which needs no restart",
            self.listener
        );
        Some(problem(Reason::CertificateExpires, "", why))
    }

    fn failure(&self) -> Option<Problem> {
        let why = format!(
            "the listener {} keeps its earlier certificate, and a start would fail: {}",
            self.listener,
            self.reload_error.as_ref()?
        );
        Some(problem(Reason::CertificateNotLoaded, "", why))
    }
}

/// Returns the first problem of each kind and node. Listeners mostly share their files.
pub(super) fn problems(reports: &Reports) -> impl Iterator<Item = Problem> {
    reports.iter().flat_map(|(node, report)| {
        let all = || report.iter().flat_map(|report| &report.certificates);
        let found = [
            all().find_map(Certificate::expiry),
            all().find_map(Certificate::failure),
        ];
        found.into_iter().flatten().map(|problem| Problem {
            node: Some(*node),
            ..problem
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_reported_only_after_its_usual_renewal() {
        for (left_h, lifetime_h, is_reported) in [
            (360, 8_760, false),
            (300, 8_760, true),
            (8, 24, false),
            (4, 24, true),
            (-1, 24, true),
        ] {
            let certificate = Certificate {
                listener: "SSL".into(),
                left_s: left_h * 3_600,
                lifetime_s: lifetime_h * 3_600,
                reload_error: None,
            };
            assert_eq!(
                certificate.expiry().is_some(),
                is_reported,
                "{certificate:?}"
            );
        }
    }
}

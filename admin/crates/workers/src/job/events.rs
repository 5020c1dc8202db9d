//! Collects what librdkafka reports about the target while the worker does something else.

use std::sync::{Mutex, MutexGuard, PoisonError};

use rdkafka::{
    ClientContext,
    config::RDKafkaLogLevel,
    consumer::ConsumerContext,
    error::{KafkaError, RDKafkaErrorCode as Code},
    message::DeliveryResult,
    producer::ProducerContext,
};

/// The reports of one client.
#[derive(Debug, Default)]
pub(crate) struct Events(Mutex<Reports>);

#[derive(Debug, Default)]
struct Reports {
    connection: Option<String>,
    authentication: Option<String>,
    delivery: Option<Code>,
}

impl Events {
    fn reports(&self) -> MutexGuard<'_, Reports> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns why the last connection failed.
    pub(crate) fn connection_failure(&self) -> Option<String> {
        self.reports().connection.clone()
    }

    /// Forgets why connections and logins failed, because the target has answered.
    pub(crate) fn forget_connection_failures(&self) {
        let mut reports = self.reports();
        reports.connection = None;
        reports.authentication = None;
    }

    /// Returns why the target refused the credentials.
    pub(crate) fn authentication_failure(&self) -> Option<String> {
        self.reports().authentication.clone()
    }

    /// Returns why a record of the transaction was not written, if one was not.
    pub(crate) fn delivery_failure(&self) -> Option<Code> {
        self.reports().delivery
    }

    /// Forgets the failures of the last transaction.
    pub(crate) fn forget_delivery_failure(&self) {
        self.reports().delivery = None;
    }
}

/// Returns whether the target will refuse the record again.
pub(crate) fn is_refusal(code: Code) -> bool {
    matches!(
        code,
        Code::MessageSizeTooLarge
            | Code::MessageBatchTooLarge
            | Code::InvalidMessageSize
            | Code::InvalidRecord
            | Code::InvalidTimestamp
            | Code::InvalidTopic
            | Code::UnknownTopicOrPartition
            | Code::UnknownTopic
            | Code::UnknownPartition
            | Code::TopicAuthorizationFailed
    )
}

/// Returns whether a reader can continue after this error. For example, librdkafka would skip a batch with a wrong checksum.
pub(crate) fn is_transient(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(
            Code::AllBrokersDown
                | Code::BrokerTransportFailure
                | Code::Resolve
                | Code::OperationTimedOut
                | Code::GroupAuthorizationFailed
        )
    )
}

/// Returns whether a login has failed before the target saw the credentials. librdkafka has the same code for both.
fn is_outage(reason: &str) -> bool {
    reason.contains("Failed to acquire SASL OAUTHBEARER token")
        || (reason.contains("handshake failed") && !reason.contains("Unsupported SASL mechanism"))
}

/// Shortens a reason of librdkafka to what helps.
fn readable(reason: &str) -> String {
    if reason.contains("Invalid response size") {
        return "it does not speak Kafka's protocol; check --to or --from, and security.protocol (-c)"
            .into();
    }
    if reason.contains("closed by peer") {
        return "it closed the connection; if this lasts, check security.protocol, and set message.max.bytes below its socket.request.max.bytes (-c)".into();
    }
    let text = reason.split(" (after ").next().unwrap_or(reason);
    let (address, cause) = text.split_once(": ").unwrap_or(("", text));
    // The message names the address already.
    if address.ends_with("/bootstrap") {
        cause.to_owned()
    } else {
        text.to_owned()
    }
}

impl ClientContext for Events {
    /// Reads log lines because a connection that the target closes is not reported otherwise.
    fn log(&self, _: RDKafkaLogLevel, facility: &str, line: &str) {
        if facility == "FAIL" {
            let reason = line.split_once("]: ").map_or(line, |(_, reason)| reason);
            self.reports().connection = Some(readable(reason));
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        let mut reports = self.reports();
        match error.rdkafka_error_code() {
            Some(Code::Authentication | Code::SaslAuthenticationFailed) if !is_outage(reason) => {
                reports.authentication = Some(readable(reason));
            }
            // Follows an error that names the cause.
            Some(Code::AllBrokersDown) => {}
            _ => reports.connection = Some(readable(reason)),
        }
    }
}

impl ConsumerContext for Events {}

impl ProducerContext for Events {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let Err((error, _)) = result else { return };
        let code = error.rdkafka_error_code().unwrap_or(Code::Unknown);
        let mut reports = self.reports();
        // The records behind a refused one fail, too, with codes that say less.
        if reports.delivery.is_none() || is_refusal(code) || code == Code::PolicyViolation {
            reports.delivery = Some(code);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_of_the_target_counts_as_wrong_credentials() {
        for (reason, is_refused) in [
            (
                "Failed to acquire SASL OAUTHBEARER token: Failed to connect",
                false,
            ),
            (
                "h:1/1: SASL PLAIN mechanism handshake failed: Local: Timed out",
                false,
            ),
            (
                "h:1/1: SASL PLAIN mechanism handshake failed: Broker: Unsupported SASL mechanism",
                true,
            ),
            (
                "h:1/1: SASL authentication error: Authentication failed",
                true,
            ),
        ] {
            let events = Events::default();
            events.error(KafkaError::Global(Code::Authentication), reason);
            assert_eq!(
                events.authentication_failure().is_some(),
                is_refused,
                "{reason}"
            );
            assert_eq!(
                events.connection_failure().is_some(),
                !is_refused,
                "{reason}"
            );
        }
    }

    #[test]
    fn reasons_are_shortened() {
        for (reason, expected) in [
            (
                "h:1/bootstrap: Connect to ipv4#1.2.3.4:1 failed: Connection refused (after 0ms in state CONNECT)",
                "Connect to ipv4#1.2.3.4:1 failed: Connection refused",
            ),
            ("h:1/2: Disconnected", "h:1/2: Disconnected"),
            ("odd", "odd"),
        ] {
            assert_eq!(readable(reason), expected);
        }
        assert!(readable("x: Invalid response size 7 (0..1)").contains("--to"));
    }
}

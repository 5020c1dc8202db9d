//! The ways in which writing to the target fails.

use std::time::Duration;

use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use tokio::time::Instant;

use super::cause::Cause;
use crate::job::events;

/// Why a call of the target did not succeed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The target refuses a record of the transaction, and will refuse it again. Nothing is committed.
    Refused(Cause),
    /// The target or the connection has a problem that will pass. It is unknown whether the transaction is committed: the stored progress tells.
    Interrupted(String),
    /// The target answers with `POLICY_VIOLATION`. Azure Event Hubs does so while it throttles a producer.
    Throttled,
    /// Another producer has the same transactional id, or the target has ended a transaction that took too long.
    Fenced,
    /// The target refuses the login. A worker that has been logged in waits until its file has the new secret.
    Login(String),
    /// The node does not answer.
    Source(String),
    /// The worker cannot go on.
    Final(String),
}

/// Returns whether an error code means [`Failure::Fenced`].
pub(super) const fn is_fenced(code: Code) -> bool {
    matches!(
        code,
        Code::Fenced
            | Code::ProducerFenced
            | Code::InvalidProducerEpoch
            | Code::InvalidTransactionalState
    )
}

impl Failure {
    /// Returns the cause for a message.
    pub(super) fn cause(&self) -> &str {
        match self {
            Self::Refused(cause) => &cause.text,
            Self::Interrupted(why) | Self::Login(why) | Self::Source(why) | Self::Final(why) => why,
            Self::Throttled => THROTTLED,
            Self::Fenced => "the target has ended a transaction that took too long",
        }
    }

    /// Classifies an error of the producer. `delivery` is the reason why a record was not written, if one was not.
    pub(super) fn new(error: &KafkaError, delivery: Option<Code>) -> Self {
        let code = error.rdkafka_error_code().unwrap_or(Code::Unknown);
        let mut codes = delivery.into_iter().chain([code]);
        if let Some(refusal) = codes.find(|code| events::is_refusal(*code)) {
            return Self::Refused(Cause::of(refusal));
        }
        if [delivery, Some(code)].contains(&Some(Code::PolicyViolation)) {
            return Self::Throttled;
        }
        match code {
            _ if is_fenced(code) => Self::Fenced,
            Code::TransactionalIdAuthorizationFailed
            | Code::ClusterAuthorizationFailed
            | Code::UnsupportedFeature
            | Code::UnsupportedVersion => Self::Final(Cause::of(code).text),
            _ => match error {
                KafkaError::Transaction(error) => Self::Interrupted(error.string()),
                other => Self::Interrupted(other.to_string()),
            },
        }
    }
}

/// The cause of [`Failure::Throttled`].
pub(super) const THROTTLED: &str =
    "it throttles the worker, or one of its policies forbids a record (POLICY_VIOLATION)";
/// After this time, a fault that mostly passes counts as the refusal of each record.
const FAULT_MAX: Duration = Duration::from_mins(5);
/// A fault has ended after this time without a further answer of its kind. Refused records are tried again more often.
const FAULT_GAP: Duration = Duration::from_mins(2);

/// The first and the last time of a fault that mostly passes: throttling, or a missing topic.
#[derive(Debug, Default)]
pub(super) struct Fault(Option<(Instant, Instant)>);

impl Fault {
    /// Notes that the fault occurs. Returns whether it has lasted too long.
    pub(super) fn has_lasted(&mut self, now: Instant) -> bool {
        let running = self.0.filter(|(_, last)| now - *last < FAULT_GAP);
        let first = running.map_or(now, |(first, _)| first);
        self.0 = Some((first, now));
        now - first >= FAULT_MAX
    }

    /// Turns throttling that does not end into the refusal of a record.
    pub(super) fn classify(&mut self, failure: Failure, now: Instant) -> Failure {
        match failure {
            Failure::Throttled if self.has_lasted(now) => {
                Failure::Refused(Cause::of(Code::PolicyViolation))
            }
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_violation_refuses_a_record_only_after_minutes() {
        let mut throttling = Fault::default();
        let start = Instant::now();
        let refusals = [0, 1, 2, 3, 4, 5, 6, 9].map(|minute| {
            let failure = Failure::new(&KafkaError::MessageProduction(Code::PolicyViolation), None);
            matches!(
                throttling.classify(failure, start + Duration::from_mins(minute)),
                Failure::Refused(_)
            )
        });
        assert_eq!(
            refusals,
            [false, false, false, false, false, true, true, false]
        );
    }

    #[test]
    fn errors_are_classified_by_what_helps() {
        let failure = |code, refusal| Failure::new(&KafkaError::MessageProduction(code), refusal);
        let too_large = failure(Code::MessageSizeTooLarge, None);
        assert!(
            matches!(too_large, Failure::Refused(cause) if cause.text.contains("max.message.bytes"))
        );
        let refused = failure(Code::PurgeQueue, Some(Code::UnknownTopicOrPartition));
        assert!(matches!(refused, Failure::Refused(_)));
        assert!(matches!(failure(Code::Fenced, None), Failure::Fenced));
        let no_transactions = failure(Code::UnsupportedFeature, None);
        assert!(matches!(no_transactions, Failure::Final(why) if why.contains("--at-least-once")));
        let passing = failure(Code::OperationTimedOut, None);
        assert!(matches!(passing, Failure::Interrupted(_)));
    }
}

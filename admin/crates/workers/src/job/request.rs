//! The requests of operators as workers do them, and their outcomes. Workers store these types. **This is a disk format.**

use std::collections::BTreeMap;

use proto::admin::v1 as pb;
use serde::{Deserialize, Serialize};

const FAILURES_MAX: u32 = 5;

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) request_id: i64,
    pub(crate) has_failed: bool,
    pub(crate) message: String,
}

impl Outcome {
    /// Returns the outcome of a request, and logs it. The error is the reason why the request has failed.
    pub(crate) fn new(request_id: i64, result: Result<String, String>) -> Self {
        let has_failed = result.is_err();
        let (Ok(message) | Err(message)) = result;
        output::warn(&message);
        Self {
            request_id,
            has_failed,
            message,
        }
    }

    pub(crate) fn to_proto(&self) -> pb::RequestOutcome {
        pb::RequestOutcome {
            request_id: self.request_id,
            failed: self.has_failed,
            message: self.message.clone(),
        }
    }
}

/// Returns the addition to the outcome of a seek to `time`, if partitions begin with later records because retention has removed others.
pub(crate) fn removed_before(time: i64, partitions: usize) -> String {
    if time < 0 || partitions == 0 {
        return String::new();
    }
    format!(
        "; partitions that continue at their first remaining record, because earlier ones are deleted: {partitions}"
    )
}

/// The failed attempts in a row at one request.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    request_id: i64,
    failures: u32,
    cause: String,
}

impl Attempts {
    /// Notes an attempt, with its cause if it has failed.
    pub(crate) fn note(&mut self, request: &pb::JobRequest, failure: Option<String>) {
        let before = if self.request_id == request.request_id {
            self.failures
        } else {
            0
        };
        *self = Self {
            request_id: request.request_id,
            failures: if failure.is_some() { before + 1 } else { 0 },
            cause: failure.unwrap_or_default(),
        };
    }

    /// Returns the outcome of a request that has failed too often. The job does nothing else during an attempt.
    pub(crate) fn exhausted(&self, request: &pb::JobRequest) -> Option<Outcome> {
        (self.request_id == request.request_id && self.failures >= FAILURES_MAX).then(|| {
            let why = format!(
                "the worker gives the request up: {}; repeat it later",
                self.cause
            );
            Outcome::new(self.request_id, Err(why))
        })
    }
}

/// The decision of a redrive for one dead letter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Sent,
    /// A later record has the same key. The dead letter would replace or cancel it.
    Superseded,
    Discarded,
    /// The dead letter stays open for this reason, and is written to the end of its topic again.
    Open(String),
}

/// A redrive that has begun.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Redrive {
    pub(crate) request_id: i64,
    /// The ends of the dead-letter topic at its beginning, by partition. Later dead letters are not part of it.
    pub(crate) ends: BTreeMap<i32, i64>,
    /// The number of dead letters that the job had made by then.
    pub(crate) dead_letters: u64,
    sent: u64,
    superseded: u64,
    discarded: u64,
    pub(crate) open: u64,
    /// Why the last of these stays open.
    reason: String,
}

impl Redrive {
    pub(crate) fn new(request_id: i64, ends: BTreeMap<i32, i64>, dead_letters: u64) -> Self {
        Self {
            request_id,
            ends,
            dead_letters,
            ..Self::default()
        }
    }

    pub(crate) fn count(&mut self, verdict: &Verdict) {
        match verdict {
            Verdict::Sent => self.sent += 1,
            Verdict::Superseded => self.superseded += 1,
            Verdict::Discarded => self.discarded += 1,
            Verdict::Open(reason) => {
                self.open += 1;
                // The reason can quote a header of any size.
                self.reason = reason
                    .replace(char::is_control, " ")
                    .chars()
                    .take(1_000)
                    .collect();
            }
        }
    }

    /// Returns the outcome when all dead letters have a verdict.
    pub(crate) fn outcome(&self) -> Outcome {
        let counts = [
            ("sent again", self.sent),
            ("left out for a newer record of their key", self.superseded),
            ("discarded", self.discarded),
            ("still open", self.open),
        ];
        let counts = counts.iter().filter(|(_, count)| *count > 0);
        let counts: Vec<_> = counts
            .map(|(what, count)| format!("{count} {what}"))
            .collect();
        let message = format!("dead letters: {}", counts.join(", "));
        let result = if counts.is_empty() {
            Ok("the job has no open dead letter".into())
        } else if self.open == 0 {
            Ok(message)
        } else {
            Err(format!("{message}, the last one because: {}", self.reason))
        };
        Outcome::new(self.request_id, result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_given_up_after_failures_in_a_row() {
        let mut attempts = Attempts::default();
        let request = pb::JobRequest::default();
        for failures in [FAILURES_MAX - 1, FAILURES_MAX] {
            attempts.note(&request, None);
            (0..failures).for_each(|_| attempts.note(&request, Some("no leader".into())));
            assert_eq!(
                attempts.exhausted(&request).is_some(),
                failures == FAILURES_MAX
            );
        }
        assert_eq!(
            attempts.exhausted(&pb::JobRequest {
                request_id: 1,
                ..request
            }),
            None
        );
    }

    #[test]
    fn a_redrive_fails_if_a_dead_letter_stays_open() {
        let mut redrive = Redrive::default();
        assert_eq!(redrive.outcome().message, "the job has no open dead letter");
        redrive.count(&Verdict::Sent);
        assert!(!redrive.outcome().has_failed);
        redrive.count(&Verdict::Open("too large".into()));
        let Outcome {
            has_failed,
            message,
            ..
        } = redrive.outcome();
        assert!(has_failed);
        assert_eq!(
            message,
            "dead letters: 1 sent again, 1 still open, the last one because: too large"
        );
    }
}

//! Remembers the responses to requests with an id, so that a repeated request gets the same response.

use std::collections::VecDeque;

/// The most requests that are remembered.
const REQUESTS_MAX: usize = 1_024;
/// The most outcomes in all remembered responses. The last response is remembered, however many it has.
const OUTCOMES_MAX: usize = 200_000;

/// The request id belongs to another request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reused;

/// The responses to requests with an id.
#[derive(Debug)]
pub struct Requests<A> {
    answers: VecDeque<Remembered<A>>,
    outcomes: usize,
}

#[derive(Debug)]
struct Remembered<A> {
    request_id: Vec<u8>,
    fingerprint: u64,
    outcomes: usize,
    answered: A,
}

/// Begins a stored request id that many changes share. No client has such an id, since it is not UTF-8.
const LABEL: &[u8] = b"\xfe";

/// Returns a request id that only marks changes in the log. It is not remembered.
pub fn label(text: &[u8]) -> bytes::Bytes {
    if text.is_empty() {
        bytes::Bytes::new()
    } else {
        [LABEL, text].concat().into()
    }
}

/// Returns the text of a [`label`].
pub(crate) fn label_of(request_id: &[u8]) -> Option<&[u8]> {
    request_id.strip_prefix(LABEL)
}

impl<A> Default for Requests<A> {
    fn default() -> Self {
        Self {
            answers: VecDeque::new(),
            outcomes: 0,
        }
    }
}

impl<A: Clone> Requests<A> {
    /// Returns the response to an earlier request with the same id and fingerprint.
    pub fn find(&self, request_id: &[u8], fingerprint: u64) -> Result<Option<A>, Reused> {
        let known = self.answers.iter().find(|r| r.request_id == request_id);
        match known.filter(|_| !request_id.is_empty()) {
            None => Ok(None),
            Some(known) if known.fingerprint == fingerprint => Ok(Some(known.answered.clone())),
            Some(_) => Err(Reused),
        }
    }

    /// Returns the response to an earlier request as [`Self::find`] does, so that it can be changed.
    pub(crate) fn find_mut(
        &mut self,
        request_id: &[u8],
        fingerprint: u64,
    ) -> Result<Option<&mut A>, Reused> {
        let mut answers = self.answers.iter_mut();
        let known = answers.find(|r| r.request_id == request_id);
        match known.filter(|_| !request_id.is_empty()) {
            None => Ok(None),
            Some(known) if known.fingerprint == fingerprint => Ok(Some(&mut known.answered)),
            Some(_) => Err(Reused),
        }
    }

    /// Returns whether a request with this id is remembered.
    pub(crate) fn has(&self, request_id: &[u8]) -> bool {
        self.answers.iter().any(|r| r.request_id == request_id)
    }

    /// Remembers a response with its number of outcomes.
    pub fn remember(&mut self, request_id: &[u8], fingerprint: u64, outcomes: usize, answered: &A) {
        if request_id.is_empty() || label_of(request_id).is_some() {
            return;
        }
        self.outcomes += outcomes;
        self.answers.push_back(Remembered {
            request_id: request_id.to_vec(),
            fingerprint,
            outcomes,
            answered: answered.clone(),
        });
        while self.answers.len() > REQUESTS_MAX
            || self.outcomes > OUTCOMES_MAX && self.answers.len() > 1
        {
            let oldest = self.answers.pop_front();
            self.outcomes -= oldest.map_or(0, |r| r.outcomes);
        }
    }

    /// Forgets the response for which `is` returns true, so that its id can be used again.
    pub fn forget(&mut self, is: impl Fn(&A) -> bool) {
        let at = self.answers.iter().position(|r| is(&r.answered));
        let gone = at.and_then(|at| self.answers.remove(at));
        self.outcomes -= gone.map_or(0, |r| r.outcomes);
    }
}

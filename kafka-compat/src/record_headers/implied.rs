//! Adds the commands that the defaults of a topic imply to the headers of a record.

use common::record_defaults::{Implied, ImpliedAction, OwnRequest, RecordFacts};
use storage::record::RecordRef;

use super::{ChronosHeaders, HeaderRules};

impl<'a> ChronosHeaders<'a> {
    fn own_request(&self) -> OwnRequest {
        let has_time = self.deliver_at.or(self.deliver_after).is_some() || self.alias.is_some();
        match self.cancel {
            Some(_) if self.cancels_by_key() => OwnRequest::CancelByKey,
            Some(_) => OwnRequest::CancelById,
            None if has_time || self.repeats() => OwnRequest::Time,
            None => OwnRequest::None,
        }
    }

    /// Returns the headers without a schedule key that a consumer has only copied. It would otherwise act beside the default delay.
    pub(crate) fn without_plainly_copied_key(self, rules: HeaderRules) -> Self {
        let is_plain_copy = !rules.obeys_copies
            && self.own_request() == OwnRequest::None
            && !self.has_time()
            && self.has_copied_key();
        Self {
            schedule_key: self.schedule_key.filter(|_| !is_plain_copy),
            ..self
        }
    }

    /// Returns the facts about a record with these headers.
    pub(crate) fn facts<'r>(&self, record: &RecordRef<'r>) -> RecordFacts<'r> {
        let (key, value) = record.key_value();
        RecordFacts {
            key,
            is_tombstone: value.is_none(),
            has_schedule_key: self.schedule_key.is_some(),
            request: self.own_request(),
        }
    }

    /// Returns the headers as if the producer had set the implied ones, too.
    pub(crate) fn with_implied(mut self, implied: &'a Implied<'_>, rules: HeaderRules) -> Self {
        if let Some(key) = &implied.schedule_key {
            self.schedule_key = Some(rules.schedule_key(key));
            self.has_implied_key = true;
        }
        match implied.action {
            ImpliedAction::None => {}
            ImpliedAction::Delay(ms) => self.default_delay_ms = Some(ms),
            ImpliedAction::Cancel => {
                self.cancel = Some(b"key");
                (self.spread, self.deadline) = (None, None);
            }
        }
        self
    }
}

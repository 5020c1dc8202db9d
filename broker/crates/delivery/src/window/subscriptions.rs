//! The rules for subscriptions, which answer each try by itself and count their locks.

use std::ops::Range;

use coordinators::group::Refused;
use kafka_compat::protocol::error::ResponseError as Kafka;

use super::{
    ALL, Holder, Rules, Window, is_held_by, not_acquired,
    runs::{Lock, Record},
};
use crate::{acknowledgement::Ack, state::ParkedRecord};

/// The expired locks of so many subscriptions are counted. A window does not learn when one ends.
const MEMBERS_MAX: usize = 256;
/// So many bytes of a reason are stored.
const TEXT_BYTES_MAX: usize = 256;

impl Window {
    /// Applies the answer to a try that is not over. Returns the version that must be committed.
    pub(crate) fn answer(
        &mut self,
        holder: Holder,
        offset: i64,
        (ack, text): (Ack, &str),
        rules: &Rules,
    ) -> Result<u64, Refused> {
        if !self
            .runs
            .get(offset)
            .is_some_and(|record| is_held_by(record, holder))
        {
            return Err(not_acquired(offset));
        }
        // Only the settings of the group can refuse it now.
        let version = self.acknowledge(holder, &[(offset..offset + 1, ack)], rules);
        let version = version.map_err(|refused| Refused {
            code: Kafka::PolicyViolation,
            ..refused
        })?;
        if let Some(parked) = self
            .parked
            .get(offset)
            .filter(|parked| parked.given_up.is_some() && !text.is_empty())
        {
            let text = text
                .get(..text.floor_char_boundary(TEXT_BYTES_MAX))
                .map(|text| text.to_owned().into());
            self.parked.set(ParkedRecord { text, ..parked }, version);
        }
        Ok(version)
    }

    /// Returns how many locks a subscription has, and how many have expired.
    pub(crate) fn locks_of(&self, member: u64) -> (usize, usize) {
        let held = self
            .runs
            .within(ALL)
            .filter(|(_, record)| subscription_of(*record) == Some(member));
        let expired = self.expired.iter().find(|(known, _)| *known == member);
        (
            held.map(|(offsets, _)| offsets.count()).sum(),
            expired.map_or(0, |(_, count)| *count),
        )
    }

    /// Returns whether a subscription has a last try that must run alone.
    pub(crate) fn has_last_try(&self, member: u64, rules: &Rules) -> bool {
        self.runs.within(ALL).any(|(offsets, record)| {
            subscription_of(record) == Some(member) && self.runs_alone(offsets.start, record, rules)
        })
    }

    /// Returns whether the next record to acquire is a last try that must run alone.
    pub(crate) fn offers_last_try(&self, rules: &Rules) -> bool {
        let next = self.first_free(ALL);
        next.is_some_and(|(offsets, record)| self.runs_alone(offsets.start, record, rules))
    }

    /// Returns whether a last try must run alone. That is not stored, so the window must stay until the next worker starts.
    pub(crate) fn has_unanswered(&self) -> bool {
        !self.unanswered.is_empty()
    }

    /// Returns whether a try could use up the tries of other records. A release proves that the worker has survived the try before.
    pub(super) fn runs_alone(&self, offset: i64, record: Record, rules: &Rules) -> bool {
        rules.is_last_try(record) && self.unanswered.contains(&offset)
    }

    pub(super) fn count_expired(&mut self, offsets: Range<i64>, record: Record) {
        let Some(member) = subscription_of(record) else {
            return;
        };
        let before = self
            .expired
            .extract_if(.., |(known, _)| *known == member)
            .next();
        self.expired.push((
            member,
            before.map_or(0, |(_, count)| count) + offsets.count(),
        ));
        self.expired
            .drain(..self.expired.len().saturating_sub(MEMBERS_MAX));
    }
}

fn subscription_of(record: Record) -> Option<u64> {
    match record.lock {
        Lock::Acquired { holder, .. } if holder.is_subscription() => Some(holder.member),
        _ => None,
    }
}

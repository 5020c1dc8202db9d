//! Subscriptions with a regular expression. Source: Apache Kafka, `GroupMetadataManager.maybeUpdateRegularExpressions`,
//! `TopicRegexResolver`.
//!
//! An expression matches whole topic names. It is resolved after the response to the heartbeat that contained it; the next heartbeat
//! returns the assignment.

use kafka_compat::protocol::error::ResponseError as Kafka;
use metadata::Image;
use regex::Regex;

use super::{
    ConsumerContext, ConsumerDeadline, ConsumerGroup, Member, Refused, Timer,
    record::{self, Resolved},
};
use crate::{KeyValue, re2};

/// The shortest time between two resolutions of a group's expressions.
const REFRESH_INTERVAL_MS_MIN: i64 = 10_000;

/// How the regular expression of a member changed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RegexChange {
    /// Whether the expression is new or removed.
    pub(super) is_new: bool,
    /// Whether the topics of the new expression are known.
    pub(super) is_resolved: bool,
}

impl ConsumerGroup {
    pub(super) fn regex_changed(
        &self,
        member: &Member,
        updated: &Member,
        context: ConsumerContext<'_>,
        records: &mut Vec<KeyValue>,
        timers: &mut Vec<Timer>,
    ) -> Result<RegexChange, Refused> {
        let mut change = RegexChange::default();
        let (old, new) = (member.regex(), updated.regex());
        let readers = |regex: &str| self.regexes.get(regex).copied().unwrap_or(0);
        let mut must_resolve = false;
        if old != new {
            change.is_new = true;
            if let Some(old) = old.filter(|old| readers(old) == 1) {
                records.push(record::regex(&self.id, old, None));
            }
            match new {
                None => change.is_resolved = true,
                Some(new) if readers(new) == 0 => {
                    compile(new)?;
                    must_resolve = true;
                }
                Some(new) => change.is_resolved = self.resolved.contains_key(new),
            }
        }
        let mut subscribed = self.regexes.clone();
        if let Some(count) = old.and_then(|old| subscribed.get_mut(old)) {
            *count -= 1;
        }
        subscribed.retain(|_, count| *count > 0);
        if let Some(new) = new {
            *subscribed.entry(new.to_owned()).or_default() += 1;
        }
        if subscribed.is_empty() {
            return Ok(change);
        }
        if self.must_resolve(must_resolve, subscribed.len(), context) {
            timers.push(Timer::SetIfNone(
                ConsumerDeadline::Regexes(self.id.clone()),
                0,
            ));
        }
        Ok(change)
    }

    /// Returns whether the expressions must be resolved: one of them is new, the metadata changed, or the last time is long ago.
    fn must_resolve(
        &self,
        is_asked: bool,
        subscribed: usize,
        context: ConsumerContext<'_>,
    ) -> bool {
        let Some(last) = self.resolved.values().next() else {
            return true;
        };
        let now = context.now.wall.0;
        // The clock was set back, so the time since the last lookup is unknown.
        if now < last.at_ms {
            return true;
        }
        if now <= last.at_ms.saturating_add(REFRESH_INTERVAL_MS_MIN) {
            return false;
        }
        let interval = context.config.regex_refresh_interval_ms;
        is_asked
            || subscribed != self.resolved.len()
            || last.version < version(context.image)
            || now > last.at_ms.saturating_add(interval)
    }

    /// Resolves the group's expressions. Returns the records with their topics.
    pub(super) fn resolve(
        &self,
        context: ConsumerContext<'_>,
        is_visible: impl Fn(&str) -> bool,
    ) -> Vec<KeyValue> {
        let mut records = Vec::new();
        let mut after = self.clone();
        let mut grows = false;
        for regex in self.regexes.keys() {
            let resolved = Resolved {
                topics: meant(regex, context.image, &is_visible),
                version: version(context.image),
                at_ms: context.now.wall.0,
            };
            let before = self.resolved.get(regex).map(|before| &before.topics);
            grows |= before.is_none_or(|before| *before != resolved.topics)
                && !(before.is_none() && resolved.topics.is_empty());
            records.push(record::regex(&self.id, regex, Some(&resolved)));
            after.resolved.insert(regex.clone(), resolved);
        }
        let hash = after
            .subscriptions(self.members.values())
            .hash(context.image);
        if grows || hash != self.hash {
            records.push(record::group(&self.id, Some((self.epoch + 1, hash))));
        }
        records
    }
}

fn version(image: &Image) -> i64 {
    i64::try_from(image.version).unwrap_or(i64::MAX)
}

fn meant(
    regex: &str,
    image: &Image,
    is_visible: impl Fn(&str) -> bool,
) -> std::collections::BTreeSet<String> {
    // The expression was checked when the member sent it, but perhaps by a release with another syntax.
    let Ok(regex) = compile(regex) else {
        return std::collections::BTreeSet::new();
    };
    let names = image.topics.keys();
    names
        .filter(|name| regex.is_match(name) && is_visible(name))
        .cloned()
        .collect()
}

/// Compiles an expression so that it matches whole names.
fn compile(regex: &str) -> Result<Regex, Refused> {
    re2::whole(regex).map_err(|error| {
        let why =
            format!("SubscribedTopicRegex `{regex}` is not a valid regular expression: {error}.");
        Refused::new(Kafka::InvalidRegularExpression, why)
    })
}

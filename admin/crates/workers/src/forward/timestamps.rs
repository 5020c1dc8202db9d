//! Decides which records get the current time, because the target refuses their own timestamps.

use std::collections::HashMap;

use admin_client::wire::TopicPartition;

/// The timestamp limits of the target, as estimated from its refusals.
#[derive(Debug, Default)]
pub(super) struct Timestamps {
    /// For each topic that has refused one, the distance from the present from which on timestamps are replaced.
    limits: HashMap<String, u64>,
    /// The offset of the last record of each partition that has got a second chance.
    retried: HashMap<TopicPartition, i64>,
}

impl Timestamps {
    /// Returns the timestamp to send; `None` for the current time.
    pub(super) fn choose(
        &self,
        topic: &str,
        own: Option<i64>,
        now: impl Fn() -> i64,
    ) -> Option<i64> {
        let limit = self.limits.get(topic);
        own.filter(|own| limit.is_none_or(|limit| own.abs_diff(now()) < *limit))
    }

    /// Notes that a topic has refused the timestamp of a record. Returns whether the record is to be sent again, which it is once. Each refusal
    /// takes about a second, so half of the distance becomes the limit: a backlog then needs only a few.
    pub(super) fn on_refusal(
        &mut self,
        topic: &str,
        (place, offset): (&TopicPartition, i64),
        distance_ms: u64,
    ) -> bool {
        let limit = self.limits.entry(topic.to_owned()).or_insert(u64::MAX);
        *limit = (distance_ms / 2).min(*limit);
        self.retried.insert(place.clone(), offset) != Some(offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_causes_few_refusals_and_recent_records_keep_their_timestamps() {
        let mut timestamps = Timestamps::default();
        let now = 100_000;
        let mut refusals = 0;
        for own in 0..=now {
            if timestamps.choose("t", Some(own), || now).is_some() && now - own > 1_000 {
                let place = TopicPartition {
                    topic: "t".into(),
                    partition: 0,
                };
                let mut is_retried =
                    || timestamps.on_refusal("t", (&place, own), own.abs_diff(now));
                assert!(is_retried() && !is_retried());
                refusals += 1;
                assert_eq!(timestamps.choose("t", Some(own), || now), None);
            }
        }
        assert!(refusals <= 7, "{refusals}");
        assert_eq!(
            timestamps.choose("t", Some(now - 400), || now),
            Some(now - 400)
        );
        assert_eq!(timestamps.choose("other", Some(0), || now), Some(0));
    }
}

//! Decides which records are forwarded, to which topic and partition.

use admin_client::record_headers::{
    APPLIED, DELIVER_AFTER, DELIVER_AT, DELIVER_SPREAD, Header, PULLED_FROM, SCHEDULE_ID,
    SCHEDULER_EPOCH, SCHEDULER_TARGET_KEY, SCHEDULER_TARGET_TOPIC, TARGET_TOPIC,
};
use common::applied;

use super::progress;

/// Kafka refuses records for these topics, and a transaction with one never ends.
const INTERNAL_TOPICS: [&str; 3] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
];

/// The options that decide where records go.
#[derive(Clone, Debug, Default)]
pub struct Routing {
    /// The text before the names of source topics.
    pub prefix: String,
    /// Whether ordinary records are forwarded, too, and not only timers.
    pub all_records: bool,
    /// Whether the user has chosen a partitioner, so that the key always decides.
    pub has_partitioner: bool,
    /// The names in the node's `schedule.header.aliases`: further headers that set a due time.
    pub header_aliases: Vec<String>,
}

/// The decision for a record.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route<'a> {
    /// The record is not forwarded.
    Skip,
    /// The record goes to this topic. With a key, it gets that one instead of its own.
    To(&'a str, Option<&'a [u8]>),
    /// The record cannot be forwarded, for this reason.
    Refuse(String),
}

impl Routing {
    /// Returns the topic for records that name none.
    pub(crate) fn topic(&self, source: &str) -> String {
        format!("{}{source}", self.prefix)
    }

    /// Returns the partition for a record of this partition: the same one if both topics have as many partitions. Otherwise, the key decides.
    pub(super) fn partition(
        &self,
        source: i32,
        source_count: usize,
        target_count: usize,
    ) -> Option<i32> {
        (source_count == target_count && !self.has_partitioner).then_some(source)
    }

    /// Returns the topic and the key with which a record is forwarded, if it is and has a key. `default` is the topic for records that name none.
    pub(crate) fn destination<'a>(
        &self,
        default: &'a str,
        key: Option<&'a [u8]>,
        headers: impl IntoIterator<Item = Header<'a>>,
    ) -> Option<(&'a str, &'a [u8])> {
        match self.route(default, headers) {
            Route::To(topic, new_key) => Some((topic, new_key.or(key)?)),
            Route::Skip | Route::Refuse(_) => None,
        }
    }

    /// Decides where a record goes. `default` is the topic for records that name none.
    pub(super) fn route<'a>(
        &self,
        default: &'a str,
        headers: impl IntoIterator<Item = Header<'a>>,
    ) -> Route<'a> {
        let mut is_timer = false;
        let (mut target, mut key) = (None, None);
        for (name, value) in headers {
            match std::str::from_utf8(name).unwrap_or_default() {
                SCHEDULE_ID => is_timer = true,
                APPLIED => is_timer |= applied::was_timer(value),
                // The record was already due when it was produced, so that the node did not hold it.
                name if self.sets_due_time(name) => is_timer |= value.is_some(),
                // The last one counts, as for all headers of ChronosDB.
                TARGET_TOPIC | SCHEDULER_TARGET_TOPIC => target = value.or(target),
                SCHEDULER_TARGET_KEY => key = value.or(key),
                _ => {}
            }
        }
        if !is_timer && !self.all_records {
            return Route::Skip;
        }
        let topic = match target.map(std::str::from_utf8) {
            None => default,
            Some(Ok(topic)) => topic,
            Some(Err(_)) => {
                return Route::Refuse(format!("its header {TARGET_TOPIC} is not a text"));
            }
        };
        if let Err(why) = check_topic(topic) {
            return Route::Refuse(why);
        }
        Route::To(topic, key)
    }

    fn sets_due_time(&self, header: &str) -> bool {
        [DELIVER_AT, DELIVER_AFTER, DELIVER_SPREAD, SCHEDULER_EPOCH].contains(&header)
            || self.header_aliases.iter().any(|alias| alias == header)
    }
}

/// Returns whether a record was pulled from this topic, so that writing it there would let it circle. An unknown cluster can be any.
pub(super) fn was_pulled_from<'a>(
    mut headers: impl Iterator<Item = Header<'a>>,
    cluster: Option<&str>,
    topic: &str,
) -> bool {
    headers.any(|(name, value)| {
        let source = value
            .filter(|_| name == PULLED_FROM.as_bytes())
            .and_then(|value| str::from_utf8(value).ok()?.rsplit_once('/'));
        source.is_some_and(|(id, inbox)| {
            inbox == topic && cluster.is_none_or(|cluster| cluster == id)
        })
    })
}

/// Returns why a record that was pulled from a topic is not written there.
pub(super) fn circle_cause(topic: &str) -> String {
    format!("it was pulled from the topic {topic}, and would circle")
}

/// Fails if a topic of the target has a name that cannot work. The names of source topics may be patterns with `*`.
pub fn check_names(
    topics: &[String],
    prefix: &str,
    dead_letter_topic: Option<&str>,
) -> anyhow::Result<()> {
    let topics = topics
        .iter()
        .map(|topic| format!("{prefix}{}", topic.replace('*', "x")));
    for topic in topics.chain(dead_letter_topic.map(str::to_owned)) {
        check_topic(&topic).map_err(anyhow::Error::msg)?;
    }
    Ok(())
}

/// Fails if records cannot go to a topic of this name.
fn check_topic(name: &str) -> Result<(), String> {
    if name == progress::TOPIC {
        Err(format!(
            "{name} is the topic of the worker's progress; choose another target topic"
        ))
    } else if INTERNAL_TOPICS.contains(&name) {
        Err(format!(
            "{name} is an internal topic of Kafka; choose another target topic"
        ))
    } else if !(1..=249).contains(&name.len())
        || !name.chars().all(common::is_name_char)
        || [".", ".."].contains(&name)
    {
        // The name can come from a header of any size.
        let (name, _) = name.split_at(name.floor_char_boundary(250));
        let name = name.escape_debug();
        Err(format!(
            "'{name}' is not a topic name: use up to 249 letters, digits, '.', '_' and '-'"
        ))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers<'a>(given: &[(&'a str, Option<&'a str>)]) -> Vec<Header<'a>> {
        let given = given.iter();
        given
            .map(|(name, value)| (name.as_bytes(), value.map(str::as_bytes)))
            .collect()
    }

    #[test]
    fn delivered_records_go_to_the_topic_of_the_same_name() {
        let routing = Routing::default();
        let delivered = headers(&[("a", None), (SCHEDULE_ID, Some("7"))]);
        assert_eq!(routing.route("t", delivered), Route::To("t", None));
        assert_eq!(routing.route("t", headers(&[("a", None)])), Route::Skip);
        assert_eq!(routing.route("t", []), Route::Skip);
        let stored = |applied| routing.route("t", headers(&[(APPLIED, Some(applied))]));
        assert_eq!(stored("ie3069283h00000000"), Route::To("t", None));
        assert_eq!(stored("ie3069283"), Route::Skip);
    }

    #[test]
    fn records_that_were_produced_too_late_to_be_held_are_forwarded() {
        let routing = Routing {
            header_aliases: vec!["x-at".into()],
            ..Routing::default()
        };
        let route = |name, value| routing.route("t", headers(&[(name, value)]));
        for name in [DELIVER_AT, "x-at"] {
            assert_eq!(route(name, Some("1")), Route::To("t", None), "{name}");
            assert_eq!(route(name, None), Route::Skip, "{name}");
        }
        assert_eq!(route("x-other", Some("1")), Route::Skip);
    }

    #[test]
    fn a_prefix_and_a_header_change_the_topic() {
        let routing = Routing {
            prefix: "p.".into(),
            all_records: true,
            ..Routing::default()
        };
        let topic = routing.topic("t");
        assert_eq!(topic, "p.t");
        let named = |values: &[Option<&str>]| {
            let given: Vec<_> = values.iter().map(|value| (TARGET_TOPIC, *value)).collect();
            match routing.route(&topic, headers(&given)) {
                Route::To(topic, None) => topic.to_owned(),
                other => format!("{other:?}"),
            }
        };
        assert_eq!(named(&[Some("u")]), "u");
        assert_eq!(named(&[Some("u"), Some("v"), None]), "v");
        assert_eq!(named(&[None]), "p.t");
        for wrong in ["", "a b", "..", progress::TOPIC, "__consumer_offsets"] {
            assert!(named(&[Some(wrong)]).starts_with("Refuse"), "{wrong}");
        }
    }

    #[test]
    fn headers_of_the_etf1_scheduler_are_followed() {
        let given = headers(&[
            (SCHEDULER_EPOCH, Some("1893456000")),
            (SCHEDULER_TARGET_TOPIC, Some("online-videos")),
            (SCHEDULER_TARGET_KEY, Some("vid1")),
        ]);
        let route = Routing::default();
        assert_eq!(
            route.route("schedules", given),
            Route::To("online-videos", Some(b"vid1"))
        );
    }

    #[test]
    fn partitions_are_kept_where_both_topics_have_as_many() {
        let mut routing = Routing::default();
        assert_eq!(routing.partition(2, 4, 4), Some(2));
        assert_eq!(routing.partition(2, 4, 3), None);
        routing.has_partitioner = true;
        assert_eq!(routing.partition(2, 4, 4), None);
    }
}

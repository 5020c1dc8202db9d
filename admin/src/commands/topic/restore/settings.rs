//! Decides about the settings of a restored topic, during the copy and afterwards.

use std::collections::BTreeMap;

use common::{
    partitioner::{LEARNED_SETTING, PARTITIONER_SETTING, Partitioners},
    record_defaults::TOMBSTONES_SETTING,
};
use proto::admin::v1 as pb;

use crate::commands::schedule::WITHOUT_IDS;

pub(super) type Values = BTreeMap<String, String>;

/// A limit that nobody reaches, and that no user sets.
const NO_LIMIT: &str = "9223372036854775806";
/// With these values, a topic keeps each record as it is. A copy is not compressed, and has further headers.
const DURING_COPY: [(&str, &str); 8] = [
    ("cleanup.policy", "delete"),
    ("chronos.copied.headers", "ignore"),
    ("max.message.bytes", "104857599"),
    ("message.timestamp.type", "CreateTime"),
    ("message.timestamp.before.max.ms", NO_LIMIT),
    ("message.timestamp.after.max.ms", NO_LIMIT),
    (RETENTION_BYTES, NO_LIMIT),
    (RETENTION_MS, NO_LIMIT),
];
pub(super) const SCHEDULE_ENABLE: &str = "chronos.schedule.enable";
const RETENTION_MS: &str = "retention.ms";
const RETENTION_BYTES: &str = "retention.bytes";
/// Groups get at least this time to read the records that they had left.
const READING_MS: i64 = 3_600_000;

/// Returns the settings that were set for a topic.
pub(super) fn own(topic: &pb::Topic) -> Values {
    let own = topic
        .settings
        .iter()
        .filter(|setting| setting.source() == pb::SettingSource::Topic);
    own.filter_map(|setting| Some((setting.name.clone(), setting.value.clone()?)))
        .collect()
}

/// Returns the settings that a topic gets from its backup. A topic from an earlier release keeps the defaults of that release.
pub(super) fn of_backup(old: &pb::Topic) -> Values {
    let mut values = own(old);
    for (name, earlier) in [(PARTITIONER_SETTING, "any"), (TOMBSTONES_SETTING, "drop")] {
        if old.setting(name) == Some(earlier) {
            values.insert(name.into(), earlier.into());
        }
    }
    values
}

/// Returns the setting that gives a new topic the partitioners that its backup has learned.
pub(super) fn learned(old: &pb::Topic) -> Option<(String, String)> {
    let names = old.setting(LEARNED_SETTING)?;
    (Partitioners::listed(names) != Partitioners::ALL)
        .then(|| (LEARNED_SETTING.into(), names.into()))
}

/// Returns the settings for the copy, given those that the topic has in the end.
pub(super) fn during_copy(wanted: &Values, has_held: bool) -> Values {
    let mut values = wanted.clone();
    values.retain(|name, value| !(has_held && WITHOUT_IDS.contains(&(name, value.trim()))));
    values.extend(DURING_COPY.map(|(name, value)| (name.into(), value.into())));
    values
}

/// Returns the settings that the topic has in the end: those of the backup, and the others of the existing topic.
pub(super) fn wanted(backup: Values, mut existing: Values) -> Values {
    // An interrupted restore has left them.
    existing.retain(|name, value| !DURING_COPY.contains(&(name, value)));
    existing.extend(backup);
    existing
}

/// A limit of retention that is raised, because it would remove records that groups have not read.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Raised {
    pub(super) name: &'static str,
    pub(super) usual: i64,
}

/// Raises a limit if it is below `needed`. Without a value in `wanted`, the topic has that of the `old` one.
fn raise(
    wanted: &mut Values,
    old: &pb::Topic,
    name: &'static str,
    needed: i64,
    raised: i64,
) -> Option<Raised> {
    let usual = wanted
        .get(name)
        .map(|value| value.trim())
        .or_else(|| old.setting(name));
    let usual = usual?
        .parse()
        .ok()
        .filter(|usual| (0..needed).contains(usual))?;
    wanted.insert(name.into(), raised.to_string());
    Some(Raised { name, usual })
}

/// Keeps an unread record of this age for another hour.
pub(super) fn keep_by_time(wanted: &mut Values, old: &pb::Topic, age_ms: i64) -> Option<Raised> {
    let needed = age_ms.max(0).saturating_add(READING_MS);
    raise(wanted, old, RETENTION_MS, needed, needed)
}

/// Keeps a partition of this size.
pub(super) fn keep_by_size(wanted: &mut Values, old: &pb::Topic, bytes: i64) -> Option<Raised> {
    raise(wanted, old, RETENTION_BYTES, bytes, -1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(pairs: &[(&str, &str)]) -> Values {
        pairs
            .iter()
            .map(|(name, value)| ((*name).into(), (*value).into()))
            .collect()
    }

    #[test]
    fn a_second_run_ends_with_the_settings_of_the_first() {
        let backup = values(&[
            ("message.timestamp.type", "LogAppendTime"),
            (SCHEDULE_ENABLE, "false"),
            (RETENTION_MS, "5"),
        ]);
        let first = wanted(
            backup.clone(),
            values(&[(RETENTION_MS, "9"), (RETENTION_BYTES, "-1")]),
        );
        assert_eq!([&first[RETENTION_MS], &first[RETENTION_BYTES]], ["5", "-1"]);
        let interrupted = during_copy(&first, true);
        assert!(
            interrupted["message.timestamp.type"] == "CreateTime"
                && !interrupted.contains_key(SCHEDULE_ENABLE)
        );
        assert_eq!(
            wanted(backup.clone(), interrupted),
            wanted(backup, Values::new())
        );
        assert!(during_copy(&first, false).contains_key(SCHEDULE_ENABLE));
    }

    #[test]
    fn only_a_limit_that_would_remove_unread_records_is_raised() {
        let old = pb::Topic::default();
        for (usual, raised) in [
            (-1, None),
            (READING_MS + 50, None),
            (10, Some(READING_MS + 50)),
        ] {
            let mut wanted = values(&[
                (RETENTION_MS, &usual.to_string()),
                (RETENTION_BYTES, &usual.to_string()),
            ]);
            assert_eq!(
                keep_by_time(&mut wanted, &old, 50).map(|raised| raised.usual),
                raised.map(|_| usual)
            );
            assert_eq!(wanted[RETENTION_MS], raised.unwrap_or(usual).to_string());
            assert_eq!(
                keep_by_size(&mut wanted, &old, 11).is_some(),
                raised.is_some()
            );
        }
    }
}

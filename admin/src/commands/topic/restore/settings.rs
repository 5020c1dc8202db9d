//! Decides about the settings of a restored topic, during the copy and afterwards.

use std::collections::BTreeMap;

use proto::admin::v1 as pb;

pub(super) type Values = BTreeMap<String, String>;

/// With these values, a topic stores each record as it is. A copy is not compressed, and has further headers.
const DURING_COPY: [(&str, &str); 5] = [
    ("chronos.copied.headers", "ignore"),
    ("max.message.bytes", "104857599"),
    ("message.timestamp.type", "CreateTime"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    ("message.timestamp.after.max.ms", "9223372036854775807"),
];
/// Held records are copied with message ids, which the value 0 turns off.
const DEDUP_WINDOW: &str = "chronos.dedup.window.ms";
pub(super) const RETENTION: &str = "retention.ms";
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

/// Returns the settings for the copy, given those that the topic has in the end.
pub(super) fn during_copy(wanted: &Values) -> Values {
    let mut values = wanted.clone();
    values.retain(|name, value| name != DEDUP_WINDOW || value.trim() != "0");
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

/// Returns the settings that return to their defaults after the copy.
pub(super) fn to_reset(wanted: &Values) -> Vec<String> {
    let names = DURING_COPY.iter().map(|(name, _)| (*name).to_owned());
    names.filter(|name| !wanted.contains_key(name)).collect()
}

/// Returns the retention of a topic, and a longer one if an unread record of this age would expire too soon.
pub(super) fn longer_retention(topic: &pb::Topic, age_ms: i64) -> Option<(i64, i64)> {
    let setting = topic
        .settings
        .iter()
        .find(|setting| setting.name == RETENTION)?;
    let ms: i64 = setting.value.as_ref()?.trim().parse().ok()?;
    let expires_soon = ms >= 0 && ms.saturating_sub(age_ms) < READING_MS;
    expires_soon.then(|| (ms, age_ms.max(0).saturating_add(ms.max(READING_MS))))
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
            (DEDUP_WINDOW, "0"),
            (RETENTION, "5"),
        ]);
        let first = wanted(
            backup.clone(),
            values(&[(RETENTION, "9"), ("segment.ms", "7")]),
        );
        assert_eq!(
            (first[RETENTION].as_str(), first["segment.ms"].as_str()),
            ("5", "7")
        );
        let interrupted = during_copy(&first);
        assert!(
            interrupted["message.timestamp.type"] == "CreateTime"
                && !interrupted.contains_key(DEDUP_WINDOW)
        );
        assert_eq!(wanted(backup, interrupted), first);
        assert_eq!(to_reset(&first).len(), DURING_COPY.len() - 1);
    }

    #[test]
    fn unread_records_stay_for_an_hour() {
        let longer = |ms: i64, age_ms| {
            let setting = pb::Setting {
                name: RETENTION.into(),
                value: Some(ms.to_string()),
                ..pb::Setting::default()
            };
            longer_retention(
                &pb::Topic {
                    settings: vec![setting],
                    ..pb::Topic::default()
                },
                age_ms,
            )
        };
        assert_eq!(
            [longer(-1, 9), longer(2 * READING_MS, READING_MS)],
            [None, None]
        );
        assert_eq!(longer(10, 50), Some((10, READING_MS + 50)));
    }
}

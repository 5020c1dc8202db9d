//! Recognizes ChronosDB headers by their names, also if they are misspelled.

use super::{
    CANCEL, COPIED_ID, DELIVER_AFTER, DELIVER_AT, DELIVER_BY, DELIVER_SPREAD, MESSAGE_ID, MISSED,
    OCCURRENCE_AT, OCCURRENCE_OF, PREFIX, REPEAT, REPEAT_COUNT, REPEAT_JITTER, REPEAT_MISSED,
    REPEAT_UNTIL, REPEAT_ZONE, RESERVED, SCHEDULE_KEY,
};

/// The headers that producers set.
const KNOWN: [&str; 13] = [
    DELIVER_AT,
    DELIVER_AFTER,
    CANCEL,
    SCHEDULE_KEY,
    MESSAGE_ID,
    DELIVER_SPREAD,
    DELIVER_BY,
    REPEAT,
    REPEAT_ZONE,
    REPEAT_UNTIL,
    REPEAT_COUNT,
    REPEAT_JITTER,
    REPEAT_MISSED,
];
/// The headers that a name like `chronos-repeat-timezone` may mean. If it were ignored, the schedule would have other times.
pub(super) const OF_REPEAT: &str = "chronos-repeat-zone, -until, -count, -jitter or -missed";
/// The words behind `chronos` in names that are probably meant as options of a schedule.
const OPTION_WORDS: [&str; 6] = ["zone", "timezone", "tz", "until", "count", "jitter"];
/// Further names that ChronosDB defines. They are no commands for the broker; forward jobs use the last five.
const PASSIVE: [&str; 8] = [
    COPIED_ID,
    OCCURRENCE_OF,
    OCCURRENCE_AT,
    "chronos-target-topic",
    "chronos-forward-error",
    "chronos-forward-topic",
    "chronos-forward-partition",
    "chronos-forward-offset",
];
/// A misspelled name may have one typing error per this many letters.
const LETTERS_PER_ERROR: usize = 8;

/// The kind of a name that is no command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Name {
    /// The name is probably meant as this command.
    Misspelled(&'static str),
    /// Beside a rule, the name is probably meant as one of its options.
    NearOption,
    /// The header of a delivered occurrence that is easily taken for `chronos-repeat-missed`.
    Missed,
    /// The name is that of another program, or one that ChronosDB defines.
    Other,
}

/// Returns the kind of a name that is no command.
pub(super) fn classify(name: &[u8]) -> Name {
    let is = |defined: &&str| defined.as_bytes().eq_ignore_ascii_case(name);
    if !may_be_chronos_header(name) || PASSIVE.iter().chain(&RESERVED).any(is) {
        return Name::Other;
    }
    if is(&MISSED) {
        return Name::Missed;
    }
    if let Some(meant) = probable_name(name) {
        return Name::Misspelled(meant);
    }
    let rest = name.strip_prefix(REPEAT.as_bytes());
    if matches!(rest, Some([b'-' | b'_', ..])) {
        return Name::Misspelled(OF_REPEAT);
    }
    let mut words = words(name);
    let is_word = |word: &[u8], expected: &str| word.eq_ignore_ascii_case(expected.as_bytes());
    let is_near_option = match [words.next(), words.next(), words.next()] {
        [Some(first), ..] if !is_word(first, "chronos") => false,
        [_, Some(second), Some(_)] => is_word(second, "repeat"),
        [_, Some(second), None] => OPTION_WORDS.iter().any(|word| is_word(second, word)),
        [_, None, _] => false,
    };
    if is_near_option {
        Name::NearOption
    } else {
        Name::Other
    }
}

/// Returns the words of a name: `chronos-repeat`, `Chronos_Repeat` and `chronosRepeat` have two.
fn words(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    name.split(|byte| !byte.is_ascii_alphanumeric())
        .flat_map(|part| part.chunk_by(|a, b| !(a.is_ascii_lowercase() && b.is_ascii_uppercase())))
}

/// Returns whether a header may be a ChronosDB header, misspelled or not. This function runs for every header of every
/// batch, so it rules out nearly all other names by their first two letters.
#[inline]
pub(crate) fn may_be_chronos_header(name: &[u8]) -> bool {
    match name {
        [first, second, ..] => {
            (matches!(first | 0x20, b'c' | b'h' | b' ') || second | 0x20 == b'h')
                && resembles_prefix(name)
        }
        _ => false,
    }
}

/// Returns whether a name starts with something like `chronos`: at least five of its first seven letters are in the
/// right position or next to it.
fn resembles_prefix(name: &[u8]) -> bool {
    let prefix = PREFIX.as_bytes();
    let word = name.trim_ascii_start().iter().take(7).enumerate();
    let fits = word.filter(|(at, letter)| {
        let mut around = prefix.iter().take(at + 2).skip(at.saturating_sub(1));
        around.any(|p| p.eq_ignore_ascii_case(letter))
    });
    fits.count() >= 5
}

/// Returns the header that a misspelled name probably means. The name may have other upper and lower case, one or two
/// typing errors, and the value behind `:` or `=`.
fn probable_name(name: &[u8]) -> Option<&'static str> {
    let word = name.split(|byte| matches!(byte, b':' | b'=')).next()?;
    let word = word.trim_ascii();
    let similar = KNOWN.into_iter().filter_map(|known| {
        let errors_max = (known.len() / LETTERS_PER_ERROR).min(2);
        (word.len().abs_diff(known.len()) <= errors_max).then_some(())?;
        let errors =
            strsim::osa_distance(&String::from_utf8_lossy(word).to_ascii_lowercase(), known);
        (errors <= errors_max).then_some((errors, known))
    });
    similar
        .min_by_key(|(errors, _)| *errors)
        .map(|(_, known)| known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelled_names_are_recognized() {
        for (typed, meant) in [
            ("chronos-deliver-after: 1h", DELIVER_AFTER),
            ("chronos-deliver-after:1h", DELIVER_AFTER),
            ("chronos-deliver-at = 1800000000000", DELIVER_AT),
            ("Chronos-Deliver-After", DELIVER_AFTER),
            ("CHRONOS-CANCEL", CANCEL),
            ("chronos-delivery-after", DELIVER_AFTER),
            ("chronos_deliver_after", DELIVER_AFTER),
            ("chronosDeliverAt", DELIVER_AT),
            ("chornos-deliver-after", DELIVER_AFTER),
            ("cronos-deliver-at", DELIVER_AT),
            ("chrono-message-id", MESSAGE_ID),
            ("hronos-schedule-key", SCHEDULE_KEY),
            (" chronos-schedule-key", SCHEDULE_KEY),
            ("chronos-mesage-id", MESSAGE_ID),
            ("chronos-cancle", CANCEL),
            ("chronos-repaet", REPEAT),
            ("chronos-repeat-untill", REPEAT_UNTIL),
            ("chronos-repeat-timezone", OF_REPEAT),
        ] {
            assert!(may_be_chronos_header(typed.as_bytes()), "{typed}");
            assert_eq!(
                classify(typed.as_bytes()),
                Name::Misspelled(meant),
                "{typed}"
            );
        }
    }

    #[test]
    fn other_spellings_of_options_count_only_beside_a_rule() {
        for name in [
            "Chronos-Repeat-Timezone",
            "chronos_repeat_timezone",
            "chronosRepeatTimezone",
            "CHRONOS.REPEAT.TZ",
            "chronos-timezone",
            "chronos-until",
        ] {
            assert_eq!(classify(name.as_bytes()), Name::NearOption, "{name}");
        }
    }

    #[test]
    fn other_names_are_left_alone() {
        for other in [
            "chronos-demo",
            "chronos-due-at",
            "chronos-schedule-id",
            "chronos-created-at",
            "chronos-message",
            "chronos-channel",
            "chronos-source-offset",
            "chronos-tenant",
            "chronos-scheduler",
            "Chronos-Schedule-Id",
            "chronos-cancel-reason",
            "chronos-delay-reason",
            "chronos-schedule-name",
            "chronos.schedule.owner",
            "chronos-count-of-tries",
        ] {
            assert_eq!(classify(other.as_bytes()), Name::Other, "{other}");
        }
        for other in [
            "",
            "c",
            "content-type",
            "correlation-id",
            "ce_type",
            "channel-id",
            "charset",
            "checksum-crc32",
            "http.method",
            "host",
            "x-chronos-at",
            "scheduler-epoch",
        ] {
            assert!(!may_be_chronos_header(other.as_bytes()), "{other}");
        }
        for known in KNOWN {
            assert!(may_be_chronos_header(known.as_bytes()), "{known}");
        }
    }
}

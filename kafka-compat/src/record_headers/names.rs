//! Recognizes ChronosDB headers by their names, also if they are misspelled.

use super::{
    CANCEL, COPIED_ID, DELIVER_AFTER, DELIVER_AT, DELIVER_BY, DELIVER_SPREAD, MESSAGE_ID, MISSED,
    OCCURRENCE_AT, OCCURRENCE_OF, PREFIX, REPEAT, REPEAT_COUNT, REPEAT_JITTER, REPEAT_MISSED,
    REPEAT_UNTIL, REPEAT_ZONE, RESERVED, SCHEDULE_KEY, values::unquoted,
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
/// The second words that only commands may have, each with the headers that a name with it probably means.
const FAMILIES: [(&str, &str); 5] = [
    ("cancel", CANCEL),
    ("delay", DELIVER_AFTER),
    ("deliver", "chronos-deliver-at, -after, -spread or -by"),
    ("repeat", OF_REPEAT),
    ("schedule", SCHEDULE_KEY),
];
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
    /// The name begins with the word `chronos`, and ChronosDB does not define it.
    Unknown,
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
    let mut words = words(name);
    let is_word = |word: Option<&[u8]>, expected: &str| {
        word.is_some_and(|word| word.eq_ignore_ascii_case(expected.as_bytes()))
    };
    if !is_word(words.next(), "chronos") {
        return Name::Other;
    }
    let second = words.next();
    let family = FAMILIES.iter().find(|(word, _)| is_word(second, word));
    family.map_or(Name::Unknown, |(_, meant)| Name::Misspelled(meant))
}

/// Returns the words of a name: `chronos-repeat`, `Chronos_Repeat` and `chronosRepeat` have two.
fn words(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    name.split(|byte| !byte.is_ascii_alphanumeric())
        .flat_map(|part| part.chunk_by(|a, b| !(a.is_ascii_lowercase() && b.is_ascii_uppercase())))
}

/// Returns whether an unknown name has a value with the shape of a rule: a macro like `@daily`, or five fields and more.
pub(super) fn may_be_rule(name: &[u8], value: Option<&[u8]>) -> bool {
    let value = unquoted(value.unwrap_or_default());
    (value.starts_with(b"@") || value.split(u8::is_ascii_whitespace).nth(4).is_some())
        && classify(name) == Name::Unknown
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
            ("Chronos-Repeat-Timezone", OF_REPEAT),
            ("chronos_repeat_timezone", OF_REPEAT),
            ("chronosRepeatTimezone", OF_REPEAT),
            ("CHRONOS.REPEAT.TZ", OF_REPEAT),
            ("chronos-deliver-within", FAMILIES[2].1),
            ("chronos-schedule", SCHEDULE_KEY),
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
        ] {
            assert!(
                !matches!(classify(other.as_bytes()), Name::Misspelled(_)),
                "{other}"
            );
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

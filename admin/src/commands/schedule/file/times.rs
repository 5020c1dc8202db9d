//! Reads the times of a file. A time that could mean two instants is refused.

use admin_client::time::When;
use common::header_values;
use jiff::{
    civil::{Date, DateTime},
    tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase},
};

/// The smallest number with 13 digits, in September 2001. A shorter one is in seconds, or a date such as 202701310900.
const MILLIS_MIN: i64 = 1_000_000_000_000;
const FORMS: &str = "write 2027-01-31 09:00, 2027-01-31T09:00:00Z, or epoch milliseconds";

/// A time zone, and its name.
#[derive(Clone, Debug)]
pub(super) struct Zone {
    pub(super) name: String,
    rules: TimeZone,
}

impl Zone {
    /// Finds a zone in the data that the nodes have, too.
    pub(super) fn named(name: &str) -> Result<Self, String> {
        let found = TimeZoneDatabase::bundled().get(name).ok();
        let rules = found.filter(|rules| !rules.is_unknown());
        Ok(Self {
            name: name.to_owned(),
            rules: rules.ok_or("is not known; write an IANA name, like America/New_York")?,
        })
    }

    fn instant(&self, local: DateTime) -> Result<i64, String> {
        let name = &self.name;
        let time = self.rules.to_ambiguous_timestamp(local);
        match time.offset() {
            AmbiguousOffset::Gap { .. } => Err(format!(
                "does not exist in {name}, whose clocks jump over it"
            )),
            AmbiguousOffset::Fold { before, after } => Err(format!(
                "occurs twice in {name}; add its offset, {before} or {after}"
            )),
            AmbiguousOffset::Unambiguous { .. } => {
                let at = time.unambiguous().ok();
                at.and_then(|at| header_values::time_ms(at.to_string().as_bytes()))
                    .ok_or_else(|| "is too late".to_owned())
            }
        }
    }
}

/// Returns a time in epoch milliseconds. A time without an offset is in `zone`. The error continues a sentence that begins with the text.
pub(super) fn parse(text: &str, zone: Option<&Zone>) -> Result<i64, String> {
    if let Ok(number) = text.parse::<u64>() {
        return match text.parse() {
            Ok(When::At(ms @ MILLIS_MIN..)) => Ok(ms),
            _ if number < MILLIS_MIN.unsigned_abs() => Err(
                "has too few digits for epoch milliseconds; if it is in seconds, append 000"
                    .to_owned(),
            ),
            _ => Err("is not in milliseconds; is it in microseconds or nanoseconds?".to_owned()),
        };
    }
    let iso = with_hyphens_and_two_digits(text);
    if let Some(ms) = header_values::time_ms(iso.as_bytes()) {
        return Ok(ms);
    }
    if iso.parse::<Date>().is_ok() && !iso.contains(':') {
        return Err(format!("has no time of day; {FORMS}"));
    }
    match (iso.parse::<DateTime>(), zone) {
        (Ok(_), _) if iso.contains('[') => Err(format!("has no offset; {FORMS}")),
        (Ok(local), Some(zone)) => zone.instant(local),
        (Ok(_), None) => Err("has no offset; name its time zone with --zone".to_owned()),
        (Err(_), _) => Err(format!("{}; {FORMS}", mistake(text))),
    }
}

/// Converts `2027/01/31 9:00`, as spreadsheets write it, and a time that ends with `UTC`.
fn with_hyphens_and_two_digits(text: &str) -> String {
    let Some((date, time)) = text.split_once(' ') else {
        return text.to_owned();
    };
    let zero = if time.find(':') == Some(1) { "0" } else { "" };
    let time = time
        .replace(" UTC", "Z")
        .replace(" +", "+")
        .replace(" -", "-");
    format!("{} {zero}{time}", date.replace('/', "-"))
}

/// Guesses why a text is no time.
fn mistake(text: &str) -> &'static str {
    let first_number = text.bytes().take_while(u8::is_ascii_digit).count();
    if matches!(text.parse(), Ok(When::FromNow(_))) {
        "counts from now, so it would change if the file is read again"
    } else if text.replace(',', ".").parse::<f64>().is_ok() {
        "is not a whole number, or was rounded by a spreadsheet"
    } else if (1..=2).contains(&first_number) && text.matches(['/', '.', '-']).count() >= 2 {
        "could begin with the day or with the month"
    } else {
        "is not a valid time"
    }
}

//! Shows and reads times in the zone of the browser. The script stores that zone in a cookie; without it, the zone is UTC.

use jiff::{
    Timestamp, ZonedDateTime,
    civil::DateTime,
    tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase},
};
use maud::{Markup, html};
use output::time::{When, spoken};

pub(crate) use output::timer_line::utc;

use crate::{Error, Params, Result};

pub(crate) const ZONE_COOKIE: &str = "chronos-zone";
/// The forms of time that inputs take.
pub(crate) const EXAMPLE: &str = "2027-01-31 09:00, or +1h30m";

/// The time of a request, and the zone of its browser.
#[derive(Clone, Debug)]
pub(crate) struct Times {
    /// The node's time in epoch milliseconds.
    pub(crate) now: i64,
    zone: TimeZone,
}

impl Times {
    pub(crate) fn new(zone: Option<&str>, now: i64) -> Self {
        let zone = zone.and_then(|name| TimeZoneDatabase::bundled().get(name).ok());
        Self {
            now,
            zone: zone.unwrap_or(TimeZone::UTC),
        }
    }

    pub(crate) fn zone_name(&self) -> &str {
        self.zone.iana_name().unwrap_or("UTC")
    }

    fn zoned(&self, ms: i64) -> Option<ZonedDateTime> {
        Some(
            Timestamp::from_millisecond(ms)
                .ok()?
                .to_zoned_datetime(self.zone.clone()),
        )
    }

    /// Returns how far the zone is ahead of UTC at a time.
    pub(crate) fn offset_ms(&self, ms: i64) -> i64 {
        self.zoned(ms)
            .map_or(0, |at| i64::from(at.offset().seconds()) * 1_000)
    }

    /// Formats a time by `strftime`. A number that is no time stays a number.
    pub(crate) fn format(&self, ms: i64, pattern: &str) -> String {
        let formatted = self.zoned(ms).map(|at| at.strftime(pattern).to_string());
        formatted.unwrap_or_else(|| ms.to_string())
    }

    /// Returns a time for people. It has its year unless that is this year.
    pub(crate) fn text(&self, ms: i64) -> String {
        let year = |ms| self.zoned(ms).map(|at| at.year());
        let is_this_year = year(ms) == year(self.now);
        self.format(
            ms,
            if is_this_year {
                "%b %-d, %H:%M:%S"
            } else {
                "%b %-d %Y, %H:%M:%S"
            },
        )
    }

    /// Returns a time that shows UTC under the pointer.
    pub(crate) fn show(&self, ms: i64) -> Markup {
        html! { time datetime=(utc(ms)) title=(utc(ms)) { (self.text(ms)) } }
    }

    /// Returns a time, and how far it is from now.
    pub(crate) fn show_relative(&self, ms: i64) -> Markup {
        let span = spoken(ms.abs_diff(self.now).clamp(1_000, 1 << 60).cast_signed());
        html! {
            (self.show(ms)) " "
            span.muted.nowrap { @if ms > self.now { "in " (span) } @else { (span) " ago" } }
        }
    }

    /// Returns a parameter for an input. Links have epoch milliseconds, which become a local time if that means the same.
    pub(crate) fn for_input(&self, params: &Params, name: &str) -> String {
        let word = params.word(name);
        let Ok(ms) = word.parse() else { return word };
        let local = self.format(ms, "%Y-%m-%d %H:%M:%S%.f");
        if self.parse(&local) == Ok(ms) {
            local
        } else {
            word
        }
    }

    /// Reads a parameter as `chronosctl` reads a time. A time without an offset is in the zone of the browser.
    pub(crate) fn read(&self, params: &Params, name: &str) -> Result<Option<i64>> {
        let word = params.word(name);
        let time = (!word.is_empty()).then(|| self.parse(&word)).transpose();
        time.map_err(|why| Error::invalid(format!("{name}: {why}")))
    }

    fn parse(&self, text: &str) -> Result<i64, String> {
        let text = text.replace(char::is_whitespace, " ");
        let refusal = match text.parse::<When>() {
            Ok(when) => return Ok(when.ms_from(self.now)),
            Err(_) if text == "now" => return Ok(self.now),
            Err(refusal) => refusal.to_string(),
        };
        // jiff would ignore a zone in brackets, and read a number as a date. Its parser also needs two digits for the hour.
        let local = text.parse::<DateTime>().ok();
        let local = local.filter(|_| text.contains('-') && !text.contains('['));
        let Some(local) = local.or_else(|| DateTime::strptime("%Y-%m-%d %H:%M", &text).ok()) else {
            return Err(format!(
                "{refusal}; a local time looks like 2027-01-31 09:00"
            ));
        };
        let at = self.zone.to_ambiguous_timestamp(local);
        let (AmbiguousOffset::Gap { before, after } | AmbiguousOffset::Fold { before, after }) =
            at.offset()
        else {
            return at
                .unambiguous()
                .map(Timestamp::as_millisecond)
                .map_err(|_| refusal);
        };
        let [before, after] = [before, after].map(|offset| {
            let fixed = Timestamp::UNIX_EPOCH.to_zoned_datetime(offset.to_time_zone());
            format!("{local}{}", fixed.strftime("%:z"))
        });
        let zone = self.zone_name();
        Err(format!(
            "clocks in {zone} skip or repeat '{text}'; add an offset: {before} or {after}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2027-01-15 08:00 UTC.
    const NOW: i64 = 1_800_000_000_000;

    #[test]
    fn times_without_an_offset_are_local_unless_clocks_change() {
        let berlin = Times::new(Some("Europe/Berlin"), NOW);
        for now in [
            "2027-01-15 09:00",
            "2027-01-15T09:00:00",
            "2027-01-15 08:00Z",
            "+0s",
            "now",
            "2027-01-15\u{a0}9:00",
        ] {
            assert_eq!(berlin.parse(now), Ok(NOW), "{now}");
        }
        for twice_or_never in ["2027-10-31 02:30", "2027-03-28 02:30"] {
            assert!(
                berlin
                    .parse(twice_or_never)
                    .unwrap_err()
                    .contains("add an offset")
            );
        }
        let advice = berlin.parse("2027-10-31 02:30").unwrap_err();
        assert!(advice.ends_with("2027-10-31T02:30:00+02:00 or 2027-10-31T02:30:00+01:00"));
        for wrong in [
            "09:00",
            "20270115",
            "1800000000",
            "2027-01-15 09:00[Asia/Tokyo]",
            "1h",
        ] {
            assert!(berlin.parse(wrong).is_err(), "{wrong}");
        }
        assert_eq!(berlin.text(NOW), "Jan 15, 09:00:00");
        assert_eq!(Times::new(Some("../no"), NOW).text(NOW), "Jan 15, 08:00:00");
    }

    #[test]
    fn an_input_keeps_the_time_of_its_link() {
        let berlin = Times::new(Some("Europe/Berlin"), NOW);
        let input = |ms: i64| berlin.for_input(&Params::parse(format!("to={ms}").as_bytes()), "to");
        assert_eq!(input(NOW + 500), "2027-01-15 09:00:00.5");
        let repeated = berlin.parse("2027-10-31 02:30+01:00").unwrap();
        assert_eq!(input(repeated), repeated.to_string());
    }
}

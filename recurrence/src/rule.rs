//! A rule, and its planned times.

use croner::{
    Cron, Weekday,
    parser::{CronParser, Year},
    time::days_in_month,
};
use jiff::{
    Timestamp,
    tz::{AmbiguousOffset, Offset, TimeZone, TimeZoneDatabase},
};

use crate::{dialects, duration_ms, local_time::search};

/// A rule may name only times that its zone skips. A fifth Monday in February can be 40 years after the last one.
const SEARCHED_MS: i64 = 41 * 366 * 86_400_000;
const INTERVAL_MS_MIN: i64 = 1_000;
/// The start of the year 5000. No time is planned from then on.
const END_MS: i64 = 95_617_584_000_000;
const LEAP_YEAR: i32 = 2028;

/// A cron rule in a zone, or an interval.
#[derive(Debug)]
pub struct Rule(Kind);

#[derive(Debug)]
enum Kind {
    Cron {
        cron: Box<Cron>,
        zone: TimeZone,
        /// Whether the second, the minute and the hour have no `*` and no `/`.
        has_fixed_times: bool,
    },
    Every {
        interval_ms: i64,
    },
}

impl Rule {
    /// Parses a rule. The error continues a sentence whose subject is the rule.
    pub(crate) fn parse(
        text: &str,
        zone: Option<&str>,
        database: &TimeZoneDatabase,
    ) -> Result<Self, String> {
        let (own_zone, text) = dialects::split_zone(text.trim());
        let zone = match (own_zone, zone.map(str::trim)) {
            (Some(own), Some(other)) if !own.eq_ignore_ascii_case(other) => {
                return Err("names another zone than chronos-repeat-zone; remove one".into());
            }
            (own, other) => own.or(other),
        };
        match text.split_once(char::is_whitespace) {
            Some((first, interval)) if first.eq_ignore_ascii_case("@every") => {
                if zone.is_some() {
                    return Err("counts real time, and cannot have a zone; remove the zone, or write a cron rule".into());
                }
                let interval_ms = duration_ms(interval.trim()).filter(|ms| *ms >= INTERVAL_MS_MIN);
                let interval_ms = interval_ms.ok_or(
                    "needs a duration of 1s or more, like 90m or 7d; for months, write a cron rule",
                )?;
                Ok(Self(Kind::Every { interval_ms }))
            }
            _ => {
                let text = dialects::normalize(text)?;
                let mut time_fields = text.split(' ').take(3);
                Ok(Self(Kind::Cron {
                    cron: Box::new(parse_cron(&text)?),
                    zone: zone.map_or(Ok(TimeZone::UTC), |name| find_zone(name, database))?,
                    has_fixed_times: !time_fields.any(|field| field.contains(['*', '/'])),
                }))
            }
        }
    }

    /// Returns the first planned time after `after`. An interval counts from `origin`.
    pub(crate) fn next(&self, after: i64, origin: i64) -> Option<i64> {
        let next = match &self.0 {
            Kind::Every { interval_ms } => {
                let past = after.checked_sub(origin)?.rem_euclid(*interval_ms);
                after.checked_add(interval_ms - past)?
            }
            Kind::Cron {
                cron,
                zone,
                has_fixed_times: true,
            } => next_fixed_time(cron, zone, after)?,
            Kind::Cron { cron, zone, .. } => next_real_time(cron, zone, after)?,
        };
        (next < END_MS).then_some(next)
    }

    /// Returns the interval of `@every`.
    pub(crate) fn interval_ms(&self) -> Option<i64> {
        match self.0 {
            Kind::Every { interval_ms } => Some(interval_ms),
            Kind::Cron { .. } => None,
        }
    }

    /// Returns the seconds by which the rule's zone is ahead of UTC at a time.
    pub(crate) fn utc_offset(&self, at: i64) -> i32 {
        match (&self.0, Timestamp::from_millisecond(at)) {
            (Kind::Cron { zone, .. }, Ok(at)) => zone.to_offset(at).seconds(),
            _ => 0,
        }
    }

    /// Returns whether the rule names times of the day, without `*` and `/`.
    pub(crate) fn has_fixed_times(&self) -> bool {
        matches!(
            self.0,
            Kind::Cron {
                has_fixed_times: true,
                ..
            }
        )
    }
}

/// Rules are equal if they differ only in spelling.
impl PartialEq for Rule {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (
                Kind::Cron { cron, zone, .. },
                Kind::Cron {
                    cron: other,
                    zone: other_zone,
                    ..
                },
            ) => cron == other && zone.iana_name() == other_zone.iana_name(),
            _ => self.interval_ms() == other.interval_ms(),
        }
    }
}

/// Returns the next time of a rule that runs once for each of its local times.
fn next_fixed_time(cron: &Cron, zone: &TimeZone, after: i64) -> Option<i64> {
    let mut local = after + offset_ms(zone, Timestamp::from_millisecond(after).ok()?);
    loop {
        local = search(cron, local)?;
        let next = first_instant(local, zone)?;
        if next > after {
            return Some(next);
        }
    }
}

/// Returns the next time at which the clocks of a zone match a rule. Each span between two changes of the clocks is searched by itself.
fn next_real_time(cron: &Cron, zone: &TimeZone, after: i64) -> Option<i64> {
    let mut start = Timestamp::from_second(after.div_euclid(1_000) + 1).ok()?;
    while start.as_millisecond() - after < SEARCHED_MS {
        let offset = offset_ms(zone, start);
        let next = search(cron, start.as_millisecond() - 1 + offset)? - offset;
        match zone
            .following(start)
            .next()
            .map(|change| change.timestamp())
        {
            Some(change) if change.as_millisecond() <= next => start = change,
            _ => return Some(next),
        }
    }
    None
}

fn offset_ms(zone: &TimeZone, at: Timestamp) -> i64 {
    i64::from(zone.to_offset(at).seconds()) * 1_000
}

/// Returns when the clocks of a zone first show a local time, or the end of the gap in which they skip it.
fn first_instant(local_ms: i64, zone: &TimeZone) -> Option<i64> {
    let local = Offset::UTC.to_datetime(Timestamp::from_millisecond(local_ms).ok()?);
    let ambiguous = zone.to_ambiguous_timestamp(local);
    let earlier = ambiguous.earlier().ok()?;
    let at = match ambiguous.offset() {
        AmbiguousOffset::Gap { .. } => zone.following(earlier).next()?.timestamp(),
        _ => earlier,
    };
    Some(at.as_millisecond())
}

fn parse_cron(text: &str) -> Result<Cron, String> {
    let parser = CronParser::builder()
        .year(Year::Disallowed)
        // Quartz, Spring and Kubernetes allow 0/15.
        .sloppy_ranges(true)
        .build();
    let cron = parser.parse(text).map_err(|error| {
        let error = error.to_string();
        format!(
            "is not valid ({}); write [SECOND] MINUTE HOUR DAY MONTH WEEKDAY, as in 30 9 * * MON-FRI, and ranges from low to high, as in 22-23,0-2",
            error.trim_end_matches('.')
        )
    })?;
    if !has_day(&cron) {
        return Err("names a day that its months do not have; L is the last day of a month".into());
    }
    Ok(cron)
}

/// Returns whether a month of the rule has one of its days. Otherwise croner would search thousands of years.
fn has_day(cron: &Cron) -> bool {
    let pattern = &cron.pattern;
    let mut months = (1..=12).filter(|month| pattern.month_match(*month) == Ok(true));
    months.any(|month| {
        let days = 1..=days_in_month(LEAP_YEAR, month);
        // Each date falls on each weekday in some year.
        let mut dates = days.flat_map(|day| (0..7).map(move |weekday| (day, weekday)));
        dates.any(|(day, weekday)| {
            let weekday = Weekday::from_days_from_sunday(weekday);
            pattern.day_match(LEAP_YEAR, month, day, weekday) == Ok(true)
        })
    })
}

fn find_zone(name: &str, database: &TimeZoneDatabase) -> Result<TimeZone, String> {
    let zone = database.get(name).ok().filter(|zone| !zone.is_unknown());
    zone.ok_or_else(|| {
        let name: String = name.chars().take(40).collect();
        format!("has the unknown zone '{name}'; write an IANA name, like America/New_York")
    })
}

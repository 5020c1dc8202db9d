//! A rule, and its planned times.

use croner::{
    Cron,
    parser::{CronParser, Year},
};
use jiff::{
    Timestamp,
    tz::{AmbiguousOffset, Offset, TimeZone, TimeZoneDatabase},
};

use crate::{dialects, duration_ms, local_time::search, meaning};

/// A rule may name only times that its zone skips. A fifth Monday in February can be 40 years after the last one.
const SEARCHED_MS: i64 = 41 * 366 * 86_400_000;
const INTERVAL_MS_MIN: i64 = 1_000;
/// The start of the year 5000. No time is planned from then on.
const END_MS: i64 = 95_617_584_000_000;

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
                let is_zone = |field: &&str| find_zone(field, database).is_ok();
                let with_cause = |why| match text.split_whitespace().find(is_zone) {
                    Some(zone) => format!(
                        "has the zone {zone} as a field; remove it, and set chronos-repeat-zone"
                    ),
                    None => why,
                };
                let text = dialects::normalize(text).map_err(with_cause)?;
                let mut time_fields = text.split(' ').take(3);
                Ok(Self(Kind::Cron {
                    cron: Box::new(parse_cron(&text).map_err(with_cause)?),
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

    /// Returns whether two rules have the same local times or interval, and zones whose clocks agree from `from` on.
    pub(crate) fn means_the_same(&self, other: &Self, from: i64) -> bool {
        match (&self.0, &other.0) {
            (
                Kind::Cron { cron, zone, .. },
                Kind::Cron {
                    cron: other,
                    zone: other_zone,
                    ..
                },
            ) => {
                meaning::have_same_times(cron, other)
                    && meaning::have_same_clocks(zone, other_zone, from)
            }
            _ => self.interval_ms() == other.interval_ms(),
        }
    }

    /// Returns whether two cron rules have the same local times. A rule that names all hours follows real time instead, as when the clocks change.
    pub(crate) fn has_local_times_of(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Kind::Cron { cron, .. }, Kind::Cron { cron: other, .. }) => {
                meaning::have_same_times(cron, other) && !meaning::has_all_hours(cron)
            }
            _ => false,
        }
    }

    /// Returns when the clocks of this rule's zone first show the local time that those of `other` reach at `time`.
    pub(crate) fn same_local_time(&self, other: &Self, time: i64) -> Option<i64> {
        let Kind::Cron { zone, .. } = &self.0 else {
            return None;
        };
        Timestamp::from_millisecond(time).ok()?;
        // An occurrence at the end of a gap stands for the local times that the clocks have skipped.
        first_instant(time + i64::from(other.utc_offset(time - 1)) * 1_000, zone)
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
    let is_valid = |text: &str| parser.parse(text).is_ok();
    let cron = parser.parse(text);
    let cron = cron.map_err(|_| dialects::explain_invalid(text, is_valid))?;
    // Without a day, croner would search thousands of years.
    if !meaning::days(&cron).any(|has_day| has_day) {
        return Err("names a day that its months do not have; L is the last day of a month".into());
    }
    Ok(cron)
}

fn find_zone(name: &str, database: &TimeZoneDatabase) -> Result<TimeZone, String> {
    let zone = database.get(name).ok().filter(|zone| !zone.is_unknown());
    zone.ok_or_else(|| {
        let name: String = name.chars().take(40).collect();
        format!("has the unknown zone '{name}'; write an IANA name, like America/New_York")
    })
}

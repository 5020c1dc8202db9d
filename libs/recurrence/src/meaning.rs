//! Compares cron rules and zones by their times, not by their spelling.

use croner::{Cron, Weekday, time::days_in_month};
use jiff::{Timestamp, tz::TimeZone};

const LEAP_YEAR: i32 = 2028;
/// Zones are compared for 29 years. Dates and weekdays repeat after 28, and so do the rules of zones.
const COMPARED_MS: i64 = 29 * 366 * 86_400_000;

/// Returns for each date of a leap year and of another year, on each weekday, whether a rule has it.
pub(crate) fn days(cron: &Cron) -> impl Iterator<Item = bool> {
    let months = (1..=12).map(|month| (LEAP_YEAR, month));
    let months = months.chain([(LEAP_YEAR + 1, 2)]);
    months.flat_map(move |(year, month)| {
        let has_month = cron.pattern.month_match(month) == Ok(true);
        let days = 1..=days_in_month(year, month);
        let dates = days.flat_map(|day| (0..7).map(move |weekday| (day, weekday)));
        dates.map(move |(day, weekday)| {
            let weekday = Weekday::from_days_from_sunday(weekday);
            has_month && cron.pattern.day_match(year, month, day, weekday) == Ok(true)
        })
    })
}

/// Returns whether two rules have the same local times.
pub(crate) fn have_same_times(one: &Cron, other: &Cron) -> bool {
    let times = |cron: &Cron| {
        let of = &cron.pattern;
        [of.seconds.values(), of.minutes.values(), of.hours.values()]
    };
    one == other || times(one) == times(other) && days(one).eq(days(other))
}

/// Returns whether a rule has times in each hour of its days.
pub(crate) fn has_all_hours(cron: &Cron) -> bool {
    (0..24).all(|hour| cron.pattern.hour_match(hour) == Ok(true))
}

/// Returns whether the clocks of two zones agree from a time on.
pub(crate) fn have_same_clocks(one: &TimeZone, other: &TimeZone, from_ms: i64) -> bool {
    if one.iana_name() == other.iana_name() {
        return true;
    }
    let Ok(from) = Timestamp::from_millisecond(from_ms) else {
        return false;
    };
    let changes = [one, other].into_iter().flat_map(|zone| {
        let changes = zone.following(from).map(|change| change.timestamp());
        changes.take_while(|at| at.as_millisecond() - from_ms < COMPARED_MS)
    });
    let mut times = std::iter::once(from).chain(changes);
    times.all(|at| one.to_offset(at) == other.to_offset(at))
}

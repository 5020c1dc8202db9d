//! Lets croner search in local time, without a zone. In a zone, it would lose a time whose gap ends on the next day, and would try each second of a gap.

use std::cmp::Ordering;

use croner::{
    CivilDate, CivilDateTime, CivilTime, Cron, CronDateTime, CronError, Resolution, Weekday,
};
use jiff::{SignedDuration, Timestamp, civil::DateTime, tz::Offset};

/// Returns the first local time of a rule after `after`. Both count milliseconds as if their zone were UTC.
pub(crate) fn search(cron: &Cron, after: i64) -> Option<i64> {
    let after = Timestamp::from_second(after.div_euclid(1_000)).ok()?;
    let found = cron.find_next_occurrence(&LocalTime(Offset::UTC.to_datetime(after)), false);
    Some(
        Offset::UTC
            .to_timestamp(found.ok()?.0)
            .ok()?
            .as_millisecond(),
    )
}

#[derive(Clone, Copy)]
struct LocalTime(DateTime);

impl CronDateTime for LocalTime {
    fn to_civil(&self) -> CivilDateTime {
        let local = self.0;
        let [month, day, hour, minute, second] = [
            local.month(),
            local.day(),
            local.hour(),
            local.minute(),
            local.second(),
        ]
        .map(|part| u32::from(part.unsigned_abs()));
        CivilDateTime::new(
            CivilDate::from_parts_unchecked(local.year().into(), month, day),
            CivilTime::from_parts_unchecked(hour, minute, second),
        )
    }

    fn civil_weekday(&self) -> Weekday {
        let from_sunday = self.0.weekday().to_sunday_zero_offset();
        Weekday::from_days_from_sunday(from_sunday.unsigned_abs().into())
    }

    fn resolve_civil(&self, civil: CivilDateTime) -> Result<Resolution<Self>, CronError> {
        let local = date_time(civil).ok_or(CronError::InvalidDate)?;
        Ok(Resolution::Single(Self(local)))
    }

    fn checked_add_seconds(&self, seconds: i64) -> Option<Self> {
        let later = self.0.checked_add(SignedDuration::from_secs(seconds));
        later.ok().map(Self)
    }

    fn cmp_instant(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}

fn date_time(civil: CivilDateTime) -> Option<DateTime> {
    let part = |part: u32| i8::try_from(part).ok();
    let local = DateTime::new(
        civil.year().try_into().ok()?,
        part(civil.month())?,
        part(civil.day())?,
        part(civil.hour())?,
        part(civil.minute())?,
        part(civil.second())?,
        0,
    );
    local.ok()
}

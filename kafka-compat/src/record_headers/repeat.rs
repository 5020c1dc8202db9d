//! Parses the headers of a recurring schedule, and writes the held record of its next occurrence.

use bytes::Bytes;
use recurrence::{Held, Missed, Schedule, State, Zones, offset_within};
use storage::record::{Record, RecordError, RecordRef, put_header};

use super::{
    ChronosHeaders, DELIVER_AT, DELIVER_BY, DELIVER_SPREAD, HeaderRefused, REPEAT, REPEAT_COUNT,
    REPEAT_JITTER, REPEAT_MISSED, REPEAT_STATE, REPEAT_UNTIL, REPEAT_ZONE, SCHEDULE_KEY,
    values::{number, shown, span, text, time},
};

/// The longest jitter: 366 days.
const JITTER_MS_MAX: i64 = 366 * 86_400_000;

/// The values of the `chronos-repeat` headers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RepeatHeaders<'a> {
    rule: Option<&'a [u8]>,
    zone: Option<&'a [u8]>,
    pub(super) until: Option<&'a [u8]>,
    count: Option<&'a [u8]>,
    jitter: Option<&'a [u8]>,
    missed: Option<&'a [u8]>,
}

impl<'a> RepeatHeaders<'a> {
    pub(super) fn field(&mut self, name: &[u8]) -> Option<&mut Option<&'a [u8]>> {
        [
            (REPEAT, &mut self.rule),
            (REPEAT_ZONE, &mut self.zone),
            (REPEAT_UNTIL, &mut self.until),
            (REPEAT_COUNT, &mut self.count),
            (REPEAT_JITTER, &mut self.jitter),
            (REPEAT_MISSED, &mut self.missed),
        ]
        .into_iter()
        .find_map(|(known, field)| (known.as_bytes() == name).then_some(field))
    }
}

impl ChronosHeaders<'_> {
    /// Returns whether the record has one of the `chronos-repeat` headers.
    pub fn repeats(&self) -> bool {
        self.repeat != RepeatHeaders::default()
    }

    /// Returns the rule and the zone as the producer wrote them.
    pub fn rule_and_zone(&self) -> [Option<&str>; 2] {
        [self.repeat.rule, self.repeat.zone].map(|value| text(value?))
    }

    /// Returns the largest jitter of the schedule, in milliseconds.
    pub fn jitter_ms(&self) -> Result<i64, HeaderRefused> {
        let jitter = self.repeat.jitter.map(|value| span(REPEAT_JITTER, value));
        match jitter.transpose()? {
            Some(ms) if ms > JITTER_MS_MAX => Err(malformed(REPEAT_JITTER, "is above 366 days")),
            jitter => Ok(jitter.unwrap_or(0)),
        }
    }

    /// Returns the schedule of a record that [repeats](Self::repeats).
    pub fn schedule(&self, zones: &Zones) -> Result<Schedule, HeaderRefused> {
        self.parse_schedule(zones, false)
    }

    /// Parses a schedule. A stored one may have a rule that only an earlier release has accepted.
    fn parse_schedule(&self, zones: &Zones, is_stored: bool) -> Result<Schedule, HeaderRefused> {
        let RepeatHeaders {
            rule,
            zone,
            until,
            count,
            missed,
            ..
        } = self.repeat;
        let rule = rule.ok_or_else(|| {
            malformed(
                REPEAT,
                &format!("is missing; the other {REPEAT} headers need it"),
            )
        })?;
        let refused = |why: &str| malformed(REPEAT, &format!("'{}' {why}", shown(rule)));
        let as_text = |value| text(value).ok_or_else(|| refused("or its zone is not UTF-8"));
        let parse = if is_stored {
            Zones::stored_rule
        } else {
            Zones::rule
        };
        let parsed = parse(zones, as_text(rule)?, zone.map(as_text).transpose()?);
        let parsed = parsed.map_err(|why| refused(&why))?;
        let key = self.schedule_key()?.ok_or_else(|| {
            let why =
                format!("needs {SCHEDULE_KEY}, by which the schedule is replaced and cancelled");
            malformed(REPEAT, &why)
        })?;
        for (name, value, instead) in [
            (DELIVER_SPREAD, self.spread, REPEAT_JITTER),
            (DELIVER_BY, self.deadline, REPEAT_MISSED),
        ] {
            if value.is_some() {
                let why = format!("is for one-time records; a schedule has {instead}");
                return Err(malformed(name, &why));
            }
        }
        Ok(Schedule {
            rule: parsed,
            start: self.deliver_at.map(|at| time(DELIVER_AT, at)).transpose()?,
            until: until.map(|at| time(REPEAT_UNTIL, at)).transpose()?,
            count: count.map(parse_count).transpose()?,
            delay_ms: offset_within(self.jitter_ms()?, key, 0),
            missed: missed.map(parse_missed).transpose()?.unwrap_or_default(),
        })
    }

    /// Returns the schedule of a held record with this due time; `None` for a one-time record.
    pub fn recurring(
        &self,
        zones: &Zones,
        due: i64,
    ) -> Result<Option<(Schedule, Held)>, HeaderRefused> {
        let Some(state) = self.state else {
            return Ok(None);
        };
        let state = State::parse(state).ok_or_else(|| malformed(REPEAT_STATE, "is not valid"))?;
        let schedule = self.parse_schedule(zones, true)?;
        Ok(Some((schedule, Held { state, due })))
    }
}

/// Returns the first occurrence of a new schedule that is planned after `after`. A schedule that is over gets a record that ends it: programs
/// send their schedules at each start, and an upsert can be late.
pub fn first_occurrence(schedule: &Schedule, after: i64, now: i64) -> Result<Held, HeaderRefused> {
    let first = schedule.first_or_ending(after, now);
    if schedule.has_ended(&first.state) && schedule.until.is_none() {
        let why = "has no occurrence; do its times exist in its zone?";
        return Err(malformed(REPEAT, why));
    }
    Ok(first)
}

/// Encodes the record that remembers an ended schedule. It has the record key and the headers of the schedule's times, and no value.
pub fn ended_record(record: &RecordRef<'_>, state: &State) -> Result<Vec<u8>, RecordError> {
    let without_value = Record {
        key: record.key().map(Bytes::copy_from_slice),
        timestamp_delta: record.timestamp_delta,
        ..Record::default()
    };
    let (mut bare, mut encoded) = (Vec::new(), Vec::new());
    without_value.encode(&mut bare);
    let headers = record.encoded_headers();
    RecordRef::read(&bare)?.encode_with(record.timestamp_delta, 0, headers, &mut encoded);
    with_state(&RecordRef::read(&encoded)?, state, |name| {
        name == SCHEDULE_KEY.as_bytes()
            || name == DELIVER_AT.as_bytes()
            || name.starts_with(REPEAT.as_bytes())
    })
}

/// Encodes a record as an occurrence with this state. Headers for which `keeps` returns false are left out.
pub fn with_state(
    record: &RecordRef<'_>,
    state: &State,
    keeps: impl Fn(&[u8]) -> bool,
) -> Result<Vec<u8>, RecordError> {
    let (mut headers, mut count) = (Vec::new(), 1);
    for header in record.headers() {
        let header = header?;
        if header.name != REPEAT_STATE.as_bytes() && keeps(header.name) {
            headers.extend_from_slice(header.encoded);
            count += 1;
        }
    }
    put_header(
        &mut headers,
        REPEAT_STATE.as_bytes(),
        state.to_string().as_bytes(),
    );
    let mut encoded = Vec::with_capacity(record.key_and_value.len() + headers.len() + 32);
    let (timestamp, offset) = (record.timestamp_delta, record.offset_delta);
    record.encode_with(timestamp, offset, (count, &headers), &mut encoded);
    Ok(encoded)
}

fn parse_count(value: &[u8]) -> Result<u64, HeaderRefused> {
    if let Some(Ok(count @ 1..)) = number(value) {
        return Ok(count.unsigned_abs());
    }
    let why = format!("'{}' is not a number from 1 on", shown(value));
    Err(malformed(REPEAT_COUNT, &why))
}

fn parse_missed(value: &[u8]) -> Result<Missed, HeaderRefused> {
    let name = text(value).unwrap_or_default().trim();
    let mut all = Missed::ALL.into_iter();
    let found = all.find(|missed| missed.name().eq_ignore_ascii_case(name));
    found.ok_or_else(|| {
        let why = format!(
            "'{}' is not known; allowed values: latest, all, skip",
            shown(value)
        );
        malformed(REPEAT_MISSED, &why)
    })
}

fn malformed(name: &str, why: &str) -> HeaderRefused {
    HeaderRefused::Malformed(format!("header {name} {why}"))
}

//! Parses the values of ChronosDB's record headers.
//!
//! `docs/using/held-records.md` and `docs/using/schedules.md` list the headers that producers set, and those that the broker adds.
//!
//! If a header is repeated, the last one counts. A header with a null value counts as absent. A record with both
//! `chronos-deliver-at` and `chronos-deliver-after` is refused. So is a record with a malformed time or a misspelled
//! header, because it would be delivered at once otherwise.

mod applied;
mod implied;
mod names;
mod repeat;
mod set_aside;
mod values;

pub use common::headers::ID_LEN_MAX;
use common::{
    header_aliases::{Alias, AliasUnit},
    units::{DueTime, ScheduleId},
};
pub use common::{header_values::MILLIS_MIN, headers::*};
use storage::record::{Header, HeaderRef, RecordError, RecordRef};

pub use self::repeat::{ended_record, first_occurrence, with_state};
pub use self::{applied::applied_id, set_aside::RENAMED};
use self::{
    names::Name,
    repeat::RepeatHeaders,
    values::{check_unit, number, shown, span, text, time, unquoted},
};
pub(crate) use self::{names::may_be_chronos_header, set_aside::set_aside_headers};

/// Headers that only the broker may write.
const RESERVED: [&str; 6] = [
    APPLIED,
    DUE_AT,
    SCHEDULE_ID,
    CREATED_AT,
    REPEAT_STATE,
    SET_ASIDE,
];

/// How a topic treats the headers of produced records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct HeaderRules {
    /// Whether commands act also if they have acted before (`chronos.copied.headers`).
    pub obeys_copies: bool,
    /// Whether a record with an invalid header is set aside instead of refused (`chronos.invalid.headers`).
    pub sets_aside: bool,
    /// Whether quotation marks are a part of a schedule key. Topics of earlier releases can hold such keys.
    pub has_quoted_keys: bool,
    /// Whether a tombstone that cancels its key is stored, too (`chronos.tombstones`).
    pub stores_tombstones: bool,
}

impl HeaderRules {
    /// Returns the schedule key that a client means.
    pub fn schedule_key(self, sent: &[u8]) -> &[u8] {
        match unquoted(sent) {
            // A client may send the stored key back, which must then name the same record. So only one pair of quotes is removed, or none.
            key if key.is_empty() || unquoted(key) != key || self.has_quoted_keys => sent,
            key => key,
        }
    }
}

/// Returns the due time in the value of an alias.
fn due_by_alias(alias: &Alias, value: &[u8], arrival: Arrival) -> Result<i64, HeaderRefused> {
    let malformed = || HeaderRefused::Malformed(format!("header {} is no such number", alias.name));
    let number = number(value).and_then(Result::ok).ok_or_else(malformed)?;
    Ok(match alias.unit {
        AliasUnit::Seconds => number.saturating_mul(1_000),
        AliasUnit::Millis => number,
        AliasUnit::AfterSeconds => arrival.after(number.saturating_mul(1_000))?,
        AliasUnit::AfterMillis => arrival.after(number)?,
    })
}

/// The time at which a record arrives. In a cluster, it has two bounds.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    /// A time that has passed. A record with this due time is overdue.
    pub earliest_ms: i64,
    /// It is not later than this.
    pub latest_ms: i64,
    /// Whether the clocks disagree, so that the bounds can be far apart.
    pub is_disputed: bool,
}

impl Arrival {
    /// Returns an arrival by a single clock.
    pub const fn at(now_ms: i64) -> Self {
        Self {
            earliest_ms: now_ms,
            latest_ms: now_ms,
            is_disputed: false,
        }
    }

    /// Fails if the time is too uncertain to count from it.
    pub(crate) fn check_agreed(self) -> Result<(), HeaderRefused> {
        if self.is_disputed {
            return Err(HeaderRefused::ClocksDisagree);
        }
        Ok(())
    }

    /// Fails if a record would be held for longer than `max_delay_ms`.
    pub(crate) fn check_delay(self, due: i64, max_delay_ms: i64) -> Result<(), HeaderRefused> {
        let now_ms = self.latest_ms;
        if due.saturating_sub(now_ms) <= max_delay_ms {
            return Ok(());
        }
        Err(HeaderRefused::TooFar(format!(
            "due at {due} is more than schedule.max.delay.ms {max_delay_ms} after {now_ms}"
        )))
    }

    fn after(self, delay_ms: i64) -> Result<i64, HeaderRefused> {
        if delay_ms == 0 {
            return Ok(self.earliest_ms);
        }
        self.check_agreed()?;
        Ok(self.latest_ms.saturating_add(delay_ms))
    }
}

/// The message of [`HeaderRefused::ClocksDisagree`].
pub(crate) const CLOCKS_DISAGREE: &str = "the clocks of the nodes disagree, so the time of arrival is not known; try again, and see chronosctl cluster health";

/// The reason why a record is refused because of its headers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderRefused {
    /// A header has a wrong name or value, or contradicts another one.
    Malformed(String),
    /// The delivery time is later than `schedule.max.delay.ms` allows.
    TooFar(String),
    /// The record is valid, but its time counts from its arrival, about which the clocks of the nodes disagree.
    ClocksDisagree,
}

impl std::fmt::Display for HeaderRefused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Malformed(why) | Self::TooFar(why) => why,
            Self::ClocksDisagree => CLOCKS_DISAGREE,
        })
    }
}

/// The held record that a produced record cancels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cancelled<'a> {
    /// The record with this schedule id.
    Id(ScheduleId),
    /// The record with this schedule key.
    Key(&'a [u8]),
}

/// The ChronosDB headers of a record. If a header is repeated, the last one counts. A header with a null value counts
/// as absent.
#[derive(Clone, Copy, Debug, Default)]
pub struct ChronosHeaders<'a> {
    deliver_at: Option<&'a [u8]>,
    deliver_after: Option<&'a [u8]>,
    cancel: Option<&'a [u8]>,
    schedule_key: Option<&'a [u8]>,
    message_id: Option<&'a [u8]>,
    spread: Option<&'a [u8]>,
    deadline: Option<&'a [u8]>,
    repeat: RepeatHeaders<'a>,
    state: Option<&'a [u8]>,
    applied: Option<&'a [u8]>,
    /// The first name that resembles an option of a schedule.
    near_option: Option<&'a [u8]>,
    /// The index and the value of the record's first alias, in the order of the setting.
    alias: Option<(usize, &'a [u8])>,
    /// The first misspelled header, and the header that was probably meant.
    misspelled: Option<(&'a [u8], &'static str)>,
    /// Whether the record has headers that only the broker may write.
    pub has_reserved: bool,
    /// Whether the record has [`DEADLINE`] from the record that it is a copy of.
    pub(crate) has_earlier_deadline: bool,
    /// Whether the schedule key stands for the record key, so that the record has no such header.
    pub(crate) has_implied_key: bool,
    /// The delay of the topic, if the record has no time of its own.
    default_delay_ms: Option<i64>,
}

impl<'a> ChronosHeaders<'a> {
    /// Reads the headers of a record.
    pub fn read(record: &RecordRef<'a>, aliases: &[Alias]) -> Result<Self, RecordError> {
        let mut parsed = Self::default();
        for header in record.headers() {
            let HeaderRef { name, value, .. } = header?;
            parsed.add(name, value, aliases);
        }
        Ok(parsed)
    }

    /// Reads decoded headers, without aliases.
    pub fn of(headers: &'a [Header]) -> Self {
        let mut parsed = Self::default();
        for (name, value) in headers {
            parsed.add(name, value.as_deref(), &[]);
        }
        parsed
    }

    fn add(&mut self, name: &'a [u8], value: Option<&'a [u8]>, aliases: &[Alias]) {
        if let Some(field) = self.field(name) {
            *field = value;
        } else if is_reserved(name) {
            self.has_reserved = true;
            if name == REPEAT_STATE.as_bytes() {
                self.state = value;
            } else if name == APPLIED.as_bytes() {
                self.applied = value;
            }
        } else if name == DEADLINE.as_bytes() {
            self.has_earlier_deadline = true;
        } else if let Some(at) = aliases.iter().position(|a| a.name.as_bytes() == name) {
            if let Some(value) = value
                && self.alias.is_none_or(|(best, _)| at <= best)
            {
                self.alias = Some((at, value));
            }
        } else if self.misspelled.is_none() {
            match names::classify(name) {
                Name::Misspelled(meant) => self.misspelled = Some((name, meant)),
                // A copy of a delivered occurrence has a number there.
                Name::Missed if value.is_some_and(|value| number(value).is_some()) => {}
                Name::NearOption | Name::Missed if value.is_some() => {
                    self.near_option.get_or_insert(name);
                }
                Name::NearOption | Name::Missed | Name::Other => {}
            }
        }
    }

    fn field(&mut self, name: &[u8]) -> Option<&mut Option<&'a [u8]>> {
        if !name.starts_with(PREFIX.as_bytes()) {
            return None;
        }
        [
            (DELIVER_AT, &mut self.deliver_at),
            (DELIVER_AFTER, &mut self.deliver_after),
            (CANCEL, &mut self.cancel),
            (SCHEDULE_KEY, &mut self.schedule_key),
            (MESSAGE_ID, &mut self.message_id),
            (DELIVER_SPREAD, &mut self.spread),
            (DELIVER_BY, &mut self.deadline),
        ]
        .into_iter()
        .find_map(|(known, field)| (known.as_bytes() == name).then_some(field))
        .or_else(|| self.repeat.field(name))
    }

    /// Fails if a name is probably meant as a command: the record would be delivered at other times than its producer expects. Stored records
    /// are not checked, since earlier releases have accepted more.
    pub fn check_names(&self) -> Result<(), HeaderRefused> {
        let beside_rule = self.near_option.filter(|_| self.repeats());
        let wrong = (self.misspelled).or(beside_rule.map(|name| (name, names::OF_REPEAT)));
        wrong.map_or(Ok(()), |(name, meant)| {
            let name = shown(name);
            let why = format!("header '{name}' is not known: did you mean {meant}?");
            Err(HeaderRefused::Malformed(why))
        })
    }

    /// Fails if a time is a number in another unit than milliseconds. As with names, stored records are not checked.
    pub(crate) fn check_units(&self) -> Result<(), HeaderRefused> {
        check_unit(DELIVER_AT, self.deliver_at)?;
        check_unit(DELIVER_BY, self.deadline)?;
        check_unit(REPEAT_UNTIL, self.repeat.until)
    }

    /// Returns the delivery time of the record; `None` if it has none. `aliases` must be those that were passed to
    /// [`Self::read`].
    pub fn due_time(
        &self,
        aliases: &[Alias],
        arrival: Arrival,
        max_delay_ms: i64,
    ) -> Result<Option<DueTime>, HeaderRefused> {
        let due = match (self.deliver_at, self.deliver_after) {
            (None, None) => {
                let alias = self
                    .alias
                    .and_then(|(at, value)| Some((aliases.get(at)?, value)));
                match (alias, self.default_delay_ms) {
                    (Some((alias, at)), _) => due_by_alias(alias, at, arrival)?,
                    (None, Some(delay_ms)) => arrival.after(delay_ms)?,
                    (None, None) => return Ok(None),
                }
            }
            (Some(_), Some(_)) => {
                let why = format!("headers {DELIVER_AT} and {DELIVER_AFTER} exclude each other");
                return Err(HeaderRefused::Malformed(why));
            }
            (Some(at), None) => time(DELIVER_AT, at)?,
            (None, Some(after)) => arrival.after(span(DELIVER_AFTER, after)?)?,
        };
        arrival.check_delay(due, max_delay_ms)?;
        Ok(Some(DueTime(due)))
    }

    /// Returns the message id of the record; `None` if it has none.
    pub fn message_id(&self) -> Result<Option<&'a [u8]>, HeaderRefused> {
        self.message_id.map(valid_id).transpose()
    }

    /// Returns the schedule key of the record; `None` if it has none.
    pub fn schedule_key(&self) -> Result<Option<&'a [u8]>, HeaderRefused> {
        identifier(self.schedule_key, SCHEDULE_KEY)
    }

    /// Returns the span within which the record is delivered, in milliseconds; `None` if it has none.
    pub fn spread_ms(&self) -> Result<Option<i64>, HeaderRefused> {
        let spread = self.spread.map(|value| span(DELIVER_SPREAD, value));
        spread.transpose()
    }

    /// Returns the time after which the record is dropped; `None` if it has none.
    pub fn deadline(&self) -> Result<Option<i64>, HeaderRefused> {
        self.deadline.map(|at| time(DELIVER_BY, at)).transpose()
    }

    /// Returns whether the delivery time is a point in time, and not a delay.
    pub(crate) fn has_fixed_time(&self) -> bool {
        self.deliver_at.is_some()
    }

    /// Returns the headers without those of [`ONLY_WHILE_HELD`]; `None` if the record has none of them.
    pub(crate) fn as_delivered(&self) -> Option<Self> {
        self.schedule_key.or(self.spread).or(self.deadline)?;
        Some(Self {
            schedule_key: None,
            spread: None,
            deadline: None,
            ..*self
        })
    }

    pub(crate) fn cancels_by_key(&self) -> bool {
        (self.cancel.and_then(text)).is_some_and(|text| text.eq_ignore_ascii_case("key"))
    }

    /// Returns the headers with the schedule key that the client means.
    pub(crate) fn with_key_of(self, rules: HeaderRules) -> Self {
        let schedule_key = self.schedule_key.map(|sent| rules.schedule_key(sent));
        Self {
            schedule_key,
            ..self
        }
    }

    /// Returns the held record that this record cancels; `None` if it cancels none.
    pub fn cancelled(&self) -> Result<Option<Cancelled<'a>>, HeaderRefused> {
        let Some(value) = self.cancel else {
            return Ok(None);
        };
        let by_key = self.cancels_by_key();
        let time = self.times().into_iter().find(|(_, value)| value.is_some());
        if let Some(name) = time
            .map(|(name, _)| name)
            .or(self.repeats().then_some(REPEAT))
        {
            let why = format!("headers {CANCEL} and {name} exclude each other");
            return Err(HeaderRefused::Malformed(why));
        }
        let why = match (self.schedule_key()?, number(value)) {
            (Some(key), _) if by_key => return Ok(Some(Cancelled::Key(key))),
            (None, Some(Ok(id))) => return Ok(Some(Cancelled::Id(ScheduleId(id)))),
            (Some(_), _) => format!(
                "headers {CANCEL} and {SCHEDULE_KEY} exclude each other, unless {CANCEL} is the word key"
            ),
            (None, _) if by_key => format!("header {CANCEL} is key, and needs {SCHEDULE_KEY}"),
            (None, _) => format!("header {CANCEL} must be a schedule id, or the word key"),
        };
        Err(HeaderRefused::Malformed(why))
    }
}

/// Returns whether only the broker may write a header. It is removed from records that are to be held, so that a
/// consumer can produce a delivered record again with a new delay.
pub(crate) fn is_reserved(name: &[u8]) -> bool {
    RESERVED.iter().any(|own| own.as_bytes() == name)
}

fn identifier<'a>(id: Option<&'a [u8]>, name: &str) -> Result<Option<&'a [u8]>, HeaderRefused> {
    let len = id.map_or(1, <[u8]>::len);
    if (1..=ID_LEN_MAX).contains(&len) {
        return Ok(id);
    }
    let why = format!("header {name} has {len} bytes; allowed sizes: 1 to {ID_LEN_MAX}");
    Err(HeaderRefused::Malformed(why))
}

/// Checks a message id. A serializer of JSON writes an empty one in quotation marks.
pub(crate) fn valid_id(id: &[u8]) -> Result<&[u8], HeaderRefused> {
    identifier(Some(if id == b"\"\"" { b"" } else { id }), MESSAGE_ID).map(|_| id)
}

#[cfg(test)]
mod tests;

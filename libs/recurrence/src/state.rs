//! The state of a schedule. It is a header of the held occurrence, and so **a disk format**: decimal numbers with commas between them, in
//! the order of the fields. There are five, or seven with a gap. A reader ignores further ones; release 0.2.0 also ignores the gap.

use std::fmt;

/// The state of a schedule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// The planned time of the held occurrence, without jitter.
    pub planned: i64,
    /// The UTC offset of the zone at that time, in seconds. If newer zone data has another one, the time is planned again.
    pub utc_offset: i32,
    /// The planned time of the last delivery; 0 before the first.
    pub last: i64,
    /// The number of deliveries.
    pub delivered: u64,
    /// Whether the schedule is paused.
    pub is_paused: bool,
    /// The times after the held one that are no occurrences: they lie in a pause, or before the upsert of the rule.
    pub gap: Option<Gap>,
}

/// A range of planned times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The first time in the range.
    pub from: i64,
    /// The first time after the range.
    pub to: i64,
}

impl Gap {
    pub(crate) fn is_empty(self) -> bool {
        self.to <= self.from
    }

    fn parse<'a>(mut numbers: impl Iterator<Item = &'a str>) -> Option<Self> {
        let mut time = || numbers.next()?.parse().ok().filter(|time| *time > 0);
        Some(Self {
            from: time()?,
            to: time()?,
        })
    }
}

impl State {
    /// Parses the value of the header.
    pub fn parse(value: &[u8]) -> Option<Self> {
        let mut numbers = std::str::from_utf8(value).ok()?.split(',');
        Some(Self {
            planned: numbers.next()?.parse().ok()?,
            utc_offset: numbers.next()?.parse().ok()?,
            last: numbers.next()?.parse().ok()?,
            delivered: numbers.next()?.parse().ok()?,
            is_paused: numbers.next()? == "1",
            gap: Gap::parse(numbers),
        })
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            planned,
            utc_offset,
            last,
            delivered,
            is_paused,
            gap,
        } = self;
        let is_paused = u8::from(*is_paused);
        write!(f, "{planned},{utc_offset},{last},{delivered},{is_paused}")?;
        gap.map_or(Ok(()), |Gap { from, to }| write!(f, ",{from},{to}"))
    }
}

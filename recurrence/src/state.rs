//! The state of a schedule. It is a header of the held occurrence, and so **a disk format**: five decimal numbers with commas between them, in
//! the order of the fields. A reader ignores further ones.

use std::fmt;

/// The state of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
        } = self;
        let is_paused = u8::from(*is_paused);
        write!(f, "{planned},{utc_offset},{last},{delivered},{is_paused}")
    }
}

//! The state of a schedule. It is a header of the held occurrence, and so **a disk format**: fields with commas between them.
//!
//! ```text
//! planned,utc_offset,last,delivered,is_paused[,from,to]    decimal numbers; the last two are the first gap
//! gFROM-TO                                                 a further gap
//! rFIRST-LAST/STEP                                         a run of the backlog
//! mDUE@PAUSED_AT                                           the rescheduled occurrence of a paused schedule
//! ```
//! A reader ignores fields that it does not know. Release 0.4.0 knows only the first line.

use std::fmt;

use common::units::DueTime;

/// The most runs of a backlog.
pub(crate) const RUNS_MAX: usize = 500;
/// The most gaps. A further pause extends the last one.
pub(crate) const GAPS_MAX: usize = 100;
/// A state with more fields behind its numbers is not valid.
const FIELDS_MAX: usize = 1_000;

/// The state of a schedule. Its occurrences are the times of the backlog, and those times of the rule that are in no gap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// The planned time of the held occurrence, without jitter.
    pub planned: i64,
    /// The UTC offset of the zone at that time, in seconds. If newer zone data has another one, the time is planned again.
    pub utc_offset: i32,
    /// The latest planned time that was delivered; 0 before the first delivery. It lies ahead if a user has delivered an occurrence early.
    /// A change of the zone sets it to the local time that had passed.
    pub last: i64,
    /// The number of deliveries.
    pub delivered: u64,
    /// Whether the schedule is paused.
    pub is_paused: bool,
    /// The times of the rule that are no occurrences, sorted: they lie in a pause or before the upsert of the rule, or were delivered early. An empty
    /// gap marks the beginning of the current pause.
    pub gaps: Vec<Gap>,
    /// The occurrences of earlier rules that are not delivered yet, sorted.
    pub backlog: Vec<Run>,
    /// The due time that a user gave the held occurrence before the current pause.
    pub rescheduled: Option<Rescheduled>,
}

/// A range of planned times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Gap {
    /// The first time in the range.
    pub from: i64,
    /// The first time after the range.
    pub to: i64,
}

/// Planned times at equal distances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    pub(crate) first: i64,
    pub(crate) last: i64,
    pub(crate) step: i64,
}

/// A due time that a pause has put off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rescheduled {
    pub(crate) due: i64,
    pub(crate) paused_at: i64,
}

impl Gap {
    pub(crate) fn is_empty(self) -> bool {
        self.to <= self.from
    }
}

impl Run {
    pub(crate) fn single(time: i64) -> Self {
        Self {
            first: time,
            last: time,
            step: 1,
        }
    }

    /// Returns the first of its times after `after`.
    pub(crate) fn next(self, after: i64) -> Option<i64> {
        if after < self.first {
            return Some(self.first);
        }
        (after < self.last).then(|| after + self.step - (after - self.first) % self.step)
    }

    /// Returns its times from `first`, which is one of them, up to `end`.
    pub(crate) fn part(self, first: i64, end: i64) -> Self {
        let steps = (end.min(self.last) - first).max(0) / self.step;
        Self {
            first,
            last: first + steps * self.step,
            step: self.step,
        }
    }

    /// Returns its first `count` times; at least one.
    pub(crate) fn at_most(self, count: u64) -> Self {
        let steps = self.steps().min(count.saturating_sub(1)).cast_signed();
        self.part(self.first, self.first + steps * self.step)
    }

    /// Returns its times before a gap, and those behind it.
    pub(crate) fn outside(self, gap: Gap) -> impl Iterator<Item = Self> {
        let before = (self.first < gap.from).then(|| self.part(self.first, gap.from - 1));
        let behind = self.next(gap.to - 1).map(|first| Self { first, ..self });
        before.into_iter().chain(behind)
    }

    /// Returns the number of its times after the first.
    pub(crate) fn steps(self) -> u64 {
        ((self.last - self.first) / self.step).unsigned_abs()
    }

    /// Adds this run to the end of a backlog. A single time continues the last run if it can.
    pub(crate) fn add_to(self, backlog: &mut Vec<Self>) {
        match backlog.last_mut() {
            Some(run)
                if self.steps() == 0 && (run.steps() == 0 || run.last + run.step == self.first) =>
            {
                run.step = self.first - run.last;
                run.last = self.first;
            }
            _ => backlog.push(self),
        }
    }
}

impl State {
    /// Parses the value of the header.
    pub fn parse(value: &[u8]) -> Option<Self> {
        let mut fields = std::str::from_utf8(value).ok()?.split(',');
        let mut state = Self {
            planned: fields.next()?.parse().ok()?,
            utc_offset: fields.next()?.parse().ok()?,
            last: fields.next()?.parse().ok()?,
            delivered: fields.next()?.parse().ok()?,
            is_paused: fields.next()? == "1",
            ..Self::default()
        };
        let mut numbers = fields
            .clone()
            .map(|field| field.parse().ok().filter(|time| *time > 0));
        if let (Some(Some(from)), Some(Some(to))) = (numbers.next(), numbers.next()) {
            state.gaps.push(Gap { from, to });
        }
        for field in fields.by_ref().take(FIELDS_MAX) {
            state.add_field(field)?;
        }
        fields.next().is_none().then_some(state)
    }

    /// Reads a field that begins with a letter. Returns `None` if it is not valid.
    fn add_field(&mut self, field: &str) -> Option<()> {
        let mut numbers = field.get(1..).unwrap_or_default().split(['-', '/', '@']);
        let mut next = || {
            numbers
                .next()?
                .parse()
                .ok()
                .filter(|number| (0..=DueTime::PAUSED.0).contains(number))
        };
        match field.as_bytes() {
            [b'g', b'0'..=b'9', ..] => self.gaps.push(Gap {
                from: next()?,
                to: next()?,
            }),
            [b'r', b'0'..=b'9', ..] => self.backlog.push(Run {
                first: next()?,
                last: next()?,
                step: next().filter(|step| *step > 0)?,
            }),
            [b'm', b'0'..=b'9', ..] => {
                self.rescheduled = Some(Rescheduled {
                    due: next()?,
                    paused_at: next()?,
                });
            }
            _ => {}
        }
        Some(())
    }

    /// Adds a gap in its place.
    pub(crate) fn add_gap(&mut self, from: i64, to: i64) {
        let gap = Gap {
            from: from.min(DueTime::PAUSED.0),
            to: to.min(DueTime::PAUSED.0),
        };
        let place = self.gaps.partition_point(|other| *other < gap);
        self.gaps.insert(place, gap);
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
            gaps,
            backlog,
            rescheduled,
        } = self;
        let is_paused = u8::from(*is_paused);
        write!(f, "{planned},{utc_offset},{last},{delivered},{is_paused}")?;
        let mut gaps = gaps.iter();
        if let Some(Gap { from, to }) = gaps.next() {
            write!(f, ",{from},{to}")?;
        }
        for Gap { from, to } in gaps {
            write!(f, ",g{from}-{to}")?;
        }
        for Run { first, last, step } in backlog {
            write!(f, ",r{first}-{last}/{step}")?;
        }
        rescheduled.map_or(Ok(()), |Rescheduled { due, paused_at }| {
            write!(f, ",m{due}@{paused_at}")
        })
    }
}

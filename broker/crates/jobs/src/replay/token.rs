//! Encodes resume tokens. A token has the position and the end of each partition, the number of records sent, and a
//! checksum that also covers the request. The node keeps no state for it, so a token is still valid after a restart.
//!
//! The format is `<records sent>.<start>-<end or nothing>,…;.<checksum>`, with hexadecimal numbers. In a replay with
//! held records, the position of the next held record follows the first `;` as `<due>-<partition>-<id>`, or nothing at
//! the end. After another `;` there is `<fires>-<moves>` for each partition ([`super::held_changes`]).

use std::fmt::Write;

use common::units::{DueTime, Offset, ScheduleId};
use partition::held::firing_order::Position;

use super::{held_changes::LogPosition, plan::Span};
use crate::page_token;

/// The content of a resume token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Token {
    pub(super) streamed: u64,
    /// The remaining offsets of each partition.
    pub(super) places: Vec<Span>,
    /// The position of the next held record; `None` if there are no more, or if held records are not part of the
    /// replay.
    pub(super) next: Option<Position>,
    /// The position in each log from which on changes of held records matter. Empty if held records are not part of the
    /// replay.
    pub(super) held: Vec<LogPosition>,
}

impl Token {
    /// Returns the encoded token, which is valid only for this request.
    pub fn seal(&self, request: &[u8]) -> String {
        // Each response has a token, so a partition must not cost an allocation. Writing to a string cannot fail.
        let mut text = format!("{:x}.", self.streamed);
        for (at, Span { start, end }) in self.places.iter().enumerate() {
            let separator = if at == 0 { "" } else { "," };
            let _ = write!(text, "{separator}{:x}-", start.0);
            if let Some(end) = end {
                let _ = write!(text, "{:x}", end.0);
            }
        }
        text.push(';');
        if let Some(Position { due, partition, id }) = self.next {
            let _ = write!(text, "{:x}-{partition:x}-{:x}", due.0, id.0);
        }
        for (at, LogPosition { fires, moves }) in self.held.iter().enumerate() {
            let separator = if at == 0 { ';' } else { ',' };
            let _ = write!(text, "{separator}{:x}-{:x}", fires.0, moves.0);
        }
        page_token::seal(&text, request)
    }

    /// Decodes a token that was made for this request.
    pub fn open(token: &str, request: &[u8]) -> Option<Self> {
        let (streamed, rest) = page_token::open(token, request)?.split_once('.')?;
        let (places, rest) = rest.split_once(';')?;
        let (next, held) = rest.split_once(';').unwrap_or((rest, ""));
        Some(Self {
            streamed: u64::from_str_radix(streamed, 16).ok()?,
            places: places.split(',').map(span).collect::<Option<_>>()?,
            next: if next.is_empty() {
                None
            } else {
                Some(position(next)?)
            },
            held: if held.is_empty() {
                Vec::new()
            } else {
                held.split(',').map(place).collect::<Option<_>>()?
            },
        })
    }

    /// Returns the number of records sent.
    pub fn streamed(&self) -> u64 {
        self.streamed
    }

    /// Returns the remaining offsets of each partition.
    pub fn spans(&self) -> &[Span] {
        &self.places
    }

    /// Returns the number of partitions.
    pub fn partitions(&self) -> usize {
        self.places.len()
    }

    /// Returns the position in some of the partitions, which are given by their indexes.
    #[must_use]
    pub fn part(&self, which: &[usize]) -> Self {
        Self {
            streamed: 0,
            places: which
                .iter()
                .filter_map(|at| self.places.get(*at).copied())
                .collect(),
            next: self.next,
            held: which
                .iter()
                .filter_map(|at| self.held.get(*at).copied())
                .collect(),
        }
    }

    /// Joins the positions of parts. Each part comes with the indexes of its partitions.
    pub fn join<'a>(
        streamed: u64,
        partitions: usize,
        parts: impl Iterator<Item = (&'a [usize], Self)>,
    ) -> Self {
        let (mut places, mut held) = (vec![None; partitions], vec![None; partitions]);
        let mut next = None;
        for (which, part) in parts {
            for (at, (place, its_held)) in which.iter().zip(
                part.places.into_iter().zip(
                    part.held
                        .into_iter()
                        .map(Some)
                        .chain(std::iter::repeat(None)),
                ),
            ) {
                if let (Some(to), Some(to_held)) = (places.get_mut(*at), held.get_mut(*at)) {
                    (*to, *to_held) = (Some(place), its_held);
                }
            }
            // All held records before the first of these positions are sent.
            next = [next, part.next].into_iter().flatten().min();
        }
        Self {
            streamed,
            places: places.into_iter().flatten().collect(),
            next,
            held: held.into_iter().flatten().collect(),
        }
    }

    /// Moves the position in a partition back to an offset.
    pub fn restart(&mut self, which: usize, at: Offset) {
        if let Some(place) = self.places.get_mut(which) {
            place.start = at;
        }
    }

    /// Returns the position of the next held record, if a record that follows this token is one: it is still held, or was delivered behind the
    /// range of the partition with the index `which`.
    pub fn held_at(&self, which: usize, offset: Offset, is_held: bool) -> Option<Position> {
        let end = self.places.get(which)?.end?;
        self.next.filter(|_| is_held || offset >= end)
    }
}

fn number(text: &str) -> Option<i64> {
    i64::from_str_radix(text, 16).ok()
}

fn span(text: &str) -> Option<Span> {
    let (start, end) = text.split_once('-')?;
    let end = if end.is_empty() {
        None
    } else {
        Some(Offset(number(end)?))
    };
    Some(Span {
        start: Offset(number(start)?),
        end,
    })
}

fn position(text: &str) -> Option<Position> {
    let mut parts = text.split('-').map(number);
    let mut part = || parts.next()?;
    Some(Position {
        due: DueTime(part()?),
        partition: part()?.try_into().ok()?,
        id: ScheduleId(part()?),
    })
}

fn place(text: &str) -> Option<LogPosition> {
    let (fires, moves) = text.split_once('-')?;
    Some(LogPosition {
        fires: Offset(number(fires)?),
        moves: Offset(number(moves)?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_token_can_be_joined_again() {
        let place = |start| Span {
            start: Offset(start),
            end: Some(Offset(99)),
        };
        let held = |fires| LogPosition {
            fires: Offset(fires),
            moves: Offset(0),
        };
        let next = Position::at(DueTime(7));
        let whole = Token {
            streamed: 5,
            places: (0..4).map(place).collect(),
            next: Some(next),
            held: (0..4).map(held).collect(),
        };
        let parts = [&[0, 2][..], &[1, 3]].map(|which| (which, whole.part(which)));
        assert_eq!(Token::join(5, 4, parts.clone().into_iter()), whole);
        let [first, (which, mut later)] = parts;
        later.restart(1, Offset(1));
        later.next = Some(Position::at(DueTime(8)));
        let joined = Token::join(6, 4, [first, (which, later)].into_iter());
        assert_eq!(joined.next, Some(next));
        assert_eq!(joined.places.last(), Some(&place(1)));
    }

    #[test]
    fn a_token_is_read_back_for_the_same_request_only() {
        let spans = [
            Span {
                start: Offset(0),
                end: Some(Offset(255)),
            },
            Span {
                start: Offset(1 << 40),
                end: None,
            },
        ];
        let next = Position {
            due: DueTime(1 << 41),
            partition: 3,
            id: ScheduleId(99),
        };
        let held = LogPosition {
            fires: Offset(1 << 40),
            moves: Offset(17),
        };
        let token = |next, held: &[LogPosition]| Token {
            streamed: 17,
            places: spans.to_vec(),
            next,
            held: held.to_vec(),
        };
        for said in [
            token(None, &[]),
            token(None, &[held, held]),
            token(Some(next), &[held, held]),
        ] {
            assert_eq!(Token::open(&said.seal(b"request"), b"request"), Some(said));
        }
        let token = token(None, &[]).seal(b"request");
        assert_eq!(Token::open(&token, b"another"), None);
        for wrong in ["", ".", "0.0-.", "x", &token[1..], &format!("{token}0")] {
            assert_eq!(Token::open(wrong, b"request"), None, "{wrong}");
        }
    }
}

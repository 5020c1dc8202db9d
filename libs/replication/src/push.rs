//! The leader answers the fetch of a replica in sync again and again: it pushes each new unit, and does not wait for the next fetch.
//!
//! A push is an ordinary response that says where its units begin, and that further responses follow. The replica only acks. Whenever the leader
//! needs more from it than an ack, it marks a response as the last one, and the replica fetches again.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::Offset;
use crate::fetch::{FetchOutcome, FetchRequest, FetchResponse};

/// The place of a response among those to one fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The log end of the replica after all earlier responses.
    pub offset: Offset,
    /// Whether the replica must fetch again after this response.
    pub is_last: bool,
}

impl Position {
    /// Returns the position of the only response to a fetch.
    pub const fn only(request: &FetchRequest) -> Self {
        Self {
            offset: request.offset,
            is_last: true,
        }
    }
}

/// The units of one response.
#[derive(Clone, Copy, Debug)]
pub struct SentUnits {
    /// The log end of the replica after them.
    pub end: Offset,
    /// Their size, in the unit of the window.
    pub size: usize,
}

/// Tracks the responses to one fetch: the next offset, the last high watermark, and the pushes that the replica has not acked.
#[derive(Clone, Debug)]
pub struct FetchCursor {
    offset: Offset,
    high_watermark: Offset,
    confirmed: u64,
    /// The most that may be sent and not acked.
    window: usize,
    unacked: VecDeque<SentUnits>,
    unacked_size: usize,
}

impl FetchCursor {
    /// Begins to answer a fetch of a replica that knows this high watermark.
    pub const fn new(request: &FetchRequest, high_watermark: Offset, window: usize) -> Self {
        Self {
            offset: request.offset,
            high_watermark,
            confirmed: request.confirmed,
            window,
            unacked: VecDeque::new(),
            unacked_size: 0,
        }
    }

    /// Returns the offset at which the units of the next response begin.
    pub const fn offset(&self) -> Offset {
        self.offset
    }

    /// Returns the high watermark that the replica knows after all responses.
    pub const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Notes a response, and decides whether it is the last one. `acked_end` is that of [`crate::in_sync::InSyncReplicas::takes_pushes`], or
    /// `None` if the leader has another reason to end the fetch.
    pub fn advance(
        &mut self,
        response: &FetchResponse,
        units: SentUnits,
        acked_end: Option<Offset>,
    ) -> Position {
        let offset = self.offset;
        let has_units = units.end > offset;
        // An idle replica fetches again from time to time, so that the leader validates it.
        let has_news = has_units || response.high_watermark > self.high_watermark;
        // Only a fetch returns the number of a confirmation.
        let awaits_confirmation = response.confirm > self.confirmed;
        self.offset = offset.max(units.end);
        self.high_watermark = response.high_watermark;
        let continues = match acked_end {
            Some(acked_end)
                if response.outcome == FetchOutcome::Append && has_news && !awaits_confirmation =>
            {
                self.count_unacked(has_units.then_some(units), acked_end);
                self.unacked_size < self.window
            }
            _ => false,
        };
        Position {
            offset,
            is_last: !continues,
        }
    }

    fn count_unacked(&mut self, sent: Option<SentUnits>, acked_end: Offset) {
        while let Some(acked) = self.unacked.pop_front_if(|units| units.end <= acked_end) {
            self.unacked_size -= acked.size;
        }
        if let Some(sent) = sent {
            self.unacked_size += sent.size;
            self.unacked.push_back(sent);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::epochs::EpochEnd;
    use crate::fetch::tests::fetch;

    const RESPONSE: FetchResponse = FetchResponse {
        broker_epoch: 102,
        leader_epoch: 5,
        number: 1,
        confirm: 0,
        high_watermark: 100,
        first_kept: 0,
        outcome: FetchOutcome::Append,
    };

    fn cursor() -> FetchCursor {
        FetchCursor::new(&fetch(100), 100, 30)
    }

    const fn up_to(end: Offset) -> SentUnits {
        SentUnits { end, size: 10 }
    }

    #[test]
    fn each_push_begins_where_the_one_before_has_ended() {
        let mut cursor = cursor();
        for offset in 100..200 {
            let position = cursor.advance(&RESPONSE, up_to(offset + 1), Some(offset - 1));
            let is_last = false;
            assert_eq!(position, Position { offset, is_last });
        }
    }

    #[test]
    fn a_replica_that_does_not_ack_fetches_again_after_a_window() {
        let mut cursor = cursor();
        let is_last = |end| cursor.advance(&RESPONSE, up_to(end), Some(100)).is_last;
        assert_eq!([101, 102, 103].map(is_last), [false, false, true]);
    }

    #[test]
    fn a_new_high_watermark_is_pushed_and_an_idle_fetch_ends() {
        let mut cursor = cursor();
        let committed = FetchResponse {
            high_watermark: 101,
            ..RESPONSE
        };
        assert!(!cursor.advance(&RESPONSE, up_to(101), Some(100)).is_last);
        assert!(!cursor.advance(&committed, up_to(101), Some(101)).is_last);
        assert!(cursor.advance(&committed, up_to(101), Some(101)).is_last);
    }

    #[test]
    fn anything_unusual_ends_the_fetch() {
        let with = |outcome, confirm| FetchResponse {
            confirm,
            outcome,
            ..RESPONSE
        };
        let diverging = FetchOutcome::Diverging(EpochEnd { epoch: 3, end: 90 });
        for (response, acked_end) in [
            (with(diverging, 0), Some(100)),
            (with(FetchOutcome::BelowFirstKept, 0), Some(100)),
            (with(FetchOutcome::Append, 1), Some(100)),
            (RESPONSE, None),
        ] {
            let position = cursor().advance(&response, up_to(101), acked_end);
            assert!(position.is_last, "{response:?}, {acked_end:?}");
        }
    }
}

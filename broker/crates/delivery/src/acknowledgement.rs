//! Checks the acknowledgements of a request.

use std::ops::Range;

use kafka_compat::share_request::AckBatch;

/// The type of a member's acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ack {
    /// The record is processed.
    Accept,
    /// The record is to be tried again.
    Release,
    /// The record cannot be processed.
    Reject,
    /// The member needs more time.
    Renew,
}

/// Returns the acknowledgements as ascending ranges that do not overlap; `None` if they are malformed.
pub(crate) fn parse(batches: &[AckBatch], renews: bool) -> Option<Vec<(Range<i64>, Ack)>> {
    let ack = |number: &i8| match number {
        1 => Some(Ack::Accept),
        // 0 says that the client has found no record at the offset. Only offsets of records are acquired, so it must not be lost.
        0 | 2 => Some(Ack::Release),
        3 => Some(Ack::Reject),
        4 if renews => Some(Ack::Renew),
        _ => None,
    };
    let (mut acks, mut next) = (Vec::new(), 0);
    for AckBatch { first, last, types } in batches {
        let end = last
            .checked_add(1)
            .filter(|_| next <= *first && first <= last)?;
        next = *first;
        if let [only] = types.as_slice() {
            acks.push((next..end, ack(only)?));
        } else if usize::try_from(end - next) == Ok(types.len()) {
            for equal in types.chunk_by(i8::eq) {
                let offsets = next..next + i64::try_from(equal.len()).ok()?;
                next = offsets.end;
                acks.push((offsets, ack(equal.first()?)?));
            }
        } else {
            return None;
        }
        next = end;
    }
    Some(acks)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(first: i64, last: i64, types: &[i8]) -> AckBatch {
        AckBatch {
            first,
            last,
            types: types.to_vec(),
        }
    }

    #[test]
    fn equal_types_become_one_range() {
        let parsed = parse(&[batch(3, 5, &[1, 1, 0]), batch(6, 9, &[4])], true);
        assert_eq!(
            parsed.unwrap(),
            [
                (3..5, Ack::Accept),
                (5..6, Ack::Release),
                (6..10, Ack::Renew)
            ]
        );
    }

    #[test]
    fn malformed_batches_are_refused() {
        let ranges = [(5, 9), (9, 8), (i64::MIN, 9), (9, i64::MAX)]
            .map(|(first, last)| batch(first, last, &[1]));
        let types = [&[][..], &[1, 1], &[4], &[5]].map(|types| batch(6, 8, types));
        for wrong in ranges.into_iter().chain(types) {
            assert_eq!(
                parse(&[batch(0, 5, &[1]), wrong.clone()], false),
                None,
                "{wrong:?}"
            );
        }
    }
}

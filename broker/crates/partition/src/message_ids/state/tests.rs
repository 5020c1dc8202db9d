use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

const WINDOW_MS: i64 = 100;

#[test]
fn the_last_requests_that_freed_ids_are_known() {
    let mut recent = RecentIds::default();
    let mut free = |request_id: &[u8]| recent.forget([], request_id, TimestampMs(0));
    free(b"");
    for n in 0..=REQUESTS_MAX {
        free(n.to_string().as_bytes());
    }
    let knows = |id: &str| recent.has_freed(id.as_bytes());
    assert!(!knows("") && !knows("0") && knows("1") && knows("1024"));
}

/// An id is forgotten after the index was read, and all ids move to the index before the batch is looked at.
#[test]
fn an_outdated_lookup_in_the_index_is_rejected() {
    let mut recent = RecentIds::default();
    let id = 7 << 64;
    let taken = Taken {
        offset: Offset(3),
        at_ms: 1_000,
    };
    let stored = Stored {
        taken: vec![Some(taken)],
        generation: recent.generation(),
    };
    let duplicates = |recent: &RecentIds| {
        let found = recent.look(&[(0, id)], &stored, None, 1_000, WINDOW_MS);
        found.map(|found| found.duplicates.len())
    };
    assert_eq!(duplicates(&recent), Some(1));
    recent.forget([id], b"", TimestampMs(1_000));
    assert_eq!(duplicates(&recent), Some(0));
    let leaving = recent.leave(Offset(5));
    recent.left(Owner(1), leaving.covers_to);
    assert_eq!(duplicates(&recent), None);
}

/// The index has an expired record with the id. The original of the duplicate is in memory, and may be uncommitted.
#[test]
fn a_duplicate_waits_for_its_original_until_the_index_has_it() {
    let mut recent = RecentIds::default();
    let id = 7 << 64;
    let taken = |offset, at_ms| Taken {
        offset: Offset(offset),
        at_ms,
    };
    let (expired, original) = (taken(0, 0), taken(1, 1_000));
    let waits = |recent: &RecentIds, in_index| {
        let stored = Stored {
            taken: vec![Some(in_index)],
            generation: recent.generation(),
        };
        let found = recent.look(&[(0, id)], &stored, None, 1_000, WINDOW_MS);
        let found = found.unwrap();
        assert_eq!(found.duplicates, [(0, original.offset)]);
        found.of_recent
    };
    recent.take(id, original, None);
    assert!(waits(&recent, expired));
    let leaving = recent.leave(Offset(2));
    assert!(waits(&recent, expired));
    recent.left(Owner(1), leaving.covers_to);
    assert!(!waits(&recent, original));
}

#[derive(Clone, Debug)]
enum Step {
    /// Appends a batch with these ids, in the transaction of a producer or in none.
    Batch(Vec<u8>, Option<i64>),
    End(i64, bool),
    Forget(u8),
    Leave,
    /// The ids that left were written to the index, or (false) could not be written.
    Left(bool),
    Later(i64),
}

fn step() -> impl Strategy<Value = Step> {
    let producer = proptest::option::of(1i64..3);
    prop_oneof![
        4 => (proptest::collection::vec(0u8..12, 1..4), producer).prop_map(|(ids, p)| Step::Batch(ids, p)),
        1 => (1i64..3, any::<bool>()).prop_map(|(p, commits)| Step::End(p, commits)),
        1 => (0u8..12).prop_map(Step::Forget),
        1 => Just(Step::Leave),
        1 => any::<bool>().prop_map(Step::Left),
        1 => (1i64..60).prop_map(Step::Later),
    ]
}

/// The expected state of each id: its offset, when it was taken, and the producer whose open transaction has it.
type Book = BTreeMap<u8, (i64, i64, Option<i64>)>;

fn in_book(book: &Book, id: u8, now: i64) -> Option<(i64, Option<i64>)> {
    let (offset, at, open) = *book.get(&id)?;
    (open.is_some() || now - at < WINDOW_MS).then_some((offset, open))
}

proptest! {
    /// Memory and index together must know each id as the log has it, no matter whether the id is in memory, in the index, or being written
    /// there.
    #[test]
    fn memory_and_index_know_the_message_ids_of_the_log(steps in proptest::collection::vec(step(), 1..80)) {
        let (mut recent, mut index) = (RecentIds::default(), Ids::default());
        let (mut book, mut now, mut log_end) = (Book::new(), 1_000i64, 0i64);
        let mut leaving: Option<Leaving> = None;
        for step in steps {
            match step {
                Step::Batch(ids, producer) => {
                    let asked: Vec<_> = (0i32..).zip(&ids).map(|(at, id)| (at, u128::from(*id) << 64)).collect();
                    let stored = Stored {
                        taken: asked.iter().map(|(_, id)| index.get(id).copied()).collect(),
                        generation: recent.generation(),
                    };
                    let found = recent.look(&asked, &stored, producer, now, WINDOW_MS).unwrap();
                    let known: Vec<_> = ids.iter().map(|id| in_book(&book, *id, now)).collect();
                    let undecided = known.iter().any(|k| matches!(k, Some((_, Some(whose))) if Some(*whose) != producer));
                    prop_assert_eq!(found.undecided, undecided);
                    if undecided {
                        continue;
                    }
                    let mut duplicates = Vec::new();
                    for (at, (id, known)) in (0i32..).zip(ids.iter().zip(&known)) {
                        let place = usize::try_from(at).unwrap();
                        match known {
                            Some((offset, _)) => duplicates.push((at, Offset(*offset))),
                            None if ids[..place].contains(id) => duplicates.push((at, OF_THIS_BATCH)),
                            None => {}
                        }
                    }
                    prop_assert_eq!(&found.duplicates, &duplicates);
                    for (at, id) in &asked {
                        if duplicates.iter().any(|(copy, _)| copy == at) {
                            continue;
                        }
                        let offset = log_end + i64::from(*at);
                        let small = u8::try_from(*id >> 64).unwrap();
                        recent.take(*id, Taken { offset: Offset(offset), at_ms: now }, producer);
                        book.insert(small, (offset, now, producer));
                    }
                    log_end += i64::try_from(ids.len()).unwrap();
                }
                Step::End(producer, commits) => {
                    let kind = if commits { MarkerKind::Commit } else { MarkerKind::Abort };
                    recent.end_transaction(producer, kind);
                    log_end += 1;
                    if commits {
                        book.values_mut().filter(|v| v.2 == Some(producer)).for_each(|v| v.2 = None);
                    } else {
                        book.retain(|_, v| v.2 != Some(producer));
                    }
                }
                Step::Forget(id) => {
                    if let Some((_, None)) = in_book(&book, id, now) {
                        recent.forget([u128::from(id) << 64], b"", TimestampMs(now));
                        book.remove(&id);
                        log_end += 1;
                    }
                }
                Step::Leave if leaving.is_none() => {
                    let left = recent.leave(Offset(log_end));
                    let open = book.values().filter(|v| v.2.is_some()).map(|v| v.0).min();
                    // The index must not claim to cover ids of open transactions.
                    prop_assert!(open.is_none_or(|open| left.covers_to.0 <= open));
                    leaving = Some(left);
                }
                Step::Leave => {}
                Step::Left(took) => {
                    if let Some(left) = leaving.take() {
                        if took {
                            index.extend(left.ids.iter().map(|(id, taken)| (*id, *taken)));
                            recent.left(Owner(1), left.covers_to);
                        } else {
                            recent.stayed();
                        }
                    }
                }
                Step::Later(by) => now += by,
            }
        }
    }
}

/// Enumerates all histories of six steps with one message id: batches that cancel two keys, forgetting the id, moves to the index, and the
/// passing of two thirds of the window.
#[test]
fn a_cancel_is_a_duplicate_if_its_key_was_cancelled_in_the_window_and_since_a_forget() {
    const ALONE: MessageId = 9 << 64;
    const BATCHES: [&[u128]; 5] = [&[1], &[2], &[1, 2], &[2, 1], &[1, 1]];
    const STEPS: usize = BATCHES.len() + 3;
    for history in 0..STEPS.pow(6) {
        let (mut recent, mut index) = (RecentIds::default(), Ids::default());
        // This state reads only what the log has, as a follower does.
        let mut follower = RecentIds::default();
        let (mut cancelled, mut end, mut at_ms) = (HashMap::new(), 0, 0);
        for step in (0..6).map(|at| history / STEPS.pow(at) % STEPS) {
            let Some(keys) = BATCHES.get(step) else {
                if step == BATCHES.len() {
                    recent.forget([ALONE], b"", TimestampMs(at_ms));
                    follower.forget([ALONE], b"", TimestampMs(at_ms));
                    cancelled.clear();
                } else if step == BATCHES.len() + 1 {
                    at_ms += WINDOW_MS * 2 / 3;
                    cancelled.retain(|_, at| at_ms - *at < WINDOW_MS);
                } else {
                    let leaving = recent.leave(Offset(end));
                    index.extend(leaving.ids.iter());
                    recent.left(Owner(1), leaving.covers_to);
                }
                continue;
            };
            let places = (0..).zip(*keys);
            let ids: Vec<_> = (places.clone())
                .flat_map(|(place, key)| [(place, ALONE), (place, key << 64)])
                .collect();
            let stored = Stored {
                taken: ids.iter().map(|(_, id)| index.get(id).copied()).collect(),
                generation: recent.generation(),
            };
            let expected = places.filter(|(_, key)| {
                let is_duplicate = cancelled.contains_key(*key);
                cancelled.entry(**key).or_insert(at_ms);
                is_duplicate
            });
            let expected: Vec<i32> = expected.map(|(place, _)| place).collect();
            for (state, stored) in [(&recent, &stored), (&follower, &Stored::default())] {
                let found = state.look(&ids, stored, None, at_ms, WINDOW_MS).unwrap();
                let places: Vec<_> = found.duplicates.iter().map(|(place, _)| *place).collect();
                assert_eq!(places, expected, "history {history}");
            }
            let taken = |(place, id): &(i32, MessageId)| {
                let offset = Offset(end + i64::from(*place));
                (*id, Taken { offset, at_ms })
            };
            recent.take_all(ids.iter().map(taken), &stored, None, WINDOW_MS);
            let in_log = ids.iter().filter(|(place, _)| !expected.contains(place));
            follower.take_all(in_log.map(taken), &Stored::default(), None, WINDOW_MS);
            end += 2;
        }
    }
}

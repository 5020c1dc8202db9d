//! Tests single rules of the window.
#![expect(
    clippy::single_range_in_vec_init,
    reason = "a batch has a list of ranges"
)]

mod model;

use common::work_queue::Waits;
use settings::share_groups::{Backoff, OffsetReset, ShareGroupConfig};

use super::*;

const A: Holder = Holder::of_session(0);
const LOCK_MS: i32 = 10;
const LIMIT: i16 = 5;
const LOCKS: i32 = 12;
const BATCH_LEN: i64 = 8;
const LOG_END: i64 = 6 * BATCH_LEN;

fn rules(now: i64) -> Rules {
    let config = ShareGroupConfig {
        delivery_limit: LIMIT.into(),
        heartbeat_interval_ms: 1,
        max_locks: LOCKS,
        lock_ms: LOCK_MS,
        session_timeout_ms: 2,
        offset_reset: OffsetReset::Earliest,
        reads_committed: false,
        may_renew: true,
        backoff: Backoff::default(),
        parked_max: 1_000,
        copy_bytes_max: 0,
        key_limit: 0,
        fetch_max: None,
        is_paused: false,
        has_dead_letters: false,
        copies_records: true,
    };
    Rules {
        config,
        now,
        wall: now,
        due: now,
    }
}

/// Returns rules with dead letters, and with waits of 1, 2, 4 and 6 ms after a release.
fn parking(now: i64) -> Rules {
    let mut rules = rules(now);
    rules.config.has_dead_letters = true;
    rules.config.backoff = Backoff {
        waits: Waits {
            first_ms: 1.0,
            max_ms: 6.0,
            multiplier: 2.0,
        },
        on_release: true,
        ..Backoff::default()
    };
    rules
}

fn at(offset: i64) -> Window {
    Window::new(Progress::at(offset), Pages::new()).unwrap()
}

fn budget(records: i64) -> Budget {
    Budget {
        records,
        is_strict: true,
        bytes: 1,
        range_len: 1,
        ..Budget::default()
    }
}

/// Lets a member acquire what it can of a batch without gaps.
fn fetch(window: &mut Window, batch: Range<i64>) -> Vec<(Range<i64>, i16)> {
    let from = window.next_wanted(0, &rules(0)).unwrap();
    window.observe(from..batch.end, std::slice::from_ref(&batch), &rules(0));
    let acquired = window.acquire((batch, false), A, &mut budget(99), &rules(0));
    window.assert_invariants();
    acquired
}

fn commit(window: &mut Window, offsets: Range<i64>, ack: Ack) {
    let version = window.acknowledge(A, &[(offsets, ack)], &rules(0)).unwrap();
    window.on_commit(version);
}

#[test]
fn neither_holes_nor_finished_records_fill_the_window() {
    let mut window = at(0);
    fetch(&mut window, 0..12);
    assert_eq!(window.next_wanted(0, &rules(0)), None);
    commit(&mut window, 1..12, Ack::Accept);
    assert_eq!(fetch(&mut window, 9_000..9_100), [(9_000..9_011, 1)]);
}

#[test]
fn a_marker_at_the_end_is_no_lag() {
    let mut window = at(5);
    window.observe(5..6, &[], &rules(0));
    assert_eq!(window.uncommitted().unwrap().1.lag(&(0..6)), 0);
}

#[test]
fn a_group_that_begins_in_a_batch_skips_its_earlier_records() {
    let mut window = at(5);
    window.observe(5..8, &[0..8], &rules(0));
    assert_eq!(
        window.acquire((0..8, false), A, &mut budget(9), &rules(0)),
        [(5..8, 1)]
    );
}

#[test]
fn a_record_is_alone_in_its_last_try() {
    let mut window = at(0);
    for (end, count) in [(8, 1), (8, 2), (8, 3), (4, 4), (1, 5)] {
        assert_eq!(fetch(&mut window, 0..8), [(0..end, count)]);
        commit(&mut window, 0..end, Ack::Release);
    }
    assert_eq!(fetch(&mut window, 0..8), [(1..2, 5)]);
}

#[test]
fn the_last_of_only_two_tries_is_alone() {
    let mut rules = rules(0);
    rules.config.delivery_limit = 2;
    let mut window = at(0);
    window.observe(0..8, &[0..8], &rules);
    assert_eq!(
        window.acquire((0..8, false), A, &mut budget(9), &rules),
        [(0..8, 1)]
    );
    commit(&mut window, 0..8, Ack::Release);
    assert_eq!(
        window.acquire((0..8, false), A, &mut budget(9), &rules),
        [(0..1, 2)]
    );
}

#[test]
fn jitter_spreads_the_waits_within_its_share() {
    let mut rules = parking(0);
    rules.config.backoff = Backoff {
        waits: Waits {
            first_ms: 500.0,
            max_ms: 9_000.0,
            multiplier: 2.0,
        },
        jitter: 0.2,
        ..rules.config.backoff
    };
    let waits = || (0..1_000).map(|offset| rules.next_try(offset, 2));
    assert!(
        (800..820).contains(&waits().min().unwrap())
            && (1_180..1_202).contains(&waits().max().unwrap())
    );
}

#[test]
fn scattered_records_fill_pages_up_to_the_limit_and_a_write_has_only_changed_ones() {
    let (mut window, rules) = (at(1_000_000), parking(0));
    for offset in (0..1_000_000).step_by(1_000) {
        assert_eq!(
            window.redrive(offset, Source::Log, None, &rules),
            RedriveOutcome::Done
        );
    }
    assert_eq!(
        [0, 1].map(|offset| window.redrive(offset, Source::Log, None, &rules)),
        [RedriveOutcome::Unfinished, RedriveOutcome::TooMany]
    );
    assert_eq!(window.next_wanted(0, &rules), None);
    let (version, mut progress, pages) = window.uncommitted().unwrap();
    assert_eq!(pages.len(), 16);
    window.on_commit(version);
    window.offer_due(&rules);
    assert_eq!(fetch(&mut window, 0..1), [(0..1, 1)]);
    window
        .acknowledge(A, &[(0..1, Ack::Accept)], &rules)
        .unwrap();
    assert_eq!(window.uncommitted().unwrap().2.len(), 1);

    progress.truncate(2_000);
    let (_, truncated, changed) = Window::new(progress, pages).unwrap().uncommitted().unwrap();
    assert_eq!((truncated.parked.waiting, changed.len()), (2, 16));
}

#[test]
fn the_late_answer_of_a_try_does_not_reach_the_next_one() {
    let [first, second] = [1, 2].map(|attempt| Holder { member: 7, attempt });
    let (mut window, late) = (at(0), parking(LOCK_MS.into()));
    window.observe(0..1, &[0..1], &late);
    window.acquire((0..1, false), first, &mut budget(1), &parking(0));
    window.expire(&late);
    window.on_commit(window.version);
    window.acquire((0..1, false), second, &mut budget(1), &late);
    assert_eq!(window.locks_of(7), (1, 1));
    let reason = "€".repeat(99);
    let answered = [first, second, second].map(|holder| {
        window
            .answer(holder, 0, (Ack::Reject, &reason), &late)
            .is_ok()
    });
    assert_eq!(answered, [false, true, false]);
    let (_, progress, pages) = window.uncommitted().unwrap();
    let (_, dead) = Window::new(progress, pages).unwrap().next_dead_letters(9);
    assert_eq!(dead[0].text.as_deref(), Some(&"€".repeat(85)));
}

#[test]
fn a_close_costs_a_try_only_if_the_member_was_isolated() {
    let (mut window, rules) = (at(0), parking(0));
    for (end, suspect) in [
        (3, None),
        (
            1,
            Some(Suspect {
                closes: 2,
                offset: 0,
            }),
        ),
        (
            1,
            Some(Suspect {
                closes: 3,
                offset: 0,
            }),
        ),
    ] {
        assert_eq!(fetch(&mut window, 0..3), [(0..end, 1)]);
        assert!(window.close(A, &rules).is_empty());
        assert_eq!(window.next_suspect(&rules), suspect);
        window.on_commit(window.version);
    }
    window.acquire(
        (0..1, false),
        A,
        &mut Budget {
            is_isolated: true,
            ..budget(9)
        },
        &rules,
    );
    assert_eq!(window.next_suspect(&rules), None);
    assert_eq!(fetch(&mut window, 0..3), [(1..2, 1)]);
    assert_eq!(window.close(A, &rules), [0]);
    assert_eq!(
        window.next_suspect(&rules),
        Some(Suspect {
            closes: 4,
            offset: 0
        })
    );
}

#[test]
fn blocked_records_are_parked_only_when_a_member_finds_none() {
    let (mut window, rules) = (at(0), rules(0));
    window.set_key_limit(1);
    window.on_commit(window.version);
    window.learn(
        &BatchKeys {
            span: 0..99,
            records: (0..99)
                .map(|offset| RecordKey {
                    offset,
                    key: Some(7),
                })
                .collect(),
        },
        false,
        &rules,
    );
    for offset in 0..2 {
        assert!(!window.on_demand(&rules));
        assert_eq!(fetch(&mut window, 0..99), [(offset..offset + 1, 1)]);
        commit(&mut window, offset..offset + 1, Ack::Accept);
    }
    fetch(&mut window, 0..99);
    assert_eq!(
        (window.unparked(), window.parked.len()),
        (vec![(2..12, 0)], 0)
    );
    assert!(window.on_demand(&rules));
    assert_eq!(
        (window.unparked(), window.parked.len()),
        (vec![(2..3, 0)], 9)
    );
}

#[test]
fn a_busy_subscription_gets_a_last_try_unless_the_try_before_had_no_answer() {
    let mut rules = rules(0);
    rules.config.delivery_limit = 2;
    let mut window = at(0);
    window.observe(0..2, &[0..2], &rules);
    window.acquire((0..2, false), A, &mut budget(9), &rules);
    window
        .acknowledge(A, &[(0..1, Ack::Release)], &rules)
        .unwrap();
    rules.now = LOCK_MS.into();
    window.expire(&rules);
    window.on_commit(window.version);
    for (is_busy, expected) in [
        (true, vec![(0..1, 2)]),
        (true, vec![]),
        (false, vec![(1..2, 2)]),
    ] {
        let mut budget = Budget {
            is_busy,
            ..budget(9)
        };
        assert_eq!(
            window.acquire((0..2, false), A, &mut budget, &rules),
            expected
        );
    }
}

#[test]
fn a_redriven_record_goes_before_a_later_one_of_its_key_that_does_not_run() {
    let keys = BatchKeys {
        span: 0..2,
        records: [0, 1]
            .map(|offset| RecordKey {
                offset,
                key: Some(7),
            })
            .into(),
    };
    let next = |window: &mut Window, now| {
        window.learn(&keys, false, &parking(now));
        window.on_commit(window.version);
        window.offer_due(&parking(now));
        window.acquire((0..2, false), A, &mut budget(9), &parking(now))
    };
    let answer = |window: &mut Window, offset, ack| {
        window
            .acknowledge(A, &[(offset..offset + 1, ack)], &parking(0))
            .unwrap();
    };
    for runs_at_redrive in [false, true] {
        let mut window = at(0);
        window.set_key_limit(1);
        assert_eq!(next(&mut window, 0), [(0..1, 1)]);
        answer(&mut window, 0, Ack::Accept);
        assert_eq!(next(&mut window, 0), [(1..2, 1)]);
        if !runs_at_redrive {
            answer(&mut window, 1, Ack::Release);
        }
        assert_eq!(
            window.redrive(0, Source::Log, None, &parking(0)),
            RedriveOutcome::Done
        );
        if runs_at_redrive {
            assert_eq!(next(&mut window, 0), []);
            answer(&mut window, 1, Ack::Release);
        }
        assert_eq!(next(&mut window, 9), [(0..1, 1)]);
        answer(&mut window, 0, Ack::Accept);
        assert_eq!(next(&mut window, 9), [(1..2, 2)]);
    }
}

#[test]
#[should_panic(expected = "record 1 is offered only with a permit")]
fn the_invariants_notice_a_record_that_overtakes_its_key() {
    let mut window = at(0);
    window.set_key_limit(1);
    let keys = BatchKeys {
        span: 0..2,
        records: [0, 1]
            .map(|offset| RecordKey {
                offset,
                key: Some(7),
            })
            .into(),
    };
    window.learn(&keys, false, &rules(0));
    window.runs.set(1..2, Some(Record::NEW));
    window.assert_invariants();
}

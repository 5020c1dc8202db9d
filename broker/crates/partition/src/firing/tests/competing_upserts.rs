//! Enumerates the changes that another transaction can make to the key of an upsert that is not committed yet.

use std::ops::ControlFlow;

use storage::control::MarkerKind::{self, Abort, Commit};

use super::{
    commands::{id_of_key, keyed, send_in},
    recurring::{Headers, cancel_by_key, every_second, send, with},
    *,
};
use crate::held::frames::fired_records;

/// The time at which both transactions send, and the one of the last commit.
const SENT_MS: i64 = 1_500;
const COMMITTED_MS: i64 = 5_500;
const LAST_MS: i64 = 8_000;

/// A record of the key.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Sent {
    /// No record, or a cancel.
    Nothing,
    OneTime,
    Schedule,
}

/// The end of the schedule.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Limit {
    None,
    Count,
    /// It is reached before the last commit.
    Until,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    before: Sent,
    earlier: Sent,
    earlier_end: MarkerKind,
    limit: Limit,
    restarts: bool,
}

impl Case {
    fn all() -> impl Iterator<Item = Self> {
        const KINDS: [Sent; 3] = [Sent::Nothing, Sent::OneTime, Sent::Schedule];
        const LIMITS: [Limit; 3] = [Limit::None, Limit::Count, Limit::Until];
        (0..108).map(|number| Self {
            before: KINDS[number % 3],
            earlier: KINDS[number / 3 % 3],
            limit: LIMITS[number / 9 % 3],
            earlier_end: [Commit, Abort][number / 27 % 2],
            restarts: number >= 54,
        })
    }

    fn headers(self, sent: Sent) -> Headers {
        match (sent, self.limit) {
            (Sent::Nothing, _) => cancel_by_key(),
            (Sent::OneTime, _) => keyed(&"k", T0 + 2_500),
            (Sent::Schedule, Limit::None) => every_second(),
            (Sent::Schedule, Limit::Count) => with(every_second(), "chronos-repeat-count", &3),
            (Sent::Schedule, Limit::Until) => {
                with(every_second(), "chronos-repeat-until", &(T0 + 4_000))
            }
        }
    }

    /// Returns the planned times of the occurrences in seconds. They are those of the committed commands without transactions.
    fn expected(self) -> Vec<i64> {
        let had_one = self.before == Sent::Schedule;
        let begins_anew = self.earlier != Sent::Schedule && self.earlier_end == Commit;
        let last = match self.limit {
            Limit::None => LAST_MS / 1_000,
            Limit::Count if had_one && !begins_anew => 3,
            Limit::Count | Limit::Until => 4,
        };
        (if had_one { 1 } else { 2 }..=last).collect()
    }
}

/// Returns the planned time of each delivered record in seconds; `None` for a one-time record.
fn planned_seconds(world: &World) -> Vec<Option<i64>> {
    let mut planned = Vec::new();
    let log = world.partition.log();
    let scanned = log.scan_special_where(Offset(0), &|header| header.is_fire(), &mut |frame| {
        planned.extend(fired_records(&frame).unwrap().map(|record| {
            let at = record
                .unwrap()
                .last_header("chronos-occurrence-at")?
                .clone()?;
            Some((str::from_utf8(&at).unwrap().parse::<i64>().unwrap() - T0) / 1_000)
        }));
        ControlFlow::Continue(())
    });
    scanned.unwrap();
    planned
}

#[tokio::test]
async fn each_occurrence_is_delivered_once_whatever_the_earlier_transaction_does() {
    for case in Case::all() {
        // The fire loop polls the commits of its appends within this task, whose budget ends unless it yields.
        tokio::task::yield_now().await;
        let mut world = World::new();
        if case.before != Sent::Nothing {
            send(&world, case.headers(case.before), "before");
        }
        world.tick(T0 + SENT_MS);
        send_in(&world, 1, case.headers(case.earlier), "earlier");
        send_in(&world, 2, case.headers(Sent::Schedule), "later");
        world.end(1, case.earlier_end);
        for now in (SENT_MS..=LAST_MS).step_by(500) {
            if now == COMMITTED_MS {
                if case.restarts {
                    assert!(
                        world
                            .partition
                            .held()
                            .checkpoint_timers(1, world.now())
                            .unwrap()
                    );
                    world = world.restarted(T0 + now - 500);
                    world.tick(T0 + now - 500);
                }
                world.clock.set(TimestampMs(T0 + now));
                world.end(2, Commit);
            }
            world.tick_unnotified(T0 + now);
        }
        let expected: Vec<_> = case.expected().into_iter().map(Some).collect();
        assert_eq!(planned_seconds(&world), expected, "{case:?}");
        let is_active = case.limit == Limit::None;
        assert_eq!(id_of_key(&world, "k").is_some(), is_active, "{case:?}");
        assert_eq!(world.pending(), usize::from(is_active), "{case:?}");
    }
}

//! Tests of replays that include held records, while these fire.

use std::{sync::Arc, time::Duration};

use common::units::{DueTime, LeaderEpoch, ScheduleId, TimestampMs};
use partition::{
    background::pace,
    held::{
        HeldError,
        change_request::{Change, ChangeRequest, Outcome, PreparedChange},
        frames::fired_key,
    },
    testing::*,
};
use storage::log::{AppendError, FlushPolicy, LogConfig};

use crate::replay::{Replay, Stop, Wanted, error::ReplayError, plan::Plan, replayed::Replayed};

/// The time between the due times of records that must not fire during a test.
const FAR: i64 = HOUR;

/// Returns the schedule id of a held or fired record.
fn id_of(replayed: &Replayed) -> i64 {
    if replayed.is_pending {
        replayed.offset.0
    } else {
        fired_key(&replayed.record).unwrap().id.0
    }
}

/// Each held record is replayed once, however much time passes between two responses, and even if the stream is interrupted there.
#[test]
fn held_records_are_replayed_once_whenever_they_fire() {
    let value = "x".repeat(100_000);
    let plan = with_future();
    for step in [0, 30, 90, 250, 10_000] {
        let mut world = World::new();
        let mut held = Vec::new();
        for i in 1..=30 {
            let at = ("chronos-deliver-at", (T0 + i * 100).to_string());
            let produced = world.produce(&[(vec![at], value.as_str())]).unwrap();
            held.push(produced.base_offset.0);
        }
        let partition = Arc::clone(&world.partition);
        let mut now = T0 + 250;
        world.tick(now);
        let begun = Replay::begin(vec![(Arc::clone(&partition), None)], plan.clone());
        let mut replay = begun.unwrap();
        let mut received = Vec::new();
        for answer in 1.. {
            let (records, stop) = replay.take(None, TimestampMs(now)).unwrap();
            received.extend(records.iter().map(id_of));
            if stop == Stop::Completed {
                break;
            }
            if answer % 3 == 0 {
                let token = replay.token(b"");
                let all = vec![Arc::clone(&partition)];
                replay = Replay::resume(all, plan.clone(), &token, b"").unwrap();
            }
            now += step;
            world.tick(now);
        }
        received.sort_unstable();
        assert_eq!(received, held, "{step} ms between two answers");
    }
}

fn with_future() -> Plan {
    Plan {
        future: true,
        ..Plan::default()
    }
}

fn begin(world: &World, plan: &Plan) -> Replay {
    let partition = Arc::clone(&world.partition);
    Replay::begin(vec![(partition, None)], plan.clone()).unwrap()
}

/// Resumes a replay from its token, as a client does after a disconnect.
fn resumed(world: &World, plan: &Plan, replay: &Replay) -> Replay {
    let partitions = vec![Arc::clone(&world.partition)];
    Replay::resume(partitions, plan.clone(), &replay.token(b""), b"").unwrap()
}

/// Holds this many records, each due an hour after the one before. Two of them fill a response. Returns their ids.
fn hold_far(world: &mut World, count: i64) -> Vec<i64> {
    let value = "x".repeat(100_000);
    let hold = |i: i64| {
        let at = ("chronos-deliver-at", (T0 + i * FAR).to_string());
        let produced = world.produce(&[(vec![at], value.as_str())]).unwrap();
        produced.base_offset.0
    };
    let held = (1..=count).map(hold).collect();
    world.tick(T0);
    held
}

fn change(world: &World, id: i64, change: Change) {
    let asked = ChangeRequest {
        change,
        expected: None,
        request_id: b"",
    };
    let records = world.partition.held().due_times(&[ScheduleId(id)]).unwrap();
    let change = PreparedChange::new(asked, &records);
    let changed = world.partition.change(&change, 0, world.now());
    let outcomes = changed.unwrap().unwrap().outcomes;
    assert_eq!(outcomes, [Some(Outcome::Done)]);
}

/// Records are rescheduled to before or behind the stream's position, before or after they were sent, more than once, or delivered now.
/// Each is still replayed once.
#[test]
fn rescheduled_records_are_replayed_once() {
    let now = Change::Now(DueTime(T0));
    let to = |hours: i64| Change::MoveTo(DueTime(T0 + hours * FAR + 1));
    // After which response the change is made, the number of the record, and the change.
    let changes = [
        (1, 0, now),
        (1, 1, to(40)),
        (1, 29, now),
        (1, 28, to(0)),
        (1, 9, to(50)),
        (2, 9, to(1)),
        (3, 28, now),
        (3, 12, to(20)),
        (4, 12, to(60)),
        (4, 1, to(25)),
        (6, 27, Change::Cancel),
    ];
    for cut_every in [1, 2, 5, 1_000] {
        let mut world = World::new();
        let mut held = hold_far(&mut world, 30);
        let plan = with_future();
        let mut replay = begin(&world, &plan);
        let mut received = Vec::new();
        for answer in 1.. {
            let (records, stop) = replay.take(None, TimestampMs(T0)).unwrap();
            received.extend(records.iter().map(id_of));
            if stop == Stop::Completed {
                break;
            }
            for (_, which, to) in changes.iter().filter(|(behind, ..)| *behind == answer) {
                change(&world, held[*which], *to);
            }
            world.tick(T0);
            if answer % cut_every == 0 {
                replay = resumed(&world, &plan, &replay);
            }
        }
        received.sort_unstable();
        // This record was cancelled before the stream reached it.
        held.remove(27);
        assert_eq!(received, held, "cut behind every {cut_every} answers");
    }
}

/// A replay of a range of due times has the records that were due in it when the replay began, even if they are delivered earlier.
#[test]
fn a_record_delivered_early_stays_in_its_range_of_due_times() {
    let mut world = World::new();
    let held = hold_far(&mut world, 6);
    let wanted = Wanted {
        start_ms: Some(T0 + 4 * FAR),
        ..Wanted::default()
    };
    let plan = Plan {
        wanted,
        ..with_future()
    };
    let mut replay = begin(&world, &plan);
    for which in [0, 4] {
        change(&world, held[which], Change::Now(DueTime(T0)));
    }
    world.tick(T0);
    let mut received = Vec::new();
    loop {
        let (records, stop) = replay.take(None, TimestampMs(T0)).unwrap();
        let found = records.iter().map(|found| (id_of(found), found.is_pending));
        received.extend(found);
        if stop == Stop::Completed {
            break;
        }
    }
    assert_eq!(
        received,
        [(held[4], false), (held[3], true), (held[5], true)]
    );
}

/// A record was delivered and then deleted while the client was disconnected. The replay must report that, not skip the record.
#[test]
fn a_replay_fails_if_a_delivered_record_was_deleted() {
    let mut world = World::new();
    let held = hold_far(&mut world, 9);
    let plan = with_future();
    let mut replay = begin(&world, &plan);
    replay.take(None, TimestampMs(T0)).unwrap();
    change(&world, held[8], Change::Now(DueTime(T0)));
    world.tick(T0);
    let log = world.partition.log();
    let end = log.offsets().high_watermark;
    log.delete_records(end).unwrap();
    let mut replay = resumed(&world, &plan, &replay);
    let gone = replay.take(None, TimestampMs(T0)).unwrap_err();
    let is_gone = matches!(gone, ReplayError::OutOfRange { log_start, .. } if log_start == end);
    assert!(is_gone, "{gone}");
}

/// A paced stream waits for a long time. Meanwhile, frames that settle other records may be deleted from the log, so the stream must read
/// them before that.
#[test]
fn a_paced_stream_keeps_up_with_the_log() {
    let mut world = World::new();
    let held = hold_far(&mut world, 3);
    let mut replay = begin(&world, &with_future());
    let mut received = Vec::new();
    let mut until = |wanted: Stop, horizon: i64, now: i64| {
        loop {
            let (records, stop) = replay.take(Some(horizon), TimestampMs(now)).unwrap();
            received.extend(records.iter().map(id_of));
            if stop == wanted {
                break;
            }
        }
    };
    let waits = Stop::NotBefore(T0 + FAR);
    until(waits, T0, T0);
    change(&world, held[2], Change::Cancel);
    until(waits, T0, T0 + 10_000);
    let log = world.partition.log();
    log.delete_records(log.offsets().high_watermark).unwrap();
    change(&world, held[1], Change::Cancel);
    until(Stop::Completed, T0 + 9 * FAR, T0 + 20_000);
    assert_eq!(received, [held[0]]);
}

/// Changes that are not synced may be lost in a crash. The stream sends nothing that depends on them, and does not wait forever if they
/// cannot be synced.
#[test]
fn a_replay_waits_for_uncommitted_changes() {
    let mut world = World::new();
    let held = hold_far(&mut world, 3);
    let mut replay = begin(&world, &with_future());
    let synced = LogConfig {
        flush_policy: FlushPolicy::Ack,
        ..LogConfig::default()
    };
    let syncs = || world.disk.counters().syncs;
    let before = syncs();
    world.partition.log().set_config(synced);
    // The new setting causes a sync itself, which must not be the one that fails.
    while syncs() == before {
        pace::nap(Duration::from_millis(1));
    }
    world.disk.fail_sync(1);
    change(&world, held[0], Change::Now(DueTime(T0)));
    let ended = loop {
        match replay.take(None, TimestampMs(T0)) {
            Ok((records, stop)) => assert!(records.is_empty() && stop == Stop::CaughtUp),
            Err(error) => break error,
        }
        pace::nap(Duration::from_millis(1));
    };
    let poisoned = HeldError::Append(AppendError::Poisoned).to_string();
    assert!(ended.to_string().contains(&poisoned), "{ended}");
}

/// A program can still have such a token from an early release.
#[test]
fn a_token_without_positions_of_held_records_is_refused() {
    let world = World::new();
    let token = crate::page_token::seal("0.0-0;0-0-0", b"");
    let partitions = vec![Arc::clone(&world.partition)];
    let resumed = Replay::resume(partitions, with_future(), &token, b"");
    assert!(matches!(resumed, Err(ReplayError::Token)));
}

#[test]
fn a_replay_notices_that_its_node_has_become_a_follower() {
    let world = World::new();
    let replay = begin(&world, &Plan::default());
    assert!(replay.leads_all());
    let next = LeaderEpoch(world.partition.leader_epoch().0 + 1);
    world.partition.step_down(next).unwrap();
    assert!(!replay.leads_all());
}

#[test]
fn a_follower_does_not_replay_held_records() {
    let world = World::new();
    world.hold(T0 + FAR);
    let mut replay = begin(&world, &with_future());
    let next = LeaderEpoch(world.partition.leader_epoch().0 + 1);
    world.partition.step_down(next).unwrap();
    let taken = replay.take(None, TimestampMs(T0));
    assert!(matches!(taken, Err(ReplayError::NotLeader)));
}

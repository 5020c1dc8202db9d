//! The history of a key for each of its fates.

use storage::control::MarkerKind::{Abort, Commit};

use super::*;
use crate::{
    KeyChange,
    held::change_request::{Change, ChangeRequest},
    testing::*,
};

type Headers = Vec<(&'static str, String)>;

const KEY: Bytes = Bytes::from_static(b"ann");

fn keyed(headers: &[(&'static str, &dyn ToString)]) -> Headers {
    let own = headers
        .iter()
        .map(|(name, value)| (*name, value.to_string()));
    own.chain([("chronos-schedule-key", "ann".into())])
        .collect()
}

fn at(after_ms: i64) -> Headers {
    keyed(&[("chronos-deliver-at", &(T0 + after_ms))])
}

fn cancel() -> Headers {
    keyed(&[("chronos-cancel", &"key")])
}

/// Sends a record between those of another key, which has the first one as its prefix. Returns its offset.
fn send(world: &World, headers: Headers) -> i64 {
    let other = vec![
        ("chronos-deliver-after", "1h".to_owned()),
        ("chronos-schedule-key", "anna".to_owned()),
    ];
    let batch = [(other, "ann"), (headers, "v"), (Vec::new(), "ann")];
    world.produce(&batch).unwrap().base_offset.0 + 1
}

fn read(world: &World, subject: Subject, max: usize) -> History {
    let history = world
        .partition
        .history(subject, (max, world.now()), &|| false);
    history.unwrap()
}

/// Returns the events as words, with their times from `T0` on.
fn shown(history: &History) -> Vec<String> {
    let shown = |event: &Event| {
        let kind = match &event.kind {
            EventKind::Held(due) => format!("held for {}", due.0 - T0),
            EventKind::Moved(due) => format!("moved to {}", due.0 - T0),
            EventKind::Resumed(due) => format!("resumed for {}", due.0 - T0),
            EventKind::Delivered(_) => "delivered".to_owned(),
            EventKind::Cancelled(request) => format!("cancelled{request}"),
            kind => format!("{kind:?}").to_lowercase(),
        };
        let mark = if event.is_undecided { "?" } else { "" };
        format!("{} {kind}{mark}", event.time.0 - T0)
    };
    history.events.iter().map(shown).collect()
}

fn of_key(world: &World) -> Vec<String> {
    shown(&read(world, Subject::Key(KEY), 100))
}

#[tokio::test]
async fn a_one_time_record_is_held_replaced_moved_and_delivered() {
    let mut world = World::new();
    assert!(of_key(&world).is_empty());
    let first = send(&world, at(500));
    world.tick(T0 + 10);
    let second = ScheduleId(send(&world, at(600)));
    let request = ChangeRequest {
        change: Change::MoveTo(DueTime(T0 + 300)),
        expected: None,
        request_id: b"",
    };
    let partition = &world.partition;
    partition
        .reschedule(second, request, world.now())
        .await
        .unwrap();
    world.tick(T0 + 300);
    let all = [
        "0 held for 500",
        "10 replaced",
        "10 held for 600",
        "10 moved to 300",
        "300 delivered",
    ];
    assert_eq!(of_key(&world), all);
    let of_id = read(&world, Subject::Id(ScheduleId(first)), 100);
    assert_eq!(
        (shown(&of_id), of_id.key),
        (
            all[..2].iter().map(|it| (*it).to_owned()).collect(),
            Some(KEY)
        )
    );
    assert_eq!(shown(&read(&world, Subject::Id(second), 100)), all[2..]);

    let last = read(&world, Subject::Key(KEY), 1);
    let fired = world
        .consume()
        .into_iter()
        .find(|fired| fired.id == second.0);
    let delivered = EventKind::Delivered(Offset(fired.unwrap().offset));
    assert_eq!((&last.events[0].kind, last.omitted), (&delivered, 4));
    assert_eq!(last.known_since, None);
}

#[tokio::test]
async fn each_end_of_a_one_time_record_has_its_own_event() {
    let ends: [(Headers, &[&str]); 3] = [
        (cancel(), &["0 cancelled"]),
        (at(-5), &["0 replaced", "0 delivered"]),
        (keyed(&[]), &["0 replaced", "0 delivered"]),
    ];
    for (headers, expected) in ends {
        let world = World::new();
        send(&world, at(500));
        send(&world, headers);
        assert_eq!(of_key(&world)[1..], *expected);
    }
    let mut world = World::new();
    let id = ScheduleId(send(&world, at(500)));
    world
        .partition
        .cancel(&[id], b"-7", world.now())
        .await
        .unwrap();
    send(
        &world,
        keyed(&[
            ("chronos-deliver-after", &100),
            ("chronos-deliver-by", &(T0 + 200)),
        ]),
    );
    world.tick(T0 + HOUR / 2);
    let expected = [
        "0 held for 500",
        "0 cancelled-7",
        "0 held for 100",
        "1800000 expired",
    ];
    assert_eq!(of_key(&world), expected);
}

#[tokio::test]
async fn a_schedule_is_delivered_paused_resumed_missed_and_ended() {
    for (policy, missed) in [
        (
            "latest",
            &["600000 missed(7)", "600000 delivered", "600000 ended"][..],
        ),
        (
            "skip",
            &["600000 missed(6)", "600000 delivered", "600000 ended"],
        ),
    ] {
        let mut world = World::new();
        let rule: [(_, &dyn ToString); 3] = [
            ("chronos-repeat", &"@every 1m"),
            ("chronos-repeat-count", &3),
            ("chronos-repeat-missed", &policy),
        ];
        send(&world, keyed(&rule));
        world.tick(T0 + 60_000);
        for change in [KeyChange::Pause, KeyChange::Resume] {
            let partition = &world.partition;
            partition.change_by_key(&KEY, change, world.now()).unwrap();
        }
        world.tick(T0 + 120_000);
        world.tick(T0 + 600_000);
        let events = of_key(&world);
        let first = [
            "0 held for 60000",
            "60000 delivered",
            "60000 paused",
            "60000 resumed for 120000",
            "120000 delivered",
        ];
        assert_eq!(events[..5], first);
        assert_eq!(events[5..], *missed);
    }
}

#[tokio::test]
async fn the_cancel_of_an_occurrence_that_would_be_skipped_is_a_cancel() {
    let world = World::new();
    let rule: [(_, &dyn ToString); 2] = [
        ("chronos-repeat", &"@every 1m"),
        ("chronos-repeat-missed", &"skip"),
    ];
    send(&world, keyed(&rule));
    world.clock.set(TimestampMs(T0 + 600_000));
    send(&world, cancel());
    assert_eq!(of_key(&world), ["0 held for 60000", "600000 cancelled"]);
}

#[tokio::test]
async fn the_records_of_a_transaction_are_undecided_until_its_marker() {
    for (command, marker, expected) in [
        (at(900), Commit, &["0 held for 900", "0 replaced"][..]),
        (at(900), Abort, &["0 held for 900", "0 aborted"]),
        (at(-5), Abort, &["0 aborted"]),
        (cancel(), Commit, &["0 cancelled"]),
        (cancel(), Abort, &[]),
    ] {
        let world = World::new();
        send(&world, at(500));
        world
            .produce_in_transaction(1, 0, &[(command, "v")])
            .unwrap();
        assert!(of_key(&world)[1..].iter().all(|event| event.ends_with('?')));
        world.end(1, marker);
        assert_eq!(of_key(&world)[1..], *expected);
    }
}

#[tokio::test]
async fn a_record_that_was_copied_forward_keeps_its_history_and_the_rest_is_not_known() {
    let mut world = World::open(new_disk(), T0, &SMALL_SEGMENTS).unwrap();
    send(&world, at(DAY));
    send(&world, at(2 * DAY));
    for _ in 0..20 {
        world.produce(&[(Vec::new(), &"x".repeat(9_000))]).unwrap();
    }
    for _ in 0..3 {
        world.tick(T0 + HOUR);
        world
            .partition
            .retain_or_copy_forward(world.now(), None)
            .unwrap();
    }
    world.tick(T0 + 2 * DAY);
    let history = read(&world, Subject::Key(KEY), 100);
    assert_eq!(
        shown(&history),
        ["0 held for 172800000", "172800000 delivered"]
    );
    assert!(history.known_since.is_some());
}

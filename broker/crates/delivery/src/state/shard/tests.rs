//! Tests calls that arrive late or twice.

use common::units::TimestampMs;

use super::*;
use crate::state::{ParkedSummary, Plan};

const KEY: PartitionKey = PartitionKey {
    topic: TopicId::from_u128(1),
    index: 0,
};
const NOW: Now = Now {
    wall: TimestampMs(0),
    steady: 0,
};
const CHANGE: Uuid = Uuid::from_u128(7);

impl StateShard {
    fn initialized() -> Self {
        let mut shard = Self::default();
        shard.call(Operation::Initialize(vec![KEY])).unwrap();
        shard
    }

    fn call(&mut self, operation: Operation) -> Result<Option<Snapshot>, Kafka> {
        let (records, mut response) = self.decide("g", operation, &|_| 0, NOW)?;
        for record in &records {
            self.replay(record);
        }
        Ok(response.states.remove(&KEY))
    }

    fn load(&mut self, epoch: i32) -> Snapshot {
        self.call(Operation::Load(KEY, epoch)).unwrap().unwrap()
    }

    fn write(&mut self, loaded: &Snapshot, number: i64, end: i64) -> Option<Kafka> {
        let state = Snapshot {
            number,
            progress: Some(Progress::at(end)),
            ..loaded.clone()
        };
        self.call(Operation::Write(KEY, state.into(), Pages::new()))
            .err()
    }
}

#[test]
fn a_state_is_read_as_it_was_written() {
    let mut shard = StateShard::initialized();
    let mut state = shard.load(3);
    state.number = 1;
    state.history.epochs = vec![(0, 0), (3, 8)];
    state.progress = Some(Progress {
        end: 20,
        unfinished: vec![(2..4, 0), (4..5, 3), (9..12, 0)],
        parked: ParkedSummary {
            first: Some((1, 2)),
            waiting: 3,
            given_up: 4,
            next_try: Some(5),
            problem: Some("why".into()),
            plan: Some(Plan {
                target: KEY,
                from: 6,
                producer_id: 7,
                sequence: 8,
                offsets: vec![1, 6],
            }),
        },
    });
    shard
        .call(Operation::Write(KEY, state.clone().into(), Pages::new()))
        .unwrap();
    shard.call(Operation::Initialize(vec![KEY])).unwrap();
    assert_eq!(shard.call(Operation::Describe), Ok(Some(state)));
}

#[test]
fn a_deposed_leader_confirms_no_accept_after_the_next_one_has_loaded() {
    let mut shard = StateShard::initialized();
    let deposed = shard.load(1);
    shard.load(2);
    assert_eq!(shard.write(&deposed, 1, 10), Some(Kafka::FencedStateEpoch));
    assert_eq!(
        shard.call(Operation::Load(KEY, 1)),
        Err(Kafka::FencedLeaderEpoch)
    );
}

#[test]
fn a_late_write_does_not_undo_the_next_one() {
    let mut shard = StateShard::initialized();
    let loaded = shard.load(1);
    for (number, end) in [(1, 10), (2, 20), (1, 10)] {
        assert_eq!(shard.write(&loaded, number, end), None);
    }
    assert_eq!(shard.load(1).progress, Some(Progress::at(20)));
}

#[test]
fn a_write_after_a_lost_one_is_fenced() {
    let mut shard = StateShard::initialized();
    let loaded = shard.load(1);
    assert_eq!(shard.write(&loaded, 2, 10), Some(Kafka::FencedStateEpoch));
}

#[test]
fn a_late_write_of_a_deleted_group_does_not_reach_the_new_one() {
    let mut shard = StateShard::initialized();
    let old = shard.load(1);
    shard.call(Operation::Prepare(CHANGE)).unwrap();
    shard
        .call(Operation::Change(CHANGE, StateChange::DeleteAll))
        .unwrap();
    shard.call(Operation::Initialize(vec![KEY])).unwrap();
    assert_eq!(shard.write(&old, 1, 10), Some(Kafka::FencedStateEpoch));
    assert_eq!(shard.load(1).progress, None);
}

#[test]
fn a_late_reset_does_not_reach_a_group_that_has_a_member_again() {
    let mut shard = StateShard::initialized();
    shard.call(Operation::Prepare(CHANGE)).unwrap();
    shard.call(Operation::Initialize(vec![KEY])).unwrap();
    let reset = Operation::Change(CHANGE, StateChange::Reset([(KEY, 99)].into()));
    assert_eq!(shard.call(reset), Err(Kafka::CoordinatorLoadInProgress));
}

#[test]
fn a_shard_with_a_record_of_a_later_release_serves_nothing() {
    let mut shard = StateShard::initialized();
    shard.replay(&KeyValue {
        key: vec![0, 99].into(),
        value: None,
    });
    assert_eq!(
        shard.call(Operation::Load(KEY, 1)),
        Err(Kafka::CoordinatorNotAvailable)
    );
}

#[test]
fn pages_are_read_in_parts_and_go_with_their_state() {
    for change in [
        StateChange::DeleteAll,
        StateChange::Reset([(KEY, 9)].into()),
    ] {
        let mut shard = StateShard::initialized();
        let state = Snapshot {
            number: 1,
            ..shard.load(1)
        };
        let pages = (0..1_000).map(|number| (number, vec![1; 1_250])).collect();
        shard
            .call(Operation::Write(KEY, state.into(), pages))
            .unwrap();
        let read = |from| {
            shard
                .decide("g", Operation::ReadPages(KEY, from), &|_| 0, NOW)
                .unwrap()
                .1
                .pages
                .len()
        };
        assert_eq!([0, 800, 1_000].map(read), [800, 200, 0]);
        shard.call(Operation::Prepare(CHANGE)).unwrap();
        shard.call(Operation::Change(CHANGE, change)).unwrap();
        assert!(shard.pages.is_empty());
    }
}

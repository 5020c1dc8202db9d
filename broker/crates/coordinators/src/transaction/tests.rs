//! Tests the shard with a simulated clock and disk.

use common::units::{Producer, TimestampMs};
use kafka_compat::protocol::error::ResponseError as Kafka;
use proptest::prelude::*;
use settings::{Config, LiveConfig, load};
use storage::control::MarkerKind;
use tokio::sync::mpsc;

use super::{
    Ending, Partitions, State, TransactionShard,
    ending::EndRequest,
    record,
    shard::{AfterCommit, MayNeedId},
    state::{InitRequest, tests::at},
};
use crate::{Decided, Now, Shard, testing};

const ID: &str = "id";
const TIMEOUT_MS: i32 = 8_000;
const HOUR_MS: i64 = 3_600_000;

struct World {
    shard: TransactionShard,
    endings: mpsc::UnboundedReceiver<Ending>,
    now: Now,
    is_disk_full: bool,
}

impl World {
    fn new() -> Self {
        let config = Config::new(load(None, &[], &[]).unwrap()).unwrap();
        #[expect(clippy::disallowed_methods, reason = "the shard wants one")]
        let (sender, endings) = mpsc::unbounded_channel();
        Self {
            shard: TransactionShard::new(LiveConfig::new(config), sender),
            endings,
            now: Now {
                wall: TimestampMs(1_800_000_000_000),
                steady: 0,
            },
            is_disk_full: false,
        }
    }

    fn perform<R>(&mut self, decided: Decided<R, AfterCommit>) -> R {
        let world = (self.now, self.is_disk_full);
        let reply = testing::perform(&mut self.shard, &mut Vec::new(), world, decided);
        self.shard.assert_invariants();
        reply
    }

    fn pass(&mut self, ms: i64) {
        let world = (&mut self.now, self.is_disk_full);
        testing::pass(&mut self.shard, &mut Vec::new(), world, ms);
        self.shard.assert_invariants();
    }

    /// Begins a transaction.
    fn open(&mut self) -> Producer {
        let request = InitRequest {
            timeout_ms: TIMEOUT_MS,
            expected: None,
            fresh_id: Some(7),
            first_id_since_recovery: 0,
        };
        let decided = self.shard.init(ID, request, self.now);
        let Ok(MayNeedId::Done(producer)) = self.perform(decided) else {
            panic!("no producer");
        };
        self.add(producer, 0).unwrap();
        producer
    }

    fn add(&mut self, producer: Producer, partition: i32) -> Result<(), Kafka> {
        let partitions: Partitions = [("t".to_owned(), [partition].into())].into();
        let decided = self.shard.add(ID, producer, &partitions, 2, self.now);
        self.perform(decided)
    }

    fn end(&mut self, producer: Producer) {
        let request = EndRequest {
            producer,
            kind: MarkerKind::Commit,
            version: 2,
            fresh_id: None,
        };
        let decided = self.shard.end(ID, request, self.now);
        assert!(self.perform(decided).is_ok());
    }

    fn state(&self) -> State {
        self.shard.get(ID).unwrap().state
    }
}

#[test]
fn a_transaction_that_times_out_on_a_full_disk_is_aborted_once_there_is_room() {
    let mut world = World::new();
    world.open();
    world.is_disk_full = true;
    world.pass(i64::from(TIMEOUT_MS));
    world.pass(10_000);
    assert_eq!(world.state(), State::Ongoing);
    world.is_disk_full = false;
    world.pass(1_000);
    assert_eq!(world.state(), State::PrepareAbort);
    assert_eq!(world.endings.try_recv().unwrap().kind, MarkerKind::Abort);
}

#[test]
fn a_transaction_whose_end_could_not_be_written_times_out() {
    let mut world = World::new();
    let producer = world.open();
    world.is_disk_full = true;
    world.end(producer);
    world.is_disk_full = false;
    world.pass(i64::from(TIMEOUT_MS));
    assert_eq!(world.state(), State::PrepareAbort);
}

#[test]
fn a_clock_step_does_not_change_how_long_a_transaction_may_take() {
    for step in [-2 * HOUR_MS, 2 * HOUR_MS] {
        let mut world = World::new();
        let producer = world.open();
        world.now.wall.0 += step;
        world.add(producer, 1).unwrap();
        world.pass(i64::from(TIMEOUT_MS) - 1);
        assert_eq!(world.state(), State::Ongoing, "{step}");
        world.pass(1);
        assert_eq!(world.state(), State::PrepareAbort, "{step}");
    }
}

#[test]
fn the_timeout_of_a_transaction_that_ended_does_not_abort_the_next_one() {
    let mut world = World::new();
    let producer = world.open();
    world.end(producer);
    let ending = world.endings.try_recv().unwrap();
    let decided = world.shard.complete(&ending, world.now);
    world.perform(decided);
    world.pass(5_000);
    world.open();
    world.pass(5_000);
    assert_eq!(world.state(), State::Ongoing);
    world.pass(5_000);
    assert_eq!(world.state(), State::PrepareAbort);
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// A producer starts, or continues after an error.
    Init {
        is_new: bool,
    },
    Add {
        version: i16,
    },
    End {
        commits: bool,
        version: i16,
    },
    WriteMarkers,
    Pass(i64),
    FillDisk(bool),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        any::<bool>().prop_map(|is_new| Step::Init { is_new }),
        (1..=2i16).prop_map(|version| Step::Add { version }),
        (any::<bool>(), 1..=2i16).prop_map(|(commits, version)| Step::End { commits, version }),
        Just(Step::WriteMarkers),
        (0..2 * i64::from(TIMEOUT_MS)).prop_map(Step::Pass),
        prop::bool::weighted(0.2).prop_map(Step::FillDisk),
    ]
}

impl World {
    /// Takes a step. Requests may be refused.
    fn take(&mut self, step: Step) {
        let producer = self.shard.get(ID).unwrap().producer();
        match step {
            Step::Init { is_new } => {
                let request = InitRequest {
                    timeout_ms: TIMEOUT_MS,
                    expected: (!is_new).then_some(producer),
                    fresh_id: Some(producer.id + 1),
                    first_id_since_recovery: 0,
                };
                let decided = self.shard.init(ID, request, self.now);
                let _reply = self.perform(decided);
            }
            Step::Add { version } => {
                let partitions: Partitions = [("t".to_owned(), [0].into())].into();
                let decided = self.shard.add(ID, producer, &partitions, version, self.now);
                let _reply = self.perform(decided);
            }
            Step::End { commits, version } => {
                let kind = if commits {
                    MarkerKind::Commit
                } else {
                    MarkerKind::Abort
                };
                let request = EndRequest {
                    producer,
                    kind,
                    version,
                    fresh_id: Some(producer.id + 1),
                };
                let decided = self.shard.end(ID, request, self.now);
                let _reply = self.perform(decided);
            }
            // The coordinator repeats this step until the disk has space.
            Step::WriteMarkers if self.is_disk_full => {}
            Step::WriteMarkers => {
                while let Ok(ending) = self.endings.try_recv() {
                    let decided = self.shard.complete(&ending, self.now);
                    self.perform(decided);
                }
            }
            Step::Pass(ms) => self.pass(ms),
            Step::FillDisk(is_full) => self.is_disk_full = is_full,
        }
    }
}

proptest! {
    #[test]
    fn each_transaction_ends_whatever_its_producers_do(steps in prop::collection::vec(step(), 0..60)) {
        let mut world = World::new();
        world.open();
        let quiet = [Step::FillDisk(false), Step::Pass(TIMEOUT_MS.into()), Step::WriteMarkers];
        for step in steps.into_iter().chain(quiet) {
            world.take(step);
        }
        prop_assert!(matches!(world.state(), State::Empty | State::CompleteCommit | State::CompleteAbort));
    }
}

#[test]
#[should_panic(expected = "the open transaction of id has a deadline")]
fn the_invariants_notice_a_transaction_that_never_times_out() {
    let mut world = World::new();
    world
        .shard
        .replay(&record::of(ID, Some(&at(State::Ongoing, 0))));
    world.shard.assert_invariants();
}

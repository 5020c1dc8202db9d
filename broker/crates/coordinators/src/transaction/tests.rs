//! Tests the shard with a simulated clock and disk.

use common::units::{Producer, TimestampMs};
use kafka_compat::protocol::error::ResponseError as Kafka;
use settings::{Config, LiveConfig, load};
use storage::control::MarkerKind;
use tokio::sync::mpsc;

use super::{
    Ending, Partitions, State, TransactionShard,
    ending::EndRequest,
    shard::{AfterCommit, MayNeedId},
    state::InitRequest,
};
use crate::{Decided, Now, testing};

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
        testing::perform(&mut self.shard, &mut Vec::new(), world, decided)
    }

    fn pass(&mut self, ms: i64) {
        let world = (&mut self.now, self.is_disk_full);
        testing::pass(&mut self.shard, &mut Vec::new(), world, ms);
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

//! Keeps the transactional ids of one partition of `__transaction_state`.

use std::collections::HashMap;

use common::units::Producer;
use kafka_compat::protocol::error::ResponseError as Kafka;
use scheduler::TimingWheel;
use settings::{LiveConfig, TransactionConfig};
use storage::control::MarkerKind;
use tokio::sync::mpsc;

use super::{
    ending::{End, EndRequest},
    record,
    state::{self, Init, InitRequest, Partitions, State, Transaction},
};
use crate::{Decided, KeyValue, Now, Shard};

/// The most expired ids that are removed at once, because their records are written as one batch.
const EXPIRED_MAX: usize = 10_000;

/// The time after which the abort of a timed-out transaction is tried again if it could not be written.
const RETRY_MS: i64 = 1_000;

/// A deadline of the shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Deadline {
    /// The transaction of this id times out.
    Timeout(String),
    /// Unused ids are removed.
    Expire,
}

/// A transaction whose end is decided and whose markers must be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// The transactional id.
    pub id: String,
    /// The producer id, and the epoch for the markers.
    pub producer: Producer,
    /// Whether the transaction is committed or aborted.
    pub kind: MarkerKind,
    /// The partitions that take part.
    pub partitions: Partitions,
    /// The transaction version of the client.
    pub version: i16,
}

/// A transactional id in a ListTransactions response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The transactional id.
    pub id: String,
    /// The current producer id.
    pub producer_id: i64,
    /// The state of the id.
    pub state: State,
    /// When its transaction began; -1 if there is none.
    pub started_ms: i64,
}

/// The transactional ids of a shard.
#[derive(Debug)]
pub struct TransactionShard {
    live: LiveConfig,
    ids: HashMap<String, Transaction>,
    deadlines: TimingWheel<Deadline>,
    endings: mpsc::UnboundedSender<Ending>,
}

/// The ended transaction to pass on after the record is committed.
#[derive(Debug)]
pub struct AfterCommit(Ending);

pub(super) type Decision<R> = Decided<R, AfterCommit>;

/// The result of a decision that may need a new producer id.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum MayNeedId<T> {
    /// The request is done.
    Done(T),
    /// The decision must be repeated with a new producer id.
    ProducerId,
}

impl TransactionShard {
    /// Creates a shard without ids. Transactions whose end is decided are sent to `endings`.
    pub fn new(live: LiveConfig, endings: mpsc::UnboundedSender<Ending>) -> Self {
        Self {
            live,
            ids: HashMap::new(),
            deadlines: TimingWheel::default(),
            endings,
        }
    }

    fn config(&self) -> TransactionConfig {
        self.live.get().transactions
    }

    /// Returns the state of a transactional id.
    pub fn get(&self, id: &str) -> Option<&Transaction> {
        self.ids.get(id)
    }

    /// Returns all transactional ids.
    pub fn list(&self) -> impl Iterator<Item = Listed> {
        self.ids.iter().map(|(id, t)| Listed {
            id: id.clone(),
            producer_id: t.producer_id,
            state: t.state,
            started_ms: t.started_ms,
        })
    }

    /// Returns the producer and the time of each decided commit that may lack markers.
    pub(super) fn committing(&self) -> Vec<(Producer, i64)> {
        let decided = self
            .ids
            .values()
            .filter(|t| t.state == State::PrepareCommit);
        decided.map(|t| (t.producer(), t.updated_ms)).collect()
    }

    /// Assigns a transactional id to a producer.
    pub(super) fn init(
        &mut self,
        id: &str,
        request: InitRequest,
        now: Now,
    ) -> Decision<Result<MayNeedId<Producer>, Kafka>> {
        match state::init(self.ids.get(id), request, now.wall.0) {
            Ok(Init::Ready(next)) => {
                let producer = next.producer();
                self.change(id, &next, Ok(MayNeedId::Done(producer)), now)
            }
            // The previous producer is fenced as soon as this state is durable.
            Ok(Init::Fenced(next)) => {
                self.change(id, &next, Err(Kafka::ConcurrentTransactions), now)
            }
            Ok(Init::NeedsId) => Decided::reply(Ok(MayNeedId::ProducerId)),
            Err(code) => Decided::reply(Err(code)),
        }
    }

    /// Adds partitions to the transaction of a producer.
    pub(super) fn add(
        &mut self,
        id: &str,
        producer: Producer,
        partitions: &Partitions,
        version: i16,
        now: Now,
    ) -> Decision<Result<(), Kafka>> {
        let known = self.ids.get(id).ok_or(Kafka::InvalidProducerIdMapping);
        let added = known.and_then(|t| t.added(producer, partitions, version, now.wall.0));
        match added {
            Ok(Some(next)) => self.change(id, &next, Ok(()), now),
            Ok(None) => Decided::reply(Ok(())),
            Err(code) => Decided::reply(Err(code)),
        }
    }

    /// Ends the transaction of a producer. The reply is its producer id and epoch for the next transaction.
    pub(super) fn end(
        &mut self,
        id: &str,
        request: EndRequest,
        now: Now,
    ) -> Decision<Result<MayNeedId<Producer>, Kafka>> {
        let known = self.ids.get(id).ok_or(Kafka::InvalidProducerIdMapping);
        match known.and_then(|t| Ok((t.producer(), t.end(request, now.wall.0)?))) {
            Ok((_, End::Prepared(next))) => {
                let producer = next.producer_when_completed();
                self.change(id, &next, Ok(MayNeedId::Done(producer)), now)
            }
            Ok((producer, End::Ended)) => Decided::reply(Ok(MayNeedId::Done(producer))),
            Ok((_, End::NeedsId)) => Decided::reply(Ok(MayNeedId::ProducerId)),
            Err(code) => Decided::reply(Err(code)),
        }
    }

    /// Notes that all markers of a transaction are written.
    pub(super) fn complete(&mut self, ending: &Ending, now: Now) -> Decision<()> {
        let known = self.ids.get(&ending.id);
        let known = known.filter(|t| t.producer() == ending.producer);
        match known.and_then(|t| t.completed(now.wall.0)) {
            Some(next) => self.change(&ending.id, &next, (), now),
            None => Decided::reply(()),
        }
    }

    /// Returns the record with the next state of an id.
    ///
    /// Timeouts are never removed here, because writing the record may fail on a full disk. If there is no open
    /// transaction, a timeout does nothing.
    fn change<R>(&mut self, id: &str, next: &Transaction, reply: R, now: Now) -> Decision<R> {
        let state = self.ids.get(id).map_or(State::Empty, |known| known.state);
        assert!(
            state.may_become(next.state),
            "a transaction cannot change from {state:?} to {:?}",
            next.state
        );
        // Adding partitions to an open transaction does not extend its timeout.
        if state != State::Ongoing {
            self.set_timeout(id, next, now);
        }
        // The previous epoch is not in the log. Only a producer that repeats a request needs it.
        if let Some(known) = self.ids.get_mut(id) {
            known.last_epoch = next.last_epoch;
        }
        let after_commit = ending_of(id, next).map(AfterCommit);
        Decided {
            records: vec![record::of(id, Some(next))],
            replay: true,
            reply,
            after_commit,
        }
    }

    fn set_timeout(&mut self, id: &str, transaction: &Transaction, now: Now) {
        if let Some(left) = transaction.time_left(now.wall.0) {
            let deadline = Deadline::Timeout(id.to_owned());
            self.deadlines
                .set(deadline, now.steady.saturating_add(left));
        }
    }

    fn timed_out(&mut self, id: &str, now: Now) -> Decision<()> {
        let open = self.ids.get(id);
        let Some(open) = open.filter(|t| t.time_left(now.wall.0).is_some()) else {
            return Decided::reply(());
        };
        tracing::info!(
            transactional_id = id,
            "a transaction took too long: it is aborted"
        );
        let fenced = open.fenced(now.wall.0);
        let retry = now.steady.saturating_add(RETRY_MS);
        self.deadlines.set(Deadline::Timeout(id.to_owned()), retry);
        self.change(id, &fenced, (), now)
    }

    /// Removes ids that were not used for a long time.
    fn expire(&mut self, now: Now) -> Decision<()> {
        let config = self.config();
        let is_over = |t: &&Transaction| {
            let is_idle = matches!(
                t.state,
                State::Empty | State::CompleteCommit | State::CompleteAbort
            );
            is_idle && now.wall.0.saturating_sub(t.updated_ms) >= config.id_expiration_ms
        };
        let over = self.ids.iter().filter(|(_, t)| is_over(t));
        let mut records: Vec<_> = over.map(|(id, _)| record::of(id, None)).collect();
        let every = if records.len() > EXPIRED_MAX {
            config.id_check_interval_ms.min(1_000)
        } else {
            config.id_check_interval_ms
        };
        records.truncate(EXPIRED_MAX);
        self.deadlines
            .set(Deadline::Expire, now.steady.saturating_add(every));
        Decided::write(records, ())
    }

    /// Panics if an id breaks a rule that holds between any two requests.
    #[cfg(test)]
    pub(super) fn assert_invariants(&self) {
        for (id, known) in &self.ids {
            if known.ending().is_none() {
                assert_eq!(
                    known.next_producer_id,
                    state::NO_PRODUCER_ID,
                    "{id} reserves a producer id only while its transaction ends"
                );
            }
            match known.state {
                State::Empty | State::CompleteCommit | State::CompleteAbort => {
                    assert!(
                        known.partitions.is_empty(),
                        "{id} has no transaction, so no partition waits for its marker"
                    );
                }
                State::Ongoing => {
                    assert!(
                        known.epoch < i16::MAX,
                        "{id} has an epoch left to fence its producer"
                    );
                    let times_out = self.deadlines.is_set(&Deadline::Timeout(id.clone()));
                    assert!(
                        times_out || known.timeout_ms == i32::MAX,
                        "the open transaction of {id} has a deadline"
                    );
                }
                State::PrepareCommit | State::PrepareAbort => {}
            }
        }
    }
}

fn ending_of(id: &str, t: &Transaction) -> Option<Ending> {
    Some(Ending {
        id: id.to_owned(),
        producer: t.producer(),
        kind: t.ending()?,
        partitions: t.partitions.clone(),
        version: t.client_version,
    })
}

/// Deleted topics need no removal here: the end of a transaction skips their markers.
impl Shard for TransactionShard {
    type AfterCommit = AfterCommit;

    fn replay(&mut self, record: &KeyValue) {
        match record::read(record) {
            Some((id, Some(next))) => {
                let last_epoch = self.ids.get(&id).map_or(-1, |known| known.last_epoch);
                self.ids.insert(id, Transaction { last_epoch, ..next });
            }
            Some((id, None)) => {
                self.ids.remove(&id);
            }
            None => {}
        }
    }

    fn loaded(&mut self, now: Now) {
        let mut endings = Vec::new();
        for (id, t) in &self.ids {
            endings.extend(ending_of(id, t));
            if let Some(left) = t.time_left(now.wall.0) {
                let deadline = Deadline::Timeout(id.clone());
                self.deadlines
                    .set(deadline, now.steady.saturating_add(left));
            }
        }
        for ending in endings {
            // Sending fails only if the node stops.
            drop(self.endings.send(ending));
        }
        let every = self.config().id_check_interval_ms;
        self.deadlines
            .set(Deadline::Expire, now.steady.saturating_add(every));
    }

    fn next_deadline(&self) -> Option<i64> {
        self.deadlines.next()
    }

    fn on_deadline(&mut self, now: Now) -> Option<Decision<()>> {
        Some(match self.deadlines.pop(now.steady)? {
            Deadline::Timeout(id) => self.timed_out(&id, now),
            Deadline::Expire => self.expire(now),
        })
    }

    fn after_commit(
        &mut self,
        AfterCommit(ending): AfterCommit,
        committed: bool,
        _now: Now,
    ) -> Decision<()> {
        if committed {
            drop(self.endings.send(ending));
        }
        Decided::reply(())
    }
}

//! Decides how each request changes a transactional id. These functions are pure: each returns the next state or
//! Kafka's error code.
//!
//! ```text
//! Empty -> Ongoing -> PrepareCommit -> CompleteCommit -> Ongoing ...
//!                  \> PrepareAbort  -> CompleteAbort  -> Ongoing ...     (InitProducerId changes Complete to Empty)
//! ```
//! Once a Prepare state is durable, the transaction will end that way: its markers are written, after a crash again.
//!
//! There are two kinds of clients. Up to transaction version 1, a producer keeps its epoch. From version 2 on, the end of each
//! transaction raises the epoch, so that a late batch cannot become part of the next transaction (KIP-890). Source: Apache Kafka,
//! `TransactionMetadata`, `TransactionCoordinator`.

use std::collections::{BTreeMap, BTreeSet};

use common::units::Producer;
use kafka_compat::protocol::error::ResponseError as Kafka;
use storage::control::MarkerKind;

/// Stands for a missing producer id.
pub(super) const NO_PRODUCER_ID: i64 = -1;
const NO_EPOCH: i16 = -1;
/// The first transaction version in which each transaction has its own epoch.
pub(super) const EPOCH_PER_TRANSACTION: i16 = 2;
/// The transaction version of aborts that the broker itself begins: see `kafka_compat::features`.
pub(super) const OWN_VERSION: i16 = 2;

/// The state of a transactional id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[expect(
    missing_docs,
    reason = "Kafka's own names, drawn at the top of this file"
)]
pub enum State {
    #[default]
    Empty,
    Ongoing,
    PrepareCommit,
    PrepareAbort,
    CompleteCommit,
    CompleteAbort,
}

/// All states.
pub const STATES: [State; 6] = [
    State::Empty,
    State::Ongoing,
    State::PrepareCommit,
    State::PrepareAbort,
    State::CompleteCommit,
    State::CompleteAbort,
];

impl State {
    /// Returns Kafka's name of the state.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// Returns whether an id in this state can change to `next`. A transaction that is decided ends in no other way.
    pub(super) fn may_become(self, next: Self) -> bool {
        match self {
            // An abort without a transaction fences the producer.
            Self::Empty | Self::CompleteCommit | Self::CompleteAbort => {
                matches!(next, Self::Empty | Self::Ongoing | Self::PrepareAbort)
            }
            Self::Ongoing => matches!(
                next,
                Self::Ongoing | Self::PrepareCommit | Self::PrepareAbort
            ),
            Self::PrepareCommit => next == Self::CompleteCommit,
            Self::PrepareAbort => next == Self::CompleteAbort,
        }
    }

    pub(super) fn prepare(kind: MarkerKind) -> Self {
        match kind {
            MarkerKind::Commit => Self::PrepareCommit,
            MarkerKind::Abort => Self::PrepareAbort,
        }
    }

    /// Returns how the last transaction has ended or is ending; `None` if there was none.
    pub(super) fn kind(self) -> Option<MarkerKind> {
        match self {
            Self::PrepareCommit | Self::CompleteCommit => Some(MarkerKind::Commit),
            Self::PrepareAbort | Self::CompleteAbort => Some(MarkerKind::Abort),
            Self::Empty | Self::Ongoing => None,
        }
    }
}

/// The partitions of a transaction, by topic name.
pub type Partitions = BTreeMap<String, BTreeSet<i32>>;

/// The state of a transactional id and its transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The current producer id.
    pub producer_id: i64,
    /// The producer id before the last change.
    pub previous_producer_id: i64,
    /// The producer id after the end of the transaction, if all epochs of the current one are used up.
    pub next_producer_id: i64,
    /// The current producer epoch.
    pub epoch: i16,
    /// The previous epoch. A producer that did not get a response may repeat its request with it. Not stored in the
    /// log.
    pub last_epoch: i16,
    /// A transaction that takes longer than this is aborted.
    pub timeout_ms: i32,
    /// The state of the id.
    pub state: State,
    /// The partitions that take part in the transaction.
    pub partitions: Partitions,
    /// When the transaction began; -1 if there is none.
    pub started_ms: i64,
    /// When this state was written.
    pub updated_ms: i64,
    /// The transaction version of the client.
    pub client_version: i16,
}

/// Returns whether a producer id has no more epochs for clients. The last epoch is reserved for fencing.
pub(super) fn is_exhausted(epoch: i16) -> bool {
    epoch >= i16::MAX - 1
}

/// The result of an InitProducerId request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Init {
    /// The producer has the transactional id. This is its next state.
    Ready(Transaction),
    /// The previous transaction is still open. It is aborted and its producer is fenced. The client must repeat its
    /// request.
    Fenced(Transaction),
    /// The next state needs a new producer id.
    NeedsId,
}

/// The parameters of an InitProducerId request.
#[derive(Clone, Copy, Debug)]
pub(super) struct InitRequest {
    pub(super) timeout_ms: i32,
    /// The previous id and epoch of the producer if it continues after an error (KIP-360).
    pub(super) expected: Option<Producer>,
    /// A producer id that is not in use.
    pub(super) fresh_id: Option<i64>,
    /// Lower ids are from before a recovery. Partitions may know later epochs of them than the coordinator.
    pub(super) first_id_since_recovery: i64,
}

/// Handles an InitProducerId request. `known` is the state of the transactional id, if it exists.
pub(super) fn init(
    known: Option<&Transaction>,
    request: InitRequest,
    now_ms: i64,
) -> Result<Init, Kafka> {
    let Some(known) = known else {
        let Some(producer_id) = request.fresh_id else {
            return Ok(Init::NeedsId);
        };
        return Ok(Init::Ready(Transaction {
            producer_id,
            previous_producer_id: producer_id,
            next_producer_id: NO_PRODUCER_ID,
            epoch: 0,
            last_epoch: NO_EPOCH,
            timeout_ms: request.timeout_ms,
            state: State::Empty,
            partitions: Partitions::new(),
            started_ms: -1,
            updated_ms: now_ms,
            client_version: 0,
        }));
    };
    // A producer may use its previous id if it did not get the response in which it got a new one.
    let is_valid = |expected: Producer| {
        expected.id == known.producer_id
            || (expected.id == known.previous_producer_id && is_exhausted(expected.epoch))
    };
    if !request.expected.is_none_or(is_valid) {
        return Err(Kafka::ProducerFenced);
    }
    match known.state {
        State::PrepareCommit | State::PrepareAbort => Err(Kafka::ConcurrentTransactions),
        State::Ongoing => Ok(Init::Fenced(known.fenced(now_ms))),
        State::Empty | State::CompleteCommit | State::CompleteAbort => {
            known.reinitialized(request, now_ms)
        }
    }
}

impl Transaction {
    /// Returns the current producer id and epoch.
    pub fn producer(&self) -> Producer {
        Producer {
            id: self.producer_id,
            epoch: self.epoch,
        }
    }

    /// Returns the milliseconds until the open transaction times out. This is at most its timeout, even if the clock
    /// was set back.
    pub(super) fn time_left(&self, now_ms: i64) -> Option<i64> {
        let is_open = self.state == State::Ongoing && self.timeout_ms < i32::MAX;
        let timeout = i64::from(self.timeout_ms).max(0);
        let passed = now_ms.saturating_sub(self.started_ms);
        is_open.then(|| timeout.saturating_sub(passed).clamp(0, timeout))
    }

    /// Returns how the transaction is ending; `None` if that is not decided.
    pub(super) fn ending(&self) -> Option<MarkerKind> {
        self.state.kind().filter(|_| self.state.is_prepared())
    }

    /// Returns the state for the next producer.
    fn reinitialized(&self, request: InitRequest, now_ms: i64) -> Result<Init, Kafka> {
        let expected = request.expected.map(|expected| expected.epoch);
        let next = Self {
            previous_producer_id: self.producer_id,
            timeout_ms: request.timeout_ms,
            state: State::Empty,
            partitions: Partitions::new(),
            started_ms: -1,
            updated_ms: now_ms,
            ..self.clone()
        };
        let is_outdated = expected.is_none() && self.producer_id < request.first_id_since_recovery;
        if is_outdated
            || is_exhausted(self.epoch) && expected.is_none_or(|epoch| epoch == self.epoch)
        {
            let Some(producer_id) = request.fresh_id else {
                return Ok(Init::NeedsId);
            };
            return Ok(Init::Ready(Self {
                producer_id,
                epoch: 0,
                last_epoch: expected.map_or(NO_EPOCH, |_| self.epoch),
                ..next
            }));
        }
        let raised = self.epoch.saturating_add(1);
        Ok(Init::Ready(match expected {
            // A new producer: the previous one must not continue.
            None => Self {
                epoch: raised,
                last_epoch: NO_EPOCH,
                ..next
            },
            Some(expected) if expected == self.epoch => Self {
                epoch: raised,
                last_epoch: self.epoch,
                ..next
            },
            // The producer did not get the last response.
            Some(expected) if expected == self.last_epoch => next,
            Some(_) => return Err(Kafka::ProducerFenced),
        }))
    }

    /// Returns the state in which the open transaction is aborted. A higher epoch fences its producer.
    pub(super) fn fenced(&self, now_ms: i64) -> Self {
        Self {
            previous_producer_id: self.producer_id,
            next_producer_id: NO_PRODUCER_ID,
            epoch: self.epoch.saturating_add(1),
            last_epoch: self.epoch,
            state: State::PrepareAbort,
            updated_ms: now_ms,
            client_version: OWN_VERSION,
            ..self.clone()
        }
    }

    /// Returns the state with more partitions; `None` if all of them take part already. `version` is the transaction
    /// version of the client.
    pub(super) fn added(
        &self,
        producer: Producer,
        partitions: &Partitions,
        version: i16,
        now_ms: i64,
    ) -> Result<Option<Self>, Kafka> {
        self.belongs_to(producer)?;
        if self.state.is_prepared() {
            return Err(Kafka::ConcurrentTransactions);
        }
        let is_open = self.state == State::Ongoing;
        if is_open && self.has_all(partitions) {
            return Ok(None);
        }
        let mut all = if is_open {
            self.partitions.clone()
        } else {
            Partitions::new()
        };
        for (topic, indexes) in partitions {
            let of_topic = all.entry(topic.clone()).or_default();
            of_topic.extend(indexes);
        }
        Ok(Some(Self {
            previous_producer_id: self.producer_id,
            state: State::Ongoing,
            partitions: all,
            started_ms: if is_open { self.started_ms } else { now_ms },
            updated_ms: now_ms,
            client_version: version,
            ..self.clone()
        }))
    }

    /// Checks whether a partition takes part in the transaction.
    pub(super) fn verify(
        &self,
        producer: Producer,
        topic: &str,
        partition: i32,
    ) -> Result<(), Kafka> {
        self.belongs_to(producer)?;
        if self.state.is_prepared() {
            return Err(Kafka::ConcurrentTransactions);
        }
        let of_topic = self.partitions.get(topic);
        let takes_part = of_topic.is_some_and(|of_topic| of_topic.contains(&partition));
        takes_part.then_some(()).ok_or(Kafka::TransactionAbortable)
    }

    pub(super) fn belongs_to(&self, producer: Producer) -> Result<(), Kafka> {
        if producer.id != self.producer_id {
            return Err(Kafka::InvalidProducerIdMapping);
        }
        if producer.epoch != self.epoch {
            return Err(Kafka::ProducerFenced);
        }
        Ok(())
    }

    fn has_all(&self, partitions: &Partitions) -> bool {
        partitions.iter().all(|(topic, indexes)| {
            let of_topic = self.partitions.get(topic);
            of_topic.is_some_and(|of_topic| indexes.is_subset(of_topic))
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn fresh() -> Transaction {
        let request = InitRequest {
            timeout_ms: 1_000,
            expected: None,
            fresh_id: Some(7),
            first_id_since_recovery: 0,
        };
        match init(None, request, 5).unwrap() {
            Init::Ready(t) => t,
            other => panic!("{other:?}"),
        }
    }

    pub(in crate::transaction) fn at(state: State, epoch: i16) -> Transaction {
        Transaction {
            epoch,
            state,
            ..fresh()
        }
    }

    #[test]
    fn a_new_producer_gets_a_new_id_after_a_recovery() {
        let request = InitRequest {
            timeout_ms: 1_000,
            expected: None,
            fresh_id: Some(99),
            first_id_since_recovery: 50,
        };
        let mut known = at(State::CompleteCommit, 4);
        for epoch in [0, 1] {
            let Ok(Init::Ready(next)) = init(Some(&known), request, 9) else {
                panic!("not ready")
            };
            assert_eq!(next.producer(), Producer { id: 99, epoch });
            known = next;
        }
    }

    #[test]
    fn a_repeated_request_is_accepted_and_a_fenced_producer_refused() {
        let request = |expected: Option<(i64, i16)>| InitRequest {
            timeout_ms: 1_000,
            expected: expected.map(|(id, epoch)| Producer { id, epoch }),
            fresh_id: Some(99),
            first_id_since_recovery: 0,
        };
        let ready = |t: &Transaction, expected| match init(Some(t), request(expected), 9) {
            Ok(Init::Ready(t)) => format!("{} {} {}", t.producer_id, t.epoch, t.last_epoch),
            Ok(Init::Fenced(t)) => format!("{:?} {}", t.state, t.epoch),
            other => format!("{other:?}"),
        };
        let idle = Transaction {
            last_epoch: 3,
            ..at(State::CompleteCommit, 4)
        };
        assert_eq!(ready(&idle, None), "7 5 -1");
        assert_eq!(ready(&idle, Some((7, 4))), "7 5 4");
        assert_eq!(ready(&idle, Some((7, 3))), "7 4 3");
        assert_eq!(ready(&idle, Some((7, 2))), "Err(ProducerFenced)");
        assert_eq!(ready(&idle, Some((6, 4))), "Err(ProducerFenced)");
        assert_eq!(ready(&at(State::Ongoing, 4), None), "PrepareAbort 5");
        let prepared = at(State::PrepareAbort, 4);
        assert_eq!(ready(&prepared, None), "Err(ConcurrentTransactions)");
        let used_up = at(State::Empty, i16::MAX - 1);
        assert_eq!(ready(&used_up, None), "99 0 -1");
        let again = Some((7, i16::MAX - 1));
        assert_eq!(ready(&used_up, again), format!("99 0 {}", i16::MAX - 1));
    }
}

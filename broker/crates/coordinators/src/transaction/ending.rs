//! Decides how a transaction ends: how EndTxn is handled in both transaction versions, and the state after all markers
//! are written. These functions are pure, as those of [`super::state`].

use common::units::Producer;
use kafka_compat::protocol::error::ResponseError as Kafka;
use storage::control::MarkerKind;

use super::state::{
    EPOCH_PER_TRANSACTION, NO_PRODUCER_ID, Partitions, State, Transaction, is_exhausted,
};

/// The result of an EndTxn request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The transaction ends. This is its next state.
    Prepared(Transaction),
    /// The transaction has already ended in the same way: the client repeats its request.
    Ended,
    /// The next state needs a new producer id.
    NeedsId,
}

/// The parameters of an EndTxn request.
#[derive(Clone, Copy, Debug)]
pub(super) struct EndRequest {
    pub(super) producer: Producer,
    pub(super) kind: MarkerKind,
    pub(super) version: i16,
    pub(super) fresh_id: Option<i64>,
}

impl Transaction {
    /// Decides on a request.
    pub(super) fn end(&self, request: EndRequest, now_ms: i64) -> Result<End, Kafka> {
        if request.version >= EPOCH_PER_TRANSACTION {
            self.end_and_raise(request, now_ms)
        } else {
            self.end_as_before(request, now_ms)
        }
    }

    /// Decides on the request of a client that keeps its epoch.
    fn end_as_before(&self, request: EndRequest, now_ms: i64) -> Result<End, Kafka> {
        self.belongs_to(request.producer)?;
        let same = self.state.kind() == Some(request.kind);
        match self.state {
            State::Ongoing => Ok(End::Prepared(Self {
                previous_producer_id: self.producer_id,
                next_producer_id: NO_PRODUCER_ID,
                state: State::prepare(request.kind),
                updated_ms: now_ms,
                client_version: 0,
                ..self.clone()
            })),
            State::CompleteCommit | State::CompleteAbort if same => Ok(End::Ended),
            State::PrepareCommit | State::PrepareAbort if same => {
                Err(Kafka::ConcurrentTransactions)
            }
            _ => Err(Kafka::InvalidTxnState),
        }
    }

    /// Decides on the request of a client whose epoch grows with each transaction. A repeated request has the old epoch.
    fn end_and_raise(&self, request: EndRequest, now_ms: i64) -> Result<End, Kafka> {
        let EndRequest { producer, kind, .. } = request;
        let after_overflow = self.previous_producer_id == producer.id
            && producer.epoch == i16::MAX - 1
            && self.epoch == 0;
        let after_raise = self.epoch == producer.epoch.saturating_add(1);
        if producer.id != self.producer_id && !after_overflow {
            return Err(Kafka::InvalidProducerIdMapping);
        }
        let is_current = producer.epoch == self.epoch;
        let is_valid = match self.state {
            State::Ongoing | State::Empty => is_current,
            // The producer has the response to its last request, and ends its next transaction while the markers are being written.
            State::PrepareCommit | State::PrepareAbort if is_current => {
                return Err(Kafka::ConcurrentTransactions);
            }
            State::PrepareCommit | State::PrepareAbort => after_raise,
            State::CompleteCommit | State::CompleteAbort => {
                is_current || after_raise || after_overflow
            }
        };
        if !is_valid {
            return Err(Kafka::ProducerFenced);
        }
        let is_retry = after_raise || after_overflow;
        let same = self.state.kind() == Some(kind);
        match self.state {
            State::Ongoing => Ok(self.raised(request, now_ms)),
            State::PrepareCommit | State::PrepareAbort if same => {
                Err(Kafka::ConcurrentTransactions)
            }
            State::CompleteCommit | State::CompleteAbort if is_retry && same => Ok(End::Ended),
            // An abort without a transaction raises the epoch, too. So a batch that is still on its way is fenced.
            State::Empty | State::CompleteCommit | State::CompleteAbort
                if kind == MarkerKind::Abort && !is_retry =>
            {
                let nothing = Self {
                    partitions: Partitions::new(),
                    started_ms: now_ms,
                    ..self.clone()
                };
                Ok(nothing.raised(request, now_ms))
            }
            _ => Err(Kafka::InvalidTxnState),
        }
    }

    fn raised(&self, request: EndRequest, now_ms: i64) -> End {
        let next_producer_id = match (is_exhausted(self.epoch), request.fresh_id) {
            (false, _) => NO_PRODUCER_ID,
            (true, Some(id)) => id,
            (true, None) => return End::NeedsId,
        };
        End::Prepared(Self {
            previous_producer_id: self.producer_id,
            next_producer_id,
            epoch: self.epoch.saturating_add(1),
            last_epoch: self.epoch,
            state: State::prepare(request.kind),
            updated_ms: now_ms,
            client_version: request.version,
            ..self.clone()
        })
    }

    /// Returns the state after all markers are written; `None` if no end was prepared.
    pub(super) fn completed(&self, now_ms: i64) -> Option<Self> {
        let state = match self.ending()? {
            MarkerKind::Commit => State::CompleteCommit,
            MarkerKind::Abort => State::CompleteAbort,
        };
        let Producer { id, epoch } = self.producer_when_completed();
        Some(Self {
            producer_id: id,
            previous_producer_id: self.producer_id,
            next_producer_id: NO_PRODUCER_ID,
            epoch,
            state,
            partitions: Partitions::new(),
            updated_ms: now_ms,
            ..self.clone()
        })
    }

    /// Returns the producer id and epoch that are valid after the transaction has ended.
    pub(super) fn producer_when_completed(&self) -> Producer {
        let raises = self.client_version >= EPOCH_PER_TRANSACTION;
        if raises && self.next_producer_id != NO_PRODUCER_ID {
            Producer {
                id: self.next_producer_id,
                epoch: 0,
            }
        } else {
            self.producer()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::state::tests::at, *};

    fn ask(epoch: i16, kind: MarkerKind, version: i16) -> EndRequest {
        EndRequest {
            producer: Producer { id: 7, epoch },
            kind,
            version,
            fresh_id: Some(8),
        }
    }

    fn described(end: Result<End, Kafka>) -> String {
        match end {
            Ok(End::Prepared(t)) => format!("{:?} {}", t.state, t.epoch),
            Ok(other) => format!("{other:?}"),
            Err(code) => format!("{code:?}"),
        }
    }

    /// Checks the table in Kafka's `TransactionCoordinator`.
    #[test]
    fn ends_are_validated_as_kafka_does() {
        use MarkerKind::{Abort, Commit};
        use State::*;
        let table = [
            (Empty, Abort, 4, "ProducerFenced"),
            (Empty, Abort, 5, "PrepareAbort 6"),
            (Empty, Commit, 4, "ProducerFenced"),
            (Empty, Commit, 5, "InvalidTxnState"),
            (Ongoing, Abort, 5, "PrepareAbort 6"),
            (Ongoing, Commit, 5, "PrepareCommit 6"),
            (Ongoing, Commit, 4, "ProducerFenced"),
            (PrepareCommit, Commit, 4, "ConcurrentTransactions"),
            (PrepareCommit, Abort, 4, "InvalidTxnState"),
            (PrepareCommit, Commit, 5, "ConcurrentTransactions"),
            (PrepareCommit, Abort, 5, "ConcurrentTransactions"),
            (PrepareAbort, Abort, 5, "ConcurrentTransactions"),
            (PrepareCommit, Commit, 6, "ProducerFenced"),
            (PrepareAbort, Abort, 4, "ConcurrentTransactions"),
            (CompleteAbort, Abort, 4, "Ended"),
            (CompleteAbort, Abort, 5, "PrepareAbort 6"),
            (CompleteAbort, Commit, 4, "InvalidTxnState"),
            (CompleteAbort, Commit, 5, "InvalidTxnState"),
            (CompleteCommit, Abort, 4, "InvalidTxnState"),
            (CompleteCommit, Abort, 5, "PrepareAbort 6"),
            (CompleteCommit, Commit, 4, "Ended"),
            (CompleteCommit, Commit, 5, "InvalidTxnState"),
            (CompleteCommit, Commit, 6, "ProducerFenced"),
        ];
        for (state, kind, epoch, expected) in table {
            let end = at(state, 5).end(ask(epoch, kind, 2), 9);
            assert_eq!(described(end), expected, "{state:?} {kind:?} {epoch}");
        }
        let table = [
            (Empty, Abort, 5, "InvalidTxnState"),
            (Ongoing, Commit, 5, "PrepareCommit 5"),
            (Ongoing, Commit, 4, "ProducerFenced"),
            (Ongoing, Commit, 6, "ProducerFenced"),
            (PrepareCommit, Commit, 5, "ConcurrentTransactions"),
            (PrepareAbort, Commit, 5, "InvalidTxnState"),
            (CompleteCommit, Commit, 5, "Ended"),
            (CompleteCommit, Abort, 5, "InvalidTxnState"),
            (CompleteAbort, Abort, 5, "Ended"),
        ];
        for (state, kind, epoch, expected) in table {
            let end = at(state, 5).end(ask(epoch, kind, 0), 9);
            assert_eq!(
                described(end),
                expected,
                "{state:?} {kind:?} {epoch} before"
            );
        }
        let other = EndRequest {
            producer: Producer { id: 6, epoch: 5 },
            ..ask(5, Commit, 2)
        };
        assert_eq!(
            described(at(Ongoing, 5).end(other, 9)),
            "InvalidProducerIdMapping"
        );
    }

    #[test]
    fn epochs_that_are_used_up_take_a_new_id() {
        let last = i16::MAX - 1;
        let open = at(State::Ongoing, last);
        let Ok(End::Prepared(prepared)) = open.end(ask(last, MarkerKind::Commit, 2), 9) else {
            panic!("not prepared");
        };
        assert_eq!((prepared.producer_id, prepared.epoch), (7, i16::MAX));
        let next = prepared.completed(10).unwrap();
        assert_eq!((next.producer_id, next.epoch), (8, 0));
        // The client did not get the response, and repeats the request with its previous id and epoch.
        assert_eq!(
            next.end(ask(last, MarkerKind::Commit, 2), 11),
            Ok(End::Ended)
        );
        let without = EndRequest {
            fresh_id: None,
            ..ask(last, MarkerKind::Commit, 2)
        };
        assert_eq!(open.end(without, 9), Ok(End::NeedsId));
    }
}

//! DescribeTransactions (key 65): version 0 (KIP-664). Returns the producers of transactional ids, and the partitions of their
//! transactions.

use coordinators::transaction::Transaction;
use data_plane::{Broker, api::lookup, auth::Caller};
use kafka_compat::protocol::{
    error::ResponseError as Kafka,
    messages::{
        DescribeTransactionsRequest, DescribeTransactionsResponse, ProducerId, TransactionalId,
        describe_transactions_response::{TopicData, TransactionState},
    },
    protocol::StrBytes,
};
use security::acl::{Operation, Resource};

use super::repeated::unique;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: &DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let states = unique(request.transactional_ids.iter()).map(|id| {
        let described = caller
            .check(Operation::Describe, Resource::transactional_id(id))
            .and_then(|()| describe(broker, id));
        let answer = TransactionState::default().with_transactional_id(id.clone());
        match described {
            Ok(transaction) => to_response(answer, caller, &transaction),
            Err(code) => answer.with_error_code(code.code()),
        }
    });
    DescribeTransactionsResponse::default().with_transaction_states(states.collect())
}

fn describe(broker: &Broker, id: &TransactionalId) -> Result<Transaction, Kafka> {
    if id.is_empty() {
        return Err(Kafka::InvalidRequest);
    }
    let known = broker.transactions.describe(id)?;
    known.ok_or(Kafka::TransactionalIdNotFound)
}

fn to_response(
    answer: TransactionState,
    caller: &Caller,
    transaction: &Transaction,
) -> TransactionState {
    let topics = transaction
        .partitions
        .iter()
        .filter(|(topic, _)| caller.sees_topic(topic))
        .map(|(topic, indexes)| {
            TopicData::default()
                .with_partitions(indexes.iter().copied().collect())
                .with_topic(lookup::name(topic))
        });
    answer
        .with_transaction_state(StrBytes::from_static_str(transaction.state.name()))
        .with_transaction_timeout_ms(transaction.timeout_ms)
        .with_transaction_start_time_ms(transaction.started_ms)
        .with_producer_id(ProducerId(transaction.producer_id))
        .with_producer_epoch(transaction.epoch)
        .with_topics(topics.collect())
}

impl super::ErrorCodes for DescribeTransactionsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.transaction_states.iter().map(|r| r.error_code)
    }
}

//! ListTransactions (key 66): versions 0 to 2 (KIP-664). Filters: state and producer id; from v1 on how long a transaction is open
//! (KIP-994); from v2 on a pattern of the transactional id (KIP-1152).

use std::collections::HashSet;

use coordinators::{
    re2,
    transaction::{Listed, STATES},
};
use data_plane::{Broker, auth::Caller};
use indexmap::IndexSet;
use kafka_compat::protocol::{
    error::ResponseError as Kafka,
    messages::{
        ListTransactionsRequest, ListTransactionsResponse, ProducerId, TransactionalId,
        list_transactions_response::TransactionState,
    },
    protocol::StrBytes,
};
use metadata::TRANSACTION_STATE;
use security::acl::{Operation, Resource};

use super::internal_topics::check_list;

/// States that Kafka lists and that no id has here.
const PASSING: [&str; 2] = ["PrepareEpochFence", "Dead"];

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: &ListTransactionsRequest,
) -> ListTransactionsResponse {
    match list(broker, caller, request) {
        Ok(answer) => answer,
        Err(code) => ListTransactionsResponse::default().with_error_code(code.code()),
    }
}

fn list(
    broker: &Broker,
    caller: &Caller,
    request: &ListTransactionsRequest,
) -> Result<ListTransactionsResponse, Kafka> {
    let pattern = request.transactional_id_pattern.as_deref();
    let pattern = pattern.filter(|pattern| !pattern.is_empty());
    let pattern = pattern.map(re2::whole).transpose();
    let pattern = pattern.map_err(|_| Kafka::InvalidRegularExpression)?;
    let is_known = |name: &StrBytes| {
        STATES.iter().any(|state| state.name() == name.as_str()) || PASSING.contains(&name.as_str())
    };
    let filters: IndexSet<&StrBytes> = request.state_filters.iter().collect();
    let (known, unknown): (Vec<_>, Vec<_>) = filters.into_iter().partition(|name| is_known(name));
    let known: HashSet<&str> = known.into_iter().map(StrBytes::as_str).collect();
    let ids: HashSet<i64> = request.producer_id_filters.iter().map(|id| id.0).collect();
    let now = broker.now().0 - broker.clock.moved_ms();
    let is_wanted = |listed: &Listed| {
        let open_ms = now.saturating_sub(listed.started_ms);
        (request.state_filters.is_empty() || known.contains(listed.state.name()))
            && (ids.is_empty() || ids.contains(&listed.producer_id))
            && (request.duration_filter < 0 || open_ms > request.duration_filter)
            && pattern.as_ref().is_none_or(|p| p.is_match(&listed.id))
            && caller.may(Operation::Describe, Resource::transactional_id(&listed.id))
    };
    let listed = check_list(broker, TRANSACTION_STATE, broker.transactions.list())?;
    let listed = listed.into_iter().filter(is_wanted);
    let states = listed.map(|listed| {
        TransactionState::default()
            .with_transactional_id(TransactionalId(StrBytes::from_string(listed.id)))
            .with_producer_id(ProducerId(listed.producer_id))
            .with_transaction_state(StrBytes::from_static_str(listed.state.name()))
    });
    Ok(ListTransactionsResponse::default()
        .with_unknown_state_filters(unknown.into_iter().cloned().collect())
        .with_transaction_states(states.collect()))
}

impl super::ErrorCodes for ListTransactionsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}

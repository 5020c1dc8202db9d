//! Reads transactional ids from their coordinators.

use std::collections::BTreeSet;

use admin_client::wire::{
    self, Cluster, Code, CoordinatorKind, CoordinatorResponse, Listing, TopicPartition,
};
use kafka_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ListTransactionsRequest,
    ListTransactionsResponse,
};

/// An entry of a coordinator's list of transactional ids.
#[derive(Clone, Debug)]
pub(super) struct Listed {
    pub(super) id: String,
    pub(super) coordinator: i32,
    pub(super) producer_id: i64,
    pub(super) state: String,
}

/// Returns the transactional ids of all brokers. Fails if a broker does not know a requested state.
pub(super) async fn list(
    cluster: &mut Cluster,
    request: &ListTransactionsRequest,
) -> anyhow::Result<Listing<Listed>> {
    let mut listed = Vec::new();
    let code = |answer: &ListTransactionsResponse| Code(answer.error_code);
    let answers = cluster
        .ask_all_coordinators(CoordinatorKind::Transaction, request, code)
        .await?;
    for CoordinatorResponse { broker, body } in answers.entries {
        anyhow::ensure!(
            body.unknown_state_filters.is_empty(),
            "the broker does not know these states: {:?}",
            body.unknown_state_filters
        );
        listed.extend(body.transaction_states.iter().map(|reported| Listed {
            id: reported.transactional_id.to_string(),
            coordinator: broker,
            producer_id: reported.producer_id.0,
            state: reported.transaction_state.to_string(),
        }));
    }
    listed.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(Listing {
        entries: listed,
        incomplete: answers.incomplete,
    })
}

/// A transactional id, as its coordinator describes it.
#[derive(Clone, Debug)]
pub(super) struct Described {
    pub(super) coordinator: i32,
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i16,
    pub(super) state: String,
    pub(super) timeout_ms: i32,
    /// `None` if no transaction is open.
    pub(super) started_ms: Option<i64>,
    pub(super) places: BTreeSet<TopicPartition>,
}

/// Describes a transactional id, or returns the coordinator's error code.
pub(super) async fn describe(
    cluster: &mut Cluster,
    id: &str,
) -> anyhow::Result<Result<Described, Code>> {
    let key = (CoordinatorKind::Transaction, id);
    let request = DescribeTransactionsRequest::default()
        .with_transactional_ids(vec![wire::transactional(id)]);
    let code = |answer: &DescribeTransactionsResponse| {
        Code(
            answer
                .transaction_states
                .first()
                .map_or(0, |reported| reported.error_code),
        )
    };
    let coordinator = cluster.coordinator(key.0, id).await?;
    let answer = cluster
        .ask_coordinator(key, (&request, i16::MAX), code)
        .await?;
    let Some(reported) = answer.transaction_states.first() else {
        anyhow::bail!("the coordinator of {id} returned no description");
    };
    if !code(&answer).is_ok() {
        return Ok(Err(code(&answer)));
    }
    let places = reported.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| TopicPartition {
            topic: topic.topic.to_string(),
            partition: *partition,
        })
    });
    Ok(Ok(Described {
        coordinator,
        producer_id: reported.producer_id.0,
        producer_epoch: reported.producer_epoch,
        state: reported.transaction_state.to_string(),
        timeout_ms: reported.transaction_timeout_ms,
        started_ms: Some(reported.transaction_start_time_ms).filter(|ms| *ms >= 0),
        places: places.collect(),
    }))
}

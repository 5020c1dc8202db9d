//! `chronosctl txn terminate`: aborts an open transaction in all its partitions, as the next producer with its transactional id would. Source: Apache
//! Kafka, `Admin.forceTerminateTransaction`.

use std::{process::ExitCode, time::Duration};

use admin_client::wire::{self, Cluster, Code, CoordinatorKind};
use anyhow::{Context, ensure};
use common::Retry;
use kafka_protocol::{
    ResponseError,
    messages::{InitProducerIdRequest, InitProducerIdResponse},
};
use output::Format;
use serde::Serialize;
use tokio::time::Instant;

use super::states;

/// How long the command waits for the markers of the abort.
const MARKERS_TIMEOUT: Duration = Duration::from_secs(30);
const ASK_EVERY: Duration = Duration::from_millis(50);

#[derive(Serialize)]
struct Row {
    transactional_id: String,
    producer_id: i64,
    fenced: bool,
}

pub(super) async fn run(
    cluster: &mut Cluster,
    format: Format,
    id: &str,
) -> anyhow::Result<ExitCode> {
    let described = states::describe(cluster, id).await?;
    let described = described.map_err(|code| anyhow::anyhow!("cannot describe {id}: {code}"))?;
    ensure!(
        described.state == "Ongoing",
        "{id} has no open transaction: its state is {}",
        described.state
    );
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(wire::transactional(id)))
        .with_transaction_timeout_ms(described.timeout_ms);
    let deadline = Instant::now() + MARKERS_TIMEOUT;
    let mut retry = Retry::every(ASK_EVERY);
    let code = loop {
        let key = (CoordinatorKind::Transaction, id);
        let code = |answer: &InitProducerIdResponse| Code(answer.error_code);
        let answer = cluster.ask_coordinator(key, (&request, i16::MAX), code);
        let code = code(&answer.await?);
        if code.error() != Some(ResponseError::ConcurrentTransactions) {
            break code;
        }
        ensure!(
            Instant::now() < deadline,
            "the transaction is ending, but not all its partitions have the marker yet; see chronosctl cluster health"
        );
        retry.pause().await;
    };
    code.ok()
        .with_context(|| format!("cannot terminate the transaction of {id}"))?;
    let row = Row {
        transactional_id: id.to_owned(),
        producer_id: described.producer_id,
        fenced: true,
    };
    output::rows(format, &[row])?;
    output::note(
        format,
        "the transaction is aborted, unless its producer has just committed it",
    );
    Ok(ExitCode::SUCCESS)
}

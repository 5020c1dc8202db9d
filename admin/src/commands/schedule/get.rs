//! `chronosctl schedule get`.

use std::process::ExitCode;

use admin_client::{grpc, time::millis};
use anyhow::Context;
use output::Format;
use proto::admin::v1 as pb;
use serde::Serialize;

use super::{
    Client,
    shown::{Due, base64, decoded, headers_base64, text},
};

#[derive(Serialize)]
pub(super) struct Full {
    name: String,
    due: String,
    due_ms: Option<i64>,
    due_in: String,
    created: String,
    key: Option<String>,
    value: Option<String>,
    headers: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers_base64: Option<Vec<(String, Option<String>)>>,
}

impl Full {
    pub(super) fn new(format: Format, message: pb::ScheduledMessage) -> Self {
        let message = decoded(message);
        let due = Due::of(&message);
        let headers = message.headers.iter().map(|header| {
            let value = header.value.as_deref().map_or_else(|| "-".to_owned(), text);
            format!("{}={value}", header.key)
        });
        Self {
            due: due.at,
            due_ms: due.ms,
            due_in: due.relative,
            created: output::local_time(millis(message.create_time.as_ref())),
            key: message.key.as_deref().map(text),
            value: message.value.as_deref().map(text),
            headers: headers.collect(),
            key_base64: base64(format, message.key.as_deref()),
            value_base64: base64(format, message.value.as_deref()),
            headers_base64: headers_base64(format, &message.headers),
            name: message.name,
        }
    }
}

pub(super) async fn run(
    mut client: Client,
    format: Format,
    name: String,
) -> anyhow::Result<ExitCode> {
    let request = pb::GetScheduledMessageRequest { name };
    let answer = client
        .get_scheduled_message(request)
        .await
        .map_err(grpc::to_error)?;
    let answer = answer.into_inner();
    warn_if_undecided(&answer);
    let message = answer.message.context("the node returned no record")?;
    output::fields(format, &Full::new(format, message))?;
    Ok(ExitCode::SUCCESS)
}

/// Warns if a held record waits for the end of a transaction. The command has succeeded, so a failure of this call is ignored.
pub(super) async fn warn_of_transaction(client: &mut Client, name: &str) {
    let request = pb::GetScheduledMessageRequest { name: name.into() };
    if let Ok(answer) = client.get_scheduled_message(request).await {
        warn_if_undecided(answer.get_ref());
    }
}

fn warn_if_undecided(answer: &pb::GetScheduledMessageResponse) {
    if answer.undecided {
        output::warn("the transaction of this record has not ended yet; an abort drops the record");
    }
    if let Some(producer_id) = answer.cancelling_producer_id {
        output::warn(&format!(
            "an open transaction of producer {producer_id} cancels or replaces this record, so it is delivered only after an abort; see chronosctl txn list and txn terminate"
        ));
    }
}

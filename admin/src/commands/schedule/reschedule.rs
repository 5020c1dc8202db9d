//! `chronosctl schedule reschedule|fire`: changes the due time of a held record.

use std::{os::unix::ffi::OsStringExt, process::ExitCode};

use admin_client::{
    grpc::{self, Channel},
    time::{millis, timestamp},
};
use anyhow::bail;
use bytes::Bytes;
use output::Format;
use proto::admin::v1 as pb;
use serde::Serialize;

use super::{
    Client,
    args::{RecordOrKey, Reschedule},
    get::warn_of_transaction,
    shown::relative,
};

#[derive(Serialize)]
struct Moved {
    name: String,
    due: String,
    due_in: String,
}

/// The fields by which a request chooses its record: the name, or else the key.
#[derive(Default)]
struct Chosen {
    name: String,
    topic: String,
    schedule_key: Bytes,
    partitions: Vec<i32>,
}

impl Chosen {
    async fn of(record: RecordOrKey, channel: &Channel) -> anyhow::Result<Self> {
        Ok(match record.choice() {
            Ok(record) => Self {
                name: record.name(channel).await?,
                ..Self::default()
            },
            Err(key) if key.schedule_key.is_empty() => bail!("the schedule key is empty"),
            Err(key) => Self {
                name: String::new(),
                topic: key.topic,
                schedule_key: key.schedule_key.into_vec().into(),
                partitions: key.partition,
            },
        })
    }
}

pub(super) async fn run(
    mut client: Client,
    channel: &Channel,
    format: Format,
    args: Reschedule,
) -> anyhow::Result<ExitCode> {
    let expected = args.expected;
    let (record, to) = args.record_and_time()?;
    let chosen = Chosen::of(record, channel).await?;
    let request = pb::RescheduleScheduledMessageRequest {
        name: chosen.name,
        deliver_time: Some(timestamp(to.ms())),
        expected_deliver_time: expected.map(|at| timestamp(at.ms())),
        request_id: String::new(),
        topic: chosen.topic,
        schedule_key: chosen.schedule_key,
        partitions: chosen.partitions,
    };
    let answer = client.reschedule_scheduled_message(request).await;
    let answer = answer.map_err(grpc::to_error)?.into_inner();
    moved(client, format, answer.name, answer.deliver_time).await
}

pub(super) async fn fire(
    mut client: Client,
    channel: &Channel,
    format: Format,
    record: RecordOrKey,
) -> anyhow::Result<ExitCode> {
    let chosen = Chosen::of(record, channel).await?;
    let request = pb::DeliverScheduledMessageNowRequest {
        name: chosen.name,
        request_id: String::new(),
        topic: chosen.topic,
        schedule_key: chosen.schedule_key,
        partitions: chosen.partitions,
    };
    let answer = client.deliver_scheduled_message_now(request).await;
    let answer = answer.map_err(grpc::to_error)?.into_inner();
    moved(client, format, answer.name, answer.deliver_time).await
}

/// Prints the result.
async fn moved(
    mut client: Client,
    format: Format,
    name: String,
    to: Option<prost_types::Timestamp>,
) -> anyhow::Result<ExitCode> {
    let due = millis(to.as_ref());
    let row = Moved {
        name,
        due: output::local_time(due),
        due_in: relative(due),
    };
    output::rows(format, std::slice::from_ref(&row))?;
    warn_of_transaction(&mut client, &row.name).await;
    Ok(ExitCode::SUCCESS)
}

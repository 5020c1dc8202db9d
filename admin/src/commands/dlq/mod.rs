//! `chronosctl dlq list|show|redrive|purge`: the dead letters of share groups.

mod args;
mod list;
mod pass;
mod purge;
mod redrive;

use std::process::ExitCode;

use admin_client::{endpoint::Endpoint, grpc, kafka::TIMEOUT, record_headers, target::Target};
use anyhow::Context;
pub(super) use args::position;
pub use args::{DlqCommand, Position, RedriveArgs};
use output::{Format, dead_letter::DeadLetter};
use proto::admin::v1::{self as pb, group_service_client::GroupServiceClient};
use rdkafka::message::BorrowedMessage;

use super::topic_reader::{Isolation, TopicReader};

/// Returns `None` if the record is not a dead letter.
fn dead_letter(record: &BorrowedMessage<'_>) -> Option<DeadLetter> {
    DeadLetter::parse(record_headers::of(record)?)
}

async fn open_letters(bootstrap: &Endpoint, topic: &str) -> anyhow::Result<TopicReader> {
    // An open transaction of a producer must not hide later dead letters.
    TopicReader::open(bootstrap, topic, Isolation::Uncommitted).await
}

/// Returns the record at a position.
fn letter_at(reader: &TopicReader, position: Position) -> anyhow::Result<BorrowedMessage<'_>> {
    let topic = &reader.topic;
    let found = reader.get(position.partition, position.offset)?;
    found.with_context(|| {
        format!("{topic} has no record at {position}; see chronosctl dlq list {topic}")
    })
}

/// Says which dead letters of a topic are redriven.
type States = pb::GetDeadLetterTopicResponse;

async fn states(target: &Target, topic: &str) -> anyhow::Result<States> {
    let channel = grpc::connect(&target.admin().await?, Some(TIMEOUT)).await?;
    let mut client = GroupServiceClient::new(channel).max_decoding_message_size(usize::MAX);
    let request = pb::GetDeadLetterTopicRequest {
        topic: topic.to_owned(),
    };
    let answer = client.get_dead_letter_topic(request).await;
    Ok(answer.map_err(grpc::to_error)?.into_inner())
}

/// Returns the states, or else warns: other brokers have no admin API. Fails if the nodes do not know the states now.
async fn known_states(target: &Target, topic: &str) -> anyhow::Result<Option<States>> {
    const UNKNOWN: &str = "cannot tell which dead letters are redriven";
    match states(target, topic).await {
        Ok(states) => Ok(Some(states)),
        Err(error) if grpc::is_unavailable(&error) => Err(error.context(UNKNOWN)),
        Err(error) => {
            output::warn(&format!("{UNKNOWN}: {error:#}"));
            Ok(None)
        }
    }
}

pub(super) async fn run(
    target: &Target,
    format: Format,
    command: DlqCommand,
) -> anyhow::Result<ExitCode> {
    let bootstrap = target.bootstrap().await?;
    match command {
        DlqCommand::List {
            topic,
            group,
            open,
            limit,
        } => {
            let reader = open_letters(&bootstrap, &topic).await?;
            let states = if open {
                Some(states(target, &topic).await?)
            } else {
                known_states(target, &topic).await?
            };
            list::run(
                &reader,
                states.as_ref(),
                format,
                (group.as_deref(), open),
                limit,
            )?;
        }
        DlqCommand::Show { topic, position } => {
            let reader = open_letters(&bootstrap, &topic).await?;
            list::show(
                &reader,
                known_states(target, &topic).await?.as_ref(),
                format,
                position,
            )?;
        }
        DlqCommand::Redrive(args) => {
            let reader = open_letters(&bootstrap, &args.topic).await?;
            let states = states(target, &args.topic).await?;
            redrive::run((&reader, &states), &target.admin().await?, format, &args).await?;
        }
        DlqCommand::Purge {
            topic,
            redriven,
            yes,
        } => {
            let states = if redriven {
                Some(states(target, &topic).await?)
            } else {
                None
            };
            purge::run(&bootstrap, format, &topic, states.as_ref(), yes).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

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

use super::{
    topic_reader::{Isolation, TopicReader},
    unknown,
};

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

/// Ends a command that has printed dead letters. Fails if it has printed them without their states.
fn report(states: anyhow::Result<States>) -> anyhow::Result<ExitCode> {
    let why = |error| format!("cannot tell which dead letters are redriven: {error:#}");
    unknown::report(states.err().map(why))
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
            let states = match states(target, &topic).await {
                Err(error) if open => return Err(error),
                states => states,
            };
            let filter = (group.as_deref(), open);
            list::run(&reader, states.as_ref().ok(), format, filter, limit)?;
            return report(states);
        }
        DlqCommand::Show { topic, position } => {
            let reader = open_letters(&bootstrap, &topic).await?;
            let states = states(target, &topic).await;
            list::show(&reader, states.as_ref().ok(), format, position)?;
            return report(states);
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

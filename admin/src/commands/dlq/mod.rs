//! `chronosctl dlq list|show|redrive|purge`: the dead letters of share groups.

mod args;
mod list;
mod pass;
mod purge;
mod reader;
mod redrive;

use std::process::ExitCode;

pub use args::{DlqCommand, Position, RedriveArgs};
use output::{Format, dead_letter::DeadLetter};
use rdkafka::message::BorrowedMessage;
use reader::TopicReader;

use crate::{record_headers, target::Target};

/// Returns `None` if the record is not a dead letter.
fn dead_letter(record: &BorrowedMessage<'_>) -> Option<DeadLetter> {
    DeadLetter::parse(record_headers::of(record)?)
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
            limit,
        } => {
            let reader = TopicReader::open(&bootstrap, &topic).await?;
            list::run(&reader, format, group.as_deref(), limit)?;
        }
        DlqCommand::Show { topic, position } => {
            let reader = TopicReader::open(&bootstrap, &topic).await?;
            list::show(&reader, format, position)?;
        }
        DlqCommand::Redrive(args) => {
            let reader = TopicReader::open(&bootstrap, &args.topic).await?;
            redrive::run(&reader, &target.admin().await?, format, &args).await?;
        }
        DlqCommand::Purge { topic, yes } => purge::run(&bootstrap, format, &topic, yes).await?,
    }
    Ok(ExitCode::SUCCESS)
}

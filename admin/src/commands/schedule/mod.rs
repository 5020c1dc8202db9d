//! `chronosctl schedule`: held records and recurring schedules.

mod apply;
mod args;
mod by_key;
mod cancel;
mod client;
mod copies;
mod copy;
mod digest;
mod export;
mod file;
mod filter;
mod get;
mod history;
mod import;
mod list;
mod other_node;
mod place;
mod progress;
mod repeat;
mod request_id;
mod request_limits;
mod reschedule;
mod retry;
mod search;
mod shown;
mod spool;
mod stats;
mod watch;

use std::{process::ExitCode, time::Duration};

use admin_client::{grpc, target::Target};
use output::Format;

use self::{args::KeyChoice, by_key::Change, cancel::Records, client::Client, place::RecordChoice};
pub use self::{args::ScheduleCommand, filter::Filter};
pub(super) use self::{
    copies::{Copies, Overdue},
    other_node::{OtherNode, WITHOUT_IDS},
    repeat::Repeat,
};

/// The longest time for a call.
const TIMEOUT: Duration = Duration::from_mins(2);
/// The time of a call that goes through all held records has no limit in practice. Pings notice if its node is lost.
pub(super) const BULK_TIMEOUT: Duration = Duration::from_hours(7 * 24);

pub(super) async fn run(
    target: &Target,
    format: Format,
    command: ScheduleCommand,
) -> anyhow::Result<ExitCode> {
    let timeout = match &command {
        ScheduleCommand::Watch { .. } => None,
        ScheduleCommand::Stats { .. }
        | ScheduleCommand::History { .. }
        | ScheduleCommand::Copy(_) => Some(BULK_TIMEOUT),
        ScheduleCommand::Cancel {
            ids,
            ids_from: None,
            schedule_key: None,
            ..
        } if ids.is_empty() => Some(BULK_TIMEOUT),
        _ => Some(TIMEOUT),
    };
    let channel = grpc::connect(&target.admin().await?, timeout).await?;
    let client = Client::new(channel.clone()).max_decoding_message_size(16 << 20);
    match command {
        ScheduleCommand::List {
            filter,
            limit,
            held_twice,
            content,
        } if (filter.has_only_schedules() || held_twice) && content.matcher()?.is_none() => {
            by_key::list(client, format, filter.into_message(), (limit, held_twice)).await
        }
        ScheduleCommand::List {
            filter,
            limit,
            content,
            ..
        } => list::run(client, &channel, format, (filter, content), limit).await,
        ScheduleCommand::Get { place } => match place.choice() {
            Ok(record) => get::run(client, format, record.name(&channel).await?).await,
            Err(key) => by_key::get(client, format, key).await,
        },
        ScheduleCommand::Upsert(args) => by_key::upsert(client, format, args).await,
        ScheduleCommand::Pause(key) => by_key::change(client, format, key, Change::Pause).await,
        ScheduleCommand::Resume(key) => by_key::change(client, format, key, Change::Resume).await,
        ScheduleCommand::Trigger(key) => by_key::change(client, format, key, Change::Trigger).await,
        ScheduleCommand::Next(args) => by_key::next(client, format, args).await,
        ScheduleCommand::Cancel {
            filter,
            schedule_key: Some(schedule_key),
            dry_run,
            ..
        } => {
            let key = KeyChoice {
                topic: filter.topic,
                partition: filter.partition,
                schedule_key,
            };
            by_key::change(client, format, key, Change::Cancel { dry_run }).await
        }
        ScheduleCommand::Cancel {
            filter,
            ids,
            ids_from,
            dry_run,
            all,
            ..
        } => {
            let records = match ids_from {
                Some(file) => Records::ids_of(&file)?,
                None if ids.is_empty() => Records::Fitting { all },
                None => Records::Named(ids),
            };
            cancel::run(client, &channel, format, (filter, records), dry_run).await
        }
        ScheduleCommand::Copy(args) => Box::pin(copy::run(target, channel, format, args)).await,
        ScheduleCommand::Export(filter) => export::run(&channel, filter).await,
        ScheduleCommand::Import(args) => Box::pin(import::run(&channel, format, args)).await,
        ScheduleCommand::Apply(args) => Box::pin(apply::run(client, &channel, format, args)).await,
        ScheduleCommand::History { place, limit } => {
            history::run(client, &channel, format, (place.choice(), limit)).await
        }
        ScheduleCommand::Reschedule(args) => reschedule::run(client, &channel, format, args).await,
        ScheduleCommand::Fire { place } => reschedule::fire(client, &channel, format, place).await,
        ScheduleCommand::Stats {
            topic,
            width,
            buckets,
        } => stats::run(client, format, topic, width, buckets).await,
        ScheduleCommand::Watch {
            topic,
            interval,
            limit,
        } => watch::run(client, format, topic, interval, limit).await,
    }
}

//! `chronosctl schedule list|get|cancel|reschedule|fire|stats|watch`.

mod args;
mod cancel;
mod client;
mod get;
mod list;
mod place;
mod reschedule;
mod shown;
mod stats;
mod watch;

use std::{process::ExitCode, time::Duration};

use output::Format;

pub use self::{
    args::{Filter, ScheduleCommand},
    place::RecordChoice,
};
use self::{cancel::Records, client::Client};
use crate::{endpoint::Endpoint, grpc};

/// The longest time for a call: statistics of a hundred million held records take long.
const TIMEOUT: Duration = Duration::from_mins(2);

pub(super) async fn run(
    admin: &Endpoint,
    format: Format,
    command: ScheduleCommand,
) -> anyhow::Result<ExitCode> {
    let watches = matches!(command, ScheduleCommand::Watch { .. });
    let channel = grpc::connect(admin, (!watches).then_some(TIMEOUT)).await?;
    let client = Client::new(channel.clone()).max_decoding_message_size(16 << 20);
    match command {
        ScheduleCommand::List { filter, limit } => list::run(client, format, filter, limit).await,
        ScheduleCommand::Get { place } => {
            get::run(client, format, place.name(&channel).await?).await
        }
        ScheduleCommand::Cancel {
            filter,
            ids,
            ids_from,
            dry_run,
            all,
        } => {
            let records = match ids_from {
                Some(file) => Records::ids_of(&file)?,
                None if ids.is_empty() => Records::Fitting { all },
                None => Records::Named(ids),
            };
            cancel::run(client, &channel, format, (filter, records), dry_run).await
        }
        ScheduleCommand::Reschedule {
            place,
            to,
            expected,
        } => {
            let name = place.name(&channel).await?;
            reschedule::run(client, format, name, to, expected).await
        }
        ScheduleCommand::Fire { place } => {
            reschedule::fire(client, format, place.name(&channel).await?).await
        }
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

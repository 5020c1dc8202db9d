//! `bench groups ready`: measures the time until a starting broker returns committed offsets.

use std::{process::ExitCode, time::Duration};

use admin_client::{
    endpoint::Endpoint,
    wire::{self, Code, Connection},
};
use kafka_protocol::messages::OffsetFetchRequest;
use output::Format;
use serde::Serialize;
use tokio::time::sleep;

use super::{ReadyArgs, commit, join::AGAIN_AFTER, setup::CLIENT_ID};
use crate::{clock::Clock, numbers::round, report};

/// The last version of OffsetFetch with one group per request.
const VERSION_MAX: i16 = 7;

#[derive(Serialize)]
struct Outcome<'a> {
    bench: &'static str,
    #[serde(flatten)]
    args: &'a ReadyArgs,
    /// The time since the start of the command.
    ready_ms: f64,
    offsets: usize,
}

pub(super) async fn run(
    bootstrap: &Endpoint,
    format: Format,
    args: &ReadyArgs,
) -> anyhow::Result<ExitCode> {
    let clock = Clock::start();
    let patience = Duration::from_secs(args.patience_seconds);
    let sample = args.sample.min(args.groups);
    // Spreads the sample evenly over all groups.
    let mut left = (0..sample).map(|i| i * args.groups / sample).peekable();
    let (mut connection, mut offsets) = (None, 0);
    while let Some(number) = left.peek().copied() {
        match fetch(bootstrap, &mut connection, number).await {
            Ok(found) => {
                offsets += found;
                left.next();
            }
            Err(why) => {
                anyhow::ensure!(
                    clock.elapsed() < patience,
                    "not ready after {patience:?}: {why:#}"
                );
                sleep(AGAIN_AFTER).await;
            }
        }
    }
    let outcome = Outcome {
        bench: "groups ready",
        args,
        ready_ms: round(clock.seconds() * 1e3),
        offsets,
    };
    report::print(format, &outcome)?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the number of committed offsets of a group. Opens a new connection if the old one failed.
async fn fetch(
    bootstrap: &Endpoint,
    connection: &mut Option<Connection>,
    number: u64,
) -> anyhow::Result<usize> {
    let mut open = match connection.take() {
        Some(open) => open,
        None => Connection::open(bootstrap, CLIENT_ID).await?,
    };
    let request = OffsetFetchRequest::default()
        .with_group_id(wire::group(&commit::name(number)))
        .with_topics(None);
    let answer = open.ask_up_to(&request, VERSION_MAX).await?;
    *connection = Some(open);
    Code(answer.error_code).ok()?;
    let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
    let found = partitions.filter(|p| p.committed_offset >= 0).count();
    anyhow::ensure!(
        found > 0,
        "{} has no committed offsets",
        commit::name(number)
    );
    Ok(found)
}

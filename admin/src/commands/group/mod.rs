//! `chronosctl group`: groups of any Kafka broker, over Kafka's own protocol. Only the progress of share
//! groups and the number of records that are left come from the admin API.

mod admin_api;
mod args;
mod control;
mod delete;
mod describe;
mod described;
mod lag;
mod list;
pub(super) mod places;
mod seek;
mod setup;
mod start_offsets;
mod waits;

use std::process::ExitCode;

use admin_client::{target, wire::Cluster};
pub use args::{GroupCommand, SeekArgs, Target};
pub use control::RecordsArgs;
use output::Format;
pub use setup::SetupArgs;

pub(super) async fn run(
    target: &target::Target,
    format: Format,
    command: GroupCommand,
) -> anyhow::Result<ExitCode> {
    let mut cluster = Cluster::connect(&target.bootstrap().await?).await?;
    match command {
        GroupCommand::List { state } => {
            Box::pin(list::run(target, &mut cluster, format, &state)).await
        }
        GroupCommand::Describe {
            groups,
            offsets,
            members,
            state,
        } => {
            let views = describe::Views {
                offsets: offsets || !(members || state),
                members,
                state,
            };
            Box::pin(describe::run(target, &mut cluster, format, &groups, views)).await
        }
        GroupCommand::Seek(args) => Box::pin(seek::run(target, &mut cluster, format, &args)).await,
        GroupCommand::Setup(args) => Box::pin(setup::run(&mut cluster, format, &args)).await,
        GroupCommand::Pause { group } => control::pause(&mut cluster, format, &group, true).await,
        GroupCommand::Resume { group } => control::pause(&mut cluster, format, &group, false).await,
        GroupCommand::Records(args) => {
            Box::pin(control::records(target, &mut cluster, format, &args)).await
        }
        GroupCommand::Retry {
            group,
            topic,
            position,
        } => {
            Box::pin(control::retry(
                target,
                &cluster,
                format,
                group,
                (topic, position),
            ))
            .await
        }
        GroupCommand::Delete { groups } => delete::run(&mut cluster, format, &groups).await,
    }
}

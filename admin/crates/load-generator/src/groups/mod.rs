//! `bench groups`: measures a group coordinator. It uses its own small Kafka client, because a client library would be the bottleneck.

mod args;
mod classic;
mod commit;
mod consumer;
mod join;
mod ready;
pub(super) mod setup;
mod usage;

use std::process::ExitCode;

use admin_client::endpoint::Endpoint;
pub use args::{
    CommitArgs, GroupsCommand, JoinArgs, Protocol as JoinProtocol, ReadyArgs,
    Subject as GroupsSubject, TxnArgs,
};
use output::Format;
pub(super) use usage::{Cost, Watch};

pub(super) async fn run(
    bootstrap: &Endpoint,
    format: Format,
    command: GroupsCommand,
) -> anyhow::Result<ExitCode> {
    match command {
        GroupsCommand::Join(args) => join::run(bootstrap, format, &args).await,
        GroupsCommand::Commit(args) => commit::run(bootstrap, format, &args).await,
        GroupsCommand::Ready(args) => ready::run(bootstrap, format, &args).await,
    }
}

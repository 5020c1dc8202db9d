//! The commands of `chronosctl`, one file or folder per command.

mod acl;
mod backup;
mod bridge;
mod clock;
mod cluster;
mod config;
mod consume;
mod context;
mod debug;
mod dedup;
mod demo;
mod dlq;
mod docs;
mod forward;
mod group;
mod hangup;
mod kubernetes;
mod list_file;
mod outcome;
mod produce;
mod pull;
mod quota;
mod record_content;
mod replay;
mod rpc;
mod schedule;
mod settings;
#[cfg(test)]
mod tests;
mod top;
mod topic;
mod topic_reader;
mod txn;
mod unknown;
mod user;
mod version;
mod wal;
mod work;

use std::process::ExitCode;

pub use acl::{AclArgs, AclCommand, Selection as AclSelection};
use admin_client::kafka;
pub use backup::BackupCommand;
pub use clock::ClockCommand;
pub use cluster::ClusterCommand;
pub use config::ConfigCommand;
pub use consume::ConsumeArgs;
pub use context::ContextCommand;
pub use debug::DebugCommand;
pub use dedup::DedupCommand;
pub use dlq::{DlqCommand, Position as DlqPosition, RedriveArgs};
pub use forward::{ForwardCommand, RunArgs as ForwardRunArgs, StartArgs as ForwardStartArgs};
pub use group::{GroupCommand, RecordsArgs, SeekArgs, SetupArgs, Target as SeekTarget};
pub use kubernetes::KubernetesCommand;
pub use load_generator::{
    BenchCommand, BenchCommitArgs, Common as BenchCommon, ConsumeArgs as BenchConsumeArgs, E2eArgs,
    GroupsCommand, GroupsSubject, HeldArgs, JoinArgs, JoinProtocol, Payload,
    ProduceArgs as BenchProduceArgs, ReadyArgs, ReplayArgs as BenchReplayArgs, TxnArgs,
};
use output::confirm;
pub use produce::ProduceArgs;
pub use pull::{PullCommand, StartArgs as PullStartArgs};
pub use quota::{QuotaClients, QuotaCommand};
pub use record_content::ContentFilter;
pub use replay::{
    Range as ReplayRange, ReplayCommand, StartArgs as ReplayStartArgs,
    StreamArgs as ReplayStreamArgs,
};
pub use rpc::RpcArgs;
pub use schedule::{Filter as ScheduleFilter, ScheduleCommand};
pub use top::TopArgs;
pub use topic::{TopicChange, TopicCommand, TopicRestoreArgs};
pub use txn::{AbortArgs, TxnCommand};
pub use user::UserCommand;
pub use work::WorkArgs;

use crate::cli::{Cli, Command};

/// Returns whether a command may print without an end, and has no result besides its output. It ends when its reader leaves.
const fn is_only_printing(command: &Command) -> bool {
    matches!(
        command,
        Command::Consume(_)
            | Command::Top(_)
            | Command::Rpc(_)
            | Command::Work(_)
            | Command::Dlq(DlqCommand::List { .. })
            | Command::Forward(ForwardCommand::Run(_))
            | Command::Replay(ReplayCommand::Stream(_))
            | Command::Schedule(ScheduleCommand::List { .. } | ScheduleCommand::Watch { .. })
    )
}

/// Runs a command and returns its exit code. After an error, the exit code is 1.
pub async fn run(cli: Cli) -> anyhow::Result<ExitCode> {
    let (format, target) = (cli.output, &cli.target);
    if !is_only_printing(&cli.command) {
        output::outlast_reader();
    }
    match cli.command {
        Command::Context(command) => context::run(format, command, &target.given()),
        Command::Top(args) => {
            if !format.is_for_people() {
                output::warn(
                    "top prints only text; scripts can read /metrics, or chronosctl group describe",
                );
            }
            top::run(&target.admin().await?, args).await
        }
        Command::Completions { shell } => {
            output::shell::completions::<Cli>(shell);
            Ok(ExitCode::SUCCESS)
        }
        Command::Man { folder } => {
            output::shell::man_pages::<Cli>(&folder).map(|()| ExitCode::SUCCESS)
        }
        Command::Topic(command) => topic::run(target, format, command).await,
        Command::Cluster(command) => cluster::run(target, format, command).await,
        Command::User(command) => user::run(&target.bootstrap().await?, format, command).await,
        Command::Acl(command) => acl::run(&target.bootstrap().await?, format, command).await,
        Command::Quota(command) => quota::run(&target.bootstrap().await?, format, command).await,
        Command::Backup(command) => backup::run(&target.admin().await?, format, command).await,
        Command::Clock(command) => clock::run(&target.admin().await?, format, command).await,
        Command::Config(command) => config::run(&target.admin().await?, format, command).await,
        Command::Debug(command) => debug::run(&target.admin().await?, format, command).await,
        Command::Rpc(args) => rpc::run(&target.admin().await?, format, args).await,
        Command::Version => version::run(target.admin().await, format).await,
        Command::Docs { folder } => docs::write(&folder),
        Command::Produce(args) => produce::run(&kafka::checked(target).await?, format, args).await,
        Command::Consume(args) => consume::run(
            &kafka::checked_for_topic(target, &args.topic).await?,
            format,
            &args,
        ),
        Command::Bench(command) => load_generator::run(target, format, command).await,
        Command::Group(command) => group::run(target, format, command).await,
        Command::Dlq(command) => dlq::run(target, format, command).await,
        Command::Txn(command) => txn::run(&target.bootstrap().await?, format, command).await,
        Command::Dedup(command) => dedup::run(&target.admin().await?, format, command).await,
        Command::Replay(command) => replay::run(&target.admin().await?, format, command).await,
        Command::Schedule(command) => schedule::run(target, format, command).await,
        Command::Forward(command) => forward::run(target, format, command).await,
        Command::Pull(command) => pull::run(target, format, command).await,
        Command::Kubernetes(command) => kubernetes::run(target, command).await,
        Command::Work(args) => work::run(target, args).await,
        Command::Wal { args } => wal::run(format, &args),
        Command::Demo { topic } => demo::run(&kafka::checked(target).await?, format, &topic).await,
    }
}

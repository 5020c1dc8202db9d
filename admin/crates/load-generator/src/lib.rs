//! `chronosctl bench`: measures the speed and the resource use of any Kafka broker, with librdkafka.
//!
//! Each result is one object: first the options, then the measurements, with units in their names. A GB is 1e9 bytes of values.

mod args;
mod broker;
mod client;
mod clock;
mod consume;
mod e2e;
mod groups;
mod held;
mod load;
mod monitor;
mod numbers;
mod proc;
mod produce;
mod replay;
mod report;
mod stamp;
mod txn;
mod waking;

use std::process::ExitCode;

use admin_client::{kafka, target::Target};
pub use args::{
    BenchCommand, Common, ConsumeArgs, E2eArgs, HeldArgs, Payload, ProduceArgs, ReplayArgs,
};
pub use groups::{
    CommitArgs as BenchCommitArgs, GroupsCommand, GroupsSubject, JoinArgs, JoinProtocol, ReadyArgs,
    TxnArgs,
};
use output::Format;

/// Runs a benchmark, and prints its result.
pub async fn run(
    target: &Target,
    format: Format,
    command: BenchCommand,
) -> anyhow::Result<ExitCode> {
    let bootstrap = &match command {
        // `bench groups ready` measures a start, so that it waits for a broker that does not listen yet.
        BenchCommand::Groups(GroupsCommand::Ready(_)) => target.bootstrap().await?,
        _ => kafka::checked(target).await?,
    };
    match command {
        BenchCommand::Produce(args) => produce::run(bootstrap, format, args).await,
        BenchCommand::Consume(args) => consume::run(bootstrap, format, args).await,
        // The other benchmarks also work with brokers that have no admin API.
        BenchCommand::Replay(args) => {
            replay::run(bootstrap, &target.admin().await?, format, args).await
        }
        BenchCommand::E2e(args) => e2e::run(bootstrap, format, args).await,
        BenchCommand::Held(args) => held::run(bootstrap, format, args).await,
        BenchCommand::Groups(command) => groups::run(bootstrap, format, command).await,
        BenchCommand::Txn(args) => txn::run(bootstrap, format, &args).await,
    }
}

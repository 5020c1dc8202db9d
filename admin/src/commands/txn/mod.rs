//! `chronosctl txn list|describe|terminate|abort|find-hanging`: transactions of any Kafka broker, over Kafka's own protocol.

mod abort;
mod args;
mod describe;
mod find_hanging;
mod list;
mod producers;
mod states;
mod terminate;

use std::process::ExitCode;

use admin_client::{endpoint::Endpoint, wire::Cluster};
pub use args::{AbortArgs, TxnCommand};
use output::Format;

pub(super) async fn run(
    bootstrap: &Endpoint,
    format: Format,
    command: TxnCommand,
) -> anyhow::Result<ExitCode> {
    let mut cluster = Cluster::connect(bootstrap).await?;
    match command {
        TxnCommand::List { state, older_than } => {
            list::run(&mut cluster, format, &state, older_than).await
        }
        TxnCommand::Describe { ids } => describe::run(&mut cluster, format, &ids).await,
        TxnCommand::Terminate { id } => terminate::run(&mut cluster, format, &id).await,
        TxnCommand::Abort(args) => abort::run(&mut cluster, format, &args).await,
        TxnCommand::FindHanging {
            topic,
            partition,
            max_transaction_timeout,
        } => {
            let places = (topic.as_slice(), partition);
            find_hanging::run(&mut cluster, format, places, max_transaction_timeout).await
        }
    }
}

//! The command line `chronosctl`.
//!
//! *Architecture Invariant*: nothing here reads a data folder. `chronosctl wal` runs the `chronosdb` binary, which owns the file formats.

pub mod cli;
pub mod commands;
mod stop_requests;

use std::process::ExitCode;

use tokio::runtime;

use crate::cli::Cli;

/// Runs the command in the arguments of the process. In `main.rs`, the futures of all commands would be compiled a second time.
pub fn run() -> ExitCode {
    let words: Vec<_> = std::env::args_os().collect();
    let cli = Cli::read(&words).unwrap_or_else(|error| error.exit());
    let runtime = runtime::Builder::new_current_thread().enable_all().build();
    let done = runtime.map_err(Into::into).and_then(|runtime| {
        let done = runtime.block_on(commands::run(cli));
        // A host name lookup that timed out may still run in a thread: do not wait for it.
        runtime.shutdown_background();
        done
    });
    done.unwrap_or_else(|error| {
        output::warn(&format!("chronosctl: {error:#}"));
        ExitCode::FAILURE
    })
}

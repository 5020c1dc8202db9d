//! `chronosctl wal` and `chronosctl cluster recover`: run commands of `chronosdb`, which knows the format of a data folder.

use std::{
    env,
    path::PathBuf,
    process::{Command, ExitCode},
};

use anyhow::Context;
use output::Format;

pub(super) fn run(format: Format, args: &[String]) -> anyhow::Result<ExitCode> {
    if format.is_for_people() {
        of_node(&["wal"], args)
    } else {
        of_node(&["wal", "--output=json"], args)
    }
}

/// Runs a command of `chronosdb`, and returns its exit code.
pub(super) fn of_node(command: &[&str], args: &[String]) -> anyhow::Result<ExitCode> {
    let chronosdb = binary()?;
    let status = Command::new(&chronosdb)
        .args(command)
        .args(args)
        .status()
        .with_context(|| format!("cannot run {}", chronosdb.display()))?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(ExitCode::from(code.unwrap_or(1)))
}

/// Returns `CHRONOSDB_BIN`, or `chronosdb` in the folder of this binary, or `chronosdb` from the path.
pub(super) fn binary() -> anyhow::Result<PathBuf> {
    if let Some(path) = env::var_os("CHRONOSDB_BIN") {
        return Ok(path.into());
    }
    let beside = env::current_exe()?.with_file_name("chronosdb");
    Ok(if beside.exists() {
        beside
    } else {
        "chronosdb".into()
    })
}

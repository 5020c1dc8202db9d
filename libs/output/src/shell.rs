//! Generates shell completions and man pages of a program from its command line.

use std::{fs, path::Path};

use anyhow::Context;
use clap::CommandFactory;
use clap_complete::Shell;

/// Prints a completion script for the program `Cli`.
pub fn completions<Cli: CommandFactory>(shell: Shell) {
    let mut command = Cli::command();
    let name = command.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, name, &mut script);
    crate::text(&String::from_utf8_lossy(&script));
}

/// Writes a man page for each command of the program `Cli`.
pub fn man_pages<Cli: CommandFactory>(folder: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), folder))
        .with_context(|| format!("cannot write man pages to {}", folder.display()))
}

//! `chronosctl context list|set|use|delete`: stores the addresses of nodes under names.

use std::{path::PathBuf, process::ExitCode};

use admin_client::{
    address::{self, ADMIN_PORT, KAFKA_PORT},
    command_config::CommandConfig,
    contexts::{self, Contexts, Node},
};
use anyhow::bail;
use clap::Subcommand;
use output::Format;
use serde::Serialize;

/// A command about contexts.
#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// List contexts
    List,
    /// Store the addresses given by --bootstrap and --admin, and the path given by --command-config, as a context
    Set {
        /// Name of the context
        name: String,
    },
    /// Choose the context that commands use by default
    Use {
        /// Name of the context
        name: String,
    },
    /// Delete a context
    Delete {
        /// Name of the context
        name: String,
    },
}

#[derive(Serialize)]
struct Row {
    name: String,
    current: bool,
    bootstrap: Option<String>,
    admin: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    command_config: Option<String>,
}

/// Completes the addresses and the path, so that a wrong one is refused before it is stored.
fn checked(node: &Node) -> anyhow::Result<Node> {
    let bootstrap = node.bootstrap.as_deref();
    let bootstrap = bootstrap.map(|list| address::complete_list(list, KAFKA_PORT));
    let admin = node.admin.as_deref();
    let admin = admin.map(|admin| address::complete_list(admin, ADMIN_PORT));
    let path = node.command_config.as_deref();
    path.map(CommandConfig::read).transpose()?;
    Ok(Node {
        bootstrap: bootstrap.transpose()?,
        admin: admin.transpose()?,
        command_config: path.map(std::path::absolute).transpose()?,
    })
}

/// Runs a command. `given` has the addresses of the options and environment variables.
pub(super) fn run(
    format: Format,
    command: ContextCommand,
    given: &Node,
) -> anyhow::Result<ExitCode> {
    let path = match contexts::path() {
        Ok(path) => path,
        // Without a configuration folder the list is empty.
        Err(_) if matches!(command, ContextCommand::List) => PathBuf::new(),
        Err(error) => return Err(error),
    };
    let mut all = Contexts::read(&path)?;
    match command {
        ContextCommand::List => {}
        ContextCommand::Set { name } => {
            if !given.has_address() {
                bail!("give the addresses of the node: --bootstrap HOST:PORT, --admin HOST:PORT");
            }
            all.contexts.insert(name, checked(given)?);
            all.write(&path)?;
        }
        ContextCommand::Use { name } => {
            all.find(Some(&name))?;
            all.current = Some(name);
            all.write(&path)?;
        }
        ContextCommand::Delete { name } => {
            if all.contexts.remove(&name).is_none() {
                bail!("there is no context '{name}'");
            }
            all.current = all.current.filter(|current| *current != name);
            all.write(&path)?;
        }
    }
    // All rows of a table need the same columns.
    let has_column = format.is_for_people()
        && all
            .contexts
            .values()
            .any(|node| node.command_config.is_some());
    let rows = all.contexts.into_iter().map(|(name, node)| Row {
        current: all.current.as_deref() == Some(name.as_str()),
        name,
        bootstrap: node.bootstrap,
        admin: node.admin,
        command_config: node
            .command_config
            .map(|path| path.display().to_string())
            .or(has_column.then(String::new)),
    });
    output::rows(format, &rows.collect::<Vec<_>>())?;
    Ok(ExitCode::SUCCESS)
}

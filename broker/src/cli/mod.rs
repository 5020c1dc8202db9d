//! The command line of `chronosdb`.

pub mod backup;
pub mod recover;
pub mod reference;
pub mod wal;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use output::Format;

use self::{
    backup::{BackupCommand, RestoreArgs},
    recover::RecoverArgs,
    wal::WalCommand,
};

/// A Kafka-compatible broker that can deliver records later.
#[derive(Debug, Parser)]
#[command(name = "chronosdb", version, about)]
pub struct Cli {
    /// The command. Without one, the node starts.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// Settings from the command line.
    #[command(flatten)]
    pub settings: Settings,
}

/// Flags that set settings, or name the file with settings.
#[derive(Debug, Args)]
pub struct Settings {
    /// A file with settings: TOML, or Kafka's format if its name ends with .properties [default: /etc/chronos/chronos.toml, if it exists]
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The data folder (log.dirs)
    #[arg(long, global = true, value_name = "FOLDER")]
    pub data_dir: Option<String>,
    /// Address for Kafka clients (listeners)
    #[arg(long, global = true, value_name = "ADDRESS:PORT")]
    pub listen: Option<String>,
    /// Address for metrics and health checks (http.listen)
    #[arg(long, global = true, value_name = "ADDRESS:PORT")]
    pub http_listen: Option<String>,
    /// Address of the gRPC admin API (grpc.listen)
    #[arg(long, global = true, value_name = "ADDRESS:PORT")]
    pub grpc_listen: Option<String>,
    /// Any setting; can be repeated
    #[arg(long, global = true, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Run for tests: a temporary folder, free ports, no syncs, and a clock that can be advanced. The node prints its addresses as JSON, and stops when its parent process ends
    #[arg(long, global = true)]
    pub for_tests: bool,
}

/// A command of `chronosdb`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start the node
    Start,
    /// Print or check the settings without starting the node
    Config {
        /// The command.
        #[command(subcommand)]
        command: ConfigCommand,
    },
    /// Add a user without a login, for example after the password of the last super user was lost
    User {
        /// The command.
        #[command(subcommand)]
        command: UserCommand,
    },
    /// Continue a cluster from the disk of this stopped node, after most nodes have lost theirs
    Recover(RecoverArgs),
    /// Show the backups in a bucket or a folder
    Backup {
        /// The command.
        #[command(subcommand)]
        command: BackupCommand,
    },
    /// Build the data folder of a single node from a backup
    Restore(RestoreArgs),
    /// Print a shell completion script
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write man pages, one for each command
    Man {
        /// The folder
        folder: PathBuf,
    },
    /// Write the reference pages of settings and metrics
    #[command(hide = true)]
    Docs {
        /// The folder
        folder: PathBuf,
    },
    /// Print or check the log files of partitions
    Wal {
        /// The command.
        #[command(subcommand)]
        command: WalCommand,
        /// Output format
        #[arg(short, long, global = true, value_enum, default_value_t = Format::Table)]
        output: Format,
    },
}

/// A command about settings.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Print each setting with its value and the source of the value
    Print,
    /// Check the settings; print nothing if they are valid
    Validate,
}

/// A command about users.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user, or replace its password, at the next start of the node; the password is read from the standard input
    Add {
        /// The name of the user
        name: String,
        /// Let the user do everything, whatever the ACLs say
        #[arg(long = "super")]
        is_super: bool,
    },
}

impl Settings {
    /// Returns the settings of all flags as KEY=VALUE.
    pub fn overrides(&self) -> Vec<String> {
        let named = [
            ("log.dirs", &self.data_dir),
            ("listeners", &self.listen),
            ("http.listen", &self.http_listen),
            ("grpc.listen", &self.grpc_listen),
        ];
        let named = named
            .iter()
            .filter_map(|(key, value)| value.as_ref().map(|value| format!("{key}={value}")));
        named.chain(self.set.iter().cloned()).collect()
    }
}

//! Starts `chronosdb`: reads the settings, and runs a command.

mod preloaded_clock;

use std::process::ExitCode;

use broker::{
    auth::{bootstrap::Bootstrap, user_file},
    cli::{Cli, Command, ConfigCommand, Settings, UserCommand, backup, recover, reference, wal},
    process::{allocator, run},
};
use clap::Parser;
use data_plane::{auth::OpenListeners, for_tests};
use settings::{BackupUrl, Config, ConfigError, LiveConfig, Sources};

#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

/// The exit code for invalid settings.
const EXIT_CONFIG: u8 = 2;
/// The settings file that is used if no other is given.
const DEFAULT_FILE: &str = "/etc/chronos/chronos.toml";

fn main() -> ExitCode {
    preloaded_clock::allow();
    partition::disable_huge_pages();
    let cli = Cli::parse();
    let result = match cli.command {
        Some(Command::Start) | None => {
            return with_config(&cli.settings, |config| run(config).map(|()| exit_at_once()));
        }
        Some(Command::Config { command }) => {
            return with_config(&cli.settings, |config| {
                let config = config.get();
                match command {
                    ConfigCommand::Print => print_config(&config),
                    ConfigCommand::Validate => {
                        OpenListeners::open(&config)?;
                        Bootstrap::read(&config.access)?;
                        config.cluster.iter().try_for_each(cluster::validate)?;
                        if matches!(config.backup.url, Some(BackupUrl::S3 { .. })) {
                            config.backup.read_keys()?;
                        }
                        for warning in config.effective().warnings() {
                            say_error(&format!("warning: {warning}"));
                        }
                    }
                }
                Ok(())
            });
        }
        Some(Command::User {
            command: UserCommand::Add { name, is_super },
        }) => {
            return with_config(&cli.settings, |config| {
                user_file::add(&config.get(), &name, is_super)
            });
        }
        Some(Command::Recover(args)) => {
            output::outlast_reader();
            return with_config(&cli.settings, |config| recover::run(&config.get(), args));
        }
        Some(Command::Backup { command }) => {
            return with_config(&cli.settings, |config| backup::list(&config.get(), command));
        }
        Some(Command::Restore(args)) => {
            output::outlast_reader();
            return with_config(&cli.settings, |config| {
                backup::restore(&config.get(), &args)
            });
        }
        Some(Command::Wal { command, output }) => wal::run(&command, output),
        Some(Command::Completions { shell }) => {
            output::shell::completions::<Cli>(shell);
            Ok(ExitCode::SUCCESS)
        }
        Some(Command::Man { folder }) => {
            output::shell::man_pages::<Cli>(&folder).map(|()| ExitCode::SUCCESS)
        }
        Some(Command::Docs { folder }) => reference::write(&folder).map(|()| ExitCode::SUCCESS),
    };
    result.unwrap_or_else(|error| fail(&error))
}

/// Ends the process without the static destructors of RocksDB. Nothing waits for the threads of the admin API, and one of them may be about to
/// close a store. It would find a destroyed mutex, and abort.
#[expect(unsafe_code, reason = "std has no exit without destructors")]
fn exit_at_once() -> ! {
    // SAFETY: the function has no preconditions. Standard error is not buffered, and standard output only gets whole lines.
    unsafe { libc::_exit(0) }
}

/// Reads the settings and runs a command with them.
fn with_config(
    settings: &Settings,
    command: impl FnOnce(&LiveConfig) -> anyhow::Result<()>,
) -> ExitCode {
    let config = read_config(settings).map_err(anyhow::Error::from);
    let result = config.and_then(|config| command(&config));
    result.map_or_else(|error| fail(&error), |()| ExitCode::SUCCESS)
}

fn fail(error: &anyhow::Error) -> ExitCode {
    say_error(&format!("{error:#}"));
    if error.is::<ConfigError>() {
        ExitCode::from(EXIT_CONFIG)
    } else {
        ExitCode::FAILURE
    }
}

fn read_config(settings: &Settings) -> Result<LiveConfig, ConfigError> {
    let default = std::path::Path::new(DEFAULT_FILE);
    let file = settings
        .config
        .clone()
        .or_else(|| (!settings.for_tests && default.exists()).then(|| default.to_path_buf()));
    let sources = Sources {
        file,
        set: settings.overrides(),
        test_folder: settings.for_tests.then(for_tests::folder::temporary_path),
    };
    Ok(LiveConfig::of(Config::new(sources.read()?)?, sources))
}

fn print_config(config: &Config) {
    for (key, value, layer) in config.effective().iter() {
        output::text(&format!("{key} = {value:?}  # {layer}"));
    }
}

fn say_error(error: &str) {
    output::warn(&format!("chronosdb: {error}"));
}

//! Defines the commands and options of `chronosctl`. Exit codes: 0 done, 1 failed, 2 wrong usage.

use std::ffi::OsString;

use admin_client::{
    contexts::Node,
    target::{Named, Target},
};
use clap::{
    ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand,
    builder::StyledStr,
    error::{ContextKind, ContextValue, ErrorKind},
    parser::ValueSource,
};
use output::Format;
use security::client_settings::without_secret;

use crate::commands::{
    AclCommand, BackupCommand, BenchCommand, ClockCommand, ClusterCommand, ConfigCommand,
    ConsumeArgs, ContextCommand, DebugCommand, DedupCommand, DlqCommand, ForwardCommand,
    GroupCommand, KubernetesCommand, ProduceArgs, PullCommand, QuotaCommand, ReplayCommand,
    RpcArgs, ScheduleCommand, TopArgs, TopicCommand, TxnCommand, UserCommand, WorkArgs,
};

/// The heading of the options that all commands have. The help of a command shows them behind its own options.
const GLOBAL: &str = "Global options";
const PASSWORD_TIP: &str = "give the password on standard input, or type it when asked";

/// Manages `ChronosDB`; many commands also work with other Kafka brokers.
#[derive(Debug, Parser)]
#[command(
    name = "chronosctl",
    version,
    about = "Manages ChronosDB; many commands also work with other Kafka brokers"
)]
pub struct Cli {
    /// Address of a node for Kafka clients, or of another Kafka broker [default: port 9092 on the host of --admin, the address of the context, or 127.0.0.1:9092]
    #[arg(
        short,
        long,
        alias = "bootstrap-server",
        global = true,
        help_heading = GLOBAL,
        env = "CHRONOS_BOOTSTRAP",
        value_name = "HOST:PORT"
    )]
    pub bootstrap: Option<String>,
    /// Address of the node's gRPC admin API; of a comma-separated list, the first that answers is used [default: port 9095 on the host of --bootstrap, the address of the context, or 127.0.0.1:9095]
    #[arg(long, alias = "grpc", global = true, help_heading = GLOBAL, env = "CHRONOS_ADMIN", value_name = "HOST:PORT")]
    pub admin: Option<String>,
    /// Properties file of a Kafka client with the settings for TLS and the login, such as security.protocol, sasl.mechanism, sasl.username, sasl.password and ssl.ca.location; they apply to the admin API and the metrics, too [default: the file of the context]
    #[arg(long, global = true, help_heading = GLOBAL, env = "CHRONOS_COMMAND_CONFIG", value_name = "FILE")]
    pub command_config: Option<String>,
    /// Name of a context, which has the addresses of a node [default: the context chosen by `context use`]
    #[arg(long, global = true, help_heading = GLOBAL, env = "CHRONOS_CONTEXT", value_name = "NAME")]
    pub context: Option<String>,
    /// Output format: a table (wide: not fitted to the terminal), JSON with one object per line, or YAML
    #[arg(short, long, global = true, help_heading = GLOBAL, value_enum, default_value_t = Format::Table)]
    pub output: Format,
    /// The command.
    #[command(subcommand)]
    pub command: Command,
    /// The node that the options above or their environment variables choose.
    #[arg(skip)]
    pub target: Target,
}

impl Cli {
    /// Parses the command line. Topics can be given by position and with `-t`. The error for an unknown argument has a tip if other commands or
    /// Kafka's tools have this argument.
    pub fn read(words: &[OsString]) -> Result<Self, clap::Error> {
        let mut error = match Self::parse_words(words) {
            Err(error) if error.kind() == ErrorKind::UnknownArgument => error,
            result => return result.map_err(hide_secret),
        };
        let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidArg) else {
            return Err(error);
        };
        let all = with_short_names(Self::command());
        let path = find_command(&all, words);
        if let Some(words) = with_topic_by_position(words, &path, unknown) {
            return Self::read(&words);
        }
        let tip = path.last().and_then(|command| tip(command, unknown));
        if tip == Some(PASSWORD_TIP) && !unknown.starts_with('-') {
            error.insert(ContextKind::InvalidArg, ContextValue::String("…".into()));
        }
        // Replaces clap's own tip, to write `--` before the word: no command takes an option as a value.
        error.remove(ContextKind::Suggested);
        if let Some(tip) = tip {
            let tip = vec![StyledStr::from(tip)];
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tip));
        }
        Err(error)
    }

    fn parse_words(words: &[OsString]) -> Result<Self, clap::Error> {
        let mut command = with_short_names(Self::command());
        let matches = command.try_get_matches_from_mut(words)?;
        let cli = Self::from_arg_matches(&matches);
        let mut cli = cli.map_err(|error| error.format(&mut command))?;
        cli.target = Target::new(
            named(&matches, ValueSource::CommandLine),
            named(&matches, ValueSource::EnvVariable),
        );
        Ok(cli)
    }
}

/// Shortens the value in an error if it can have a secret.
fn hide_secret(mut error: clap::Error) -> clap::Error {
    if let Some(ContextValue::String(value)) = error.get(ContextKind::InvalidValue) {
        let shown = ContextValue::String(without_secret(value));
        error.insert(ContextKind::InvalidValue, shown);
    }
    error
}

/// Returns the node options that were set by `source`. An empty environment variable counts as unset.
fn named(matches: &ArgMatches, source: ValueSource) -> Named {
    let find = |option: &str| {
        let value = matches.get_one::<String>(option)?;
        let is_set = source == ValueSource::CommandLine || !value.is_empty();
        (matches.value_source(option) == Some(source) && is_set).then(|| value.clone())
    };
    Named {
        node: Node {
            bootstrap: find("bootstrap"),
            admin: find("admin"),
            command_config: find("command_config").map(Into::into),
        },
        context: find("context"),
    }
}

/// Adds the names of the shell to commands that list and delete.
fn with_short_names(command: clap::Command) -> clap::Command {
    let command = match command.get_name() {
        "list" => command.alias("ls"),
        "delete" => command.alias("rm"),
        _ => command,
    };
    command.mut_subcommands(with_short_names)
}

/// Returns the command that the words name, behind the commands that it belongs to.
fn find_command<'a>(all: &'a clap::Command, words: &[OsString]) -> Vec<&'a clap::Command> {
    let mut path = vec![all];
    for word in words.iter().skip(1) {
        path.extend(
            path.last()
                .and_then(|command| command.find_subcommand(word)),
        );
    }
    path
}

/// Returns the words without `-t` before a topic, if the command takes the topic by position.
fn with_topic_by_position(
    words: &[OsString],
    path: &[&clap::Command],
    unknown: &str,
) -> Option<Vec<OsString>> {
    if !["-t", "--topic"].contains(&unknown) {
        return None;
    }
    // The names that `chronosctl topic` takes are topics.
    let is_about_topics = path.iter().any(|command| command.get_name() == "topic");
    let mut names = path.last()?.get_positionals();
    names.find(|name| name.get_id() == "topic" || is_about_topics)?;
    let mut words = words.to_vec();
    let at = words.iter().position(|word| word == unknown)?;
    words.remove(at);
    let topic = words.get(at)?;
    (!topic.as_encoded_bytes().starts_with(b"-")).then_some(words)
}

/// Returns a tip if an argument was given as other commands or Kafka's tools take it.
fn tip(command: &clap::Command, unknown: &str) -> Option<&'static str> {
    let has = |option: &str| {
        let mut arguments = command.get_arguments();
        arguments.any(|argument| argument.get_long() == Some(option))
    };
    match (command.get_name(), unknown) {
        ("alter", "-p" | "--partitions") => return Some("chronosctl topic grow adds partitions"),
        ("grow", "-p" | "--partitions") => return Some("give the number without --partitions"),
        ("add", "--password") => return Some(PASSWORD_TIP),
        // `acl add` has this option, and `user add` has not.
        ("add", _) if !has("user") && !unknown.starts_with('-') => return Some(PASSWORD_TIP),
        (_, "--json") => return Some("write -o json"),
        ("consume", "--offset") => return Some("--from takes an offset"),
        ("consume", "-g" | "--group") => {
            return Some("this command reads without a group; kcat -G joins one");
        }
        _ => {}
    }
    if unknown.starts_with('-') {
        None
    } else if has("repeat") && has("topic") {
        Some(
            "put the rule in quotation marks, and give the topic with -t and the key with --schedule-key",
        )
    } else if has("repeat") {
        Some("give the value with -v, and put a rule in quotation marks")
    } else if has("schedule-key") {
        Some("give the topic with -t, and the key with --schedule-key")
    } else if has("topic") {
        Some("give the topic with -t")
    } else {
        has("value").then_some("give the value with -v")
    }
}

/// A command.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create, list, describe, change, trim and delete topics
    #[command(subcommand)]
    Topic(TopicCommand),
    /// Write records, for delivery now or later
    Produce(ProduceArgs),
    /// Read the records of a topic
    Consume(ConsumeArgs),
    /// List, describe and delete groups, set their committed offsets, and set up share groups
    #[command(subcommand)]
    Group(GroupCommand),
    /// List, redrive and purge the dead letters of share groups
    #[command(subcommand)]
    Dlq(DlqCommand),
    /// Run a command for each record of a work queue, and acknowledge by its exit code
    Work(WorkArgs),
    /// List and describe transactions; find and abort hanging ones
    #[command(subcommand)]
    Txn(TxnCommand),
    /// Look up, forget and count message ids
    #[command(subcommand)]
    Dedup(DedupCommand),
    /// Replay records by time or by offset: print them, or append them to a topic
    #[command(subcommand)]
    Replay(ReplayCommand),
    /// Write delivered records to another Kafka cluster
    #[command(subcommand)]
    Forward(ForwardCommand),
    /// Copy records from a topic of another Kafka cluster, and act on their chronos- headers here
    #[command(subcommand)]
    Pull(PullCommand),
    /// Commands that pods of the Helm chart run
    #[command(subcommand, hide = true)]
    Kubernetes(KubernetesCommand),
    /// List, count, cancel and reschedule held records, and manage schedules (records that repeat by a rule)
    #[command(subcommand)]
    Schedule(ScheduleCommand),
    /// Show the cluster: nodes, leaders, health; move replicas, and prepare a stop
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Create, list and delete users, and change their passwords
    #[command(subcommand)]
    User(UserCommand),
    /// Create, list and delete ACLs, the permissions of users
    #[command(subcommand)]
    Acl(AclCommand),
    /// Set, list and delete quotas of users, client ids and addresses
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// Show the settings of a node, and reload its configuration file
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Show the state of the backup, and back up now
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Show the clock of a node, or advance the clock of a node that runs with --for-tests
    #[command(subcommand)]
    Clock(ClockCommand),
    /// Change log levels, and create a support bundle
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Call a method of the admin API, or list the methods
    Rpc(RpcArgs),
    /// Show the versions of chronosctl and of the node
    Version,
    /// Show a live view of a node: rates, held records, lateness, lag
    Top(TopArgs),
    /// Store the addresses of nodes under names, and choose a default
    #[command(subcommand)]
    Context(ContextCommand),
    /// Print a shell completion script
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write man pages, one for each command
    Man {
        /// The folder
        folder: std::path::PathBuf,
    },
    /// Write the reference pages of this program and of the admin API
    #[command(hide = true)]
    Docs {
        /// The folder
        folder: std::path::PathBuf,
    },
    /// Inspect the log files of a partition (runs the chronosdb binary)
    #[command(disable_help_flag = true)]
    Wal {
        /// The arguments; see `chronosdb wal --help`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Benchmark ChronosDB or any other Kafka broker
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Deliver one record now and one in five seconds, and show how late the second one was
    Demo {
        /// The topic; created if it does not exist
        #[arg(default_value = "chronos-demo")]
        topic: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn topics_are_accepted_by_position_and_with_an_option() {
        let read = |line: &str| {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            format!("{:?}", Cli::read(&words).unwrap().command)
        };
        for (by_position, with_option) in [
            ("produce orders -v x", "produce -v x -t orders"),
            ("consume orders -n 1", "consume --topic orders -n 1"),
            ("topic delete a b", "topic delete -t a -t b"),
            ("topic delete a --dry-run", "topic rm --dry-run -t a"),
        ] {
            let [one, other] = [by_position, with_option].map(|l| read(&format!("chronosctl {l}")));
            assert_eq!(one, other);
        }
        for line in ["consume orders -t", "group delete topic -t orders"] {
            let words: Vec<_> = line.split(' ').map(OsString::from).collect();
            let words = [vec!["chronosctl".into()], words].concat();
            assert!(Cli::read(&words).is_err(), "{line}");
        }
    }

    #[test]
    fn topics_and_values_in_the_wrong_place_get_a_tip() {
        let said = |line: &str| {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            Cli::read(&words).unwrap_err().to_string()
        };
        let tip = "tip: give the topic with -t";
        assert!(said("chronosctl dedup stats orders").contains(tip));
        assert!(said("chronosctl schedule list orders").contains(tip));
        assert!(said("chronosctl schedule ls orders").contains(tip));
        assert!(!said("chronosctl schedule list --orders").contains(tip));
        assert!(!said("chronosctl version orders").contains("tip"));
        for (line, tip) in [
            ("produce orders hello", "tip: give the value with -v"),
            ("topic alter t --partitions 2", "tip: chronosctl topic grow"),
            ("topic grow t --partitions 2", "without --partitions"),
            ("dlq list t --json", "tip: write -o json"),
            ("consume t --group g", "kcat -G"),
            ("topic create t --partition 2", "exists: '--partitions'"),
        ] {
            let said = said(&format!("chronosctl {line}"));
            assert!(said.contains(tip), "{said}");
        }
        let unknown = said("chronosctl schedule list -t orders -x");
        assert!(!unknown.contains("tip"), "{unknown}");
    }
}

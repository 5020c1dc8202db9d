//! Checks all commands: which options exclude each other, how times are read, and the message if no node runs.

mod json_keys;

use std::{collections::BTreeSet, ffi::OsString, fs, path::Path};

use clap::{Arg, CommandFactory, error::ErrorKind};
use tokio::net::TcpListener;

use crate::cli::Cli;

/// All commands: `command | its arguments | pairs of arguments that exclude each other | arguments for a test run`. The last column is `-`
/// for commands that connect to no node or wait for one. Add each new option here, with the options that it excludes.
const COMMANDS: &str = "
topic create | name partitions replication-factor config | | t
topic list | internal | |
topic describe | name | | t
topic delete | names dry-run with-held | | t
topic restore | name node-config backup at from allow-partial wait merge held-only overdue work-dir | | t
topic alter | name config reset dry-run | | t -c a=b
topic grow | name partitions dry-run | | t 2
topic trim | name partition before dry-run | | t -p 0 --before 1
topic offsets | name time partition | | t --time 0
produce | topic value file key partition partitioner header deliver-at deliver-after deliver-spread deliver-by schedule-key repeat zone until count jitter missed message-id | deliver-after+deliver-at file+value partition+partitioner deliver-spread+repeat deliver-by+repeat | t -v v
consume | topic partition from from-beginning limit follow contains field | from+from-beginning | t
group list | state | |
group describe | groups offsets members state | | g
group seek | group to to-time shift topic partitions dry-run | shift+to shift+to-time to+to-time | g --to 1
group setup | group topic per-key per-fetch from read-committed backoff max-backoff multiplier jitter tries lock dead-letter-topic set reset | | g
group pause | group | | g
group resume | group | | g
group records | group state limit | | g
group retry | group topic position | | g t 0:0
group delete | groups | | g
dlq list | topic group open limit | | t
dlq show | topic position | | t 0:0
dlq redrive | topic positions all group again | all+positions | t --all
dlq purge | topic redriven yes | | t
work | topic group jobs count timeout end-on-lost-lock skip-expired command | | t --group g -- true
txn list | state older-than | |
txn describe | ids | | x
txn terminate | id | | x
txn abort | topic partition start-offset producer-id producer-epoch coordinator-epoch | producer-id+start-offset | -t t -p 0 --start-offset 1
txn find-hanging | topic partition max-transaction-timeout | | -t t
dedup check | topic named partition | | t 1
dedup lookup | topic id partition | | t 1
dedup forget | topic named partition dry-run | | t 1
dedup stats | topic | |
replay stream | topic partition from to appended-from appended-to offsets key header message-id limit speed merged wait include-pending resume | include-pending+wait | t
replay estimate | topic partition from to appended-from appended-to offsets key header message-id | | t
replay start | topic partition from to appended-from appended-to offsets key header message-id into job by-key by-number keep-chronos-headers remove-header set-header new-timestamps records-per-second bytes-per-second speed deliver-from deliver-speed watch | by-key+by-number | t --into u
replay list | | |
replay get | job | | j
replay watch | job | | j
replay pause | job | | j
replay resume | job | | j
replay cancel | job | | j
replay delete | job | | j
forward start | topics to job prefix all-records config dead-letter-topic at-least-once replace reset external-worker | | t --to ADDRESS
forward status | job | |
forward pause | job | |
forward resume | job | |
forward seek | job to | | --to earliest
forward redrive | job discard | |
forward stop | job force | |
forward run | topics to job prefix all-records config dead-letter-topic at-least-once progress-file until-input-ends | | t --to ADDRESS
pull start | inbox from into back prefix dead-letter-topic at-least-once start overdue after key-is-schedule-key tombstones scheduler-headers wait-for-inbox job config replace reset external-worker | | t --from ADDRESS
pull status | job | |
pull pause | job | |
pull resume | job accept-duplicates skip-lost | |
pull seek | job to | | --to earliest
pull redrive | job discard | |
pull stop | job force | |
pull run | job until-input-ends | | --job j
kubernetes update | stateful_set | | -
kubernetes check | stateful_set wait | | -
kubernetes label | machine label | | -
schedule list | topic partition after before key header recurring paused set-aside limit held-twice contains field | after+paused after+set-aside before+paused before+set-aside contains+held-twice field+held-twice held-twice+set-aside paused+set-aside recurring+set-aside | -t t
schedule get | topic partition id schedule-key | id+schedule-key | -t t 1
schedule history | topic partition id schedule-key limit | id+schedule-key | -t t 1
schedule cancel | topic partition after before key header recurring paused set-aside ids ids-from schedule-key dry-run all | after+ids after+ids-from after+paused after+schedule-key after+set-aside all+ids all+ids-from all+schedule-key before+ids before+ids-from before+paused before+schedule-key before+set-aside header+ids header+ids-from header+schedule-key ids+ids-from ids+key ids+paused ids+recurring ids+schedule-key ids+set-aside ids-from+key ids-from+paused ids-from+recurring ids-from+schedule-key ids-from+set-aside key+schedule-key paused+schedule-key paused+set-aside recurring+schedule-key recurring+set-aside schedule-key+set-aside | -t t 1
schedule copy | topic partition after before key header paused set-aside ids schedule-key cancelled request source source-config overdue dry-run recurring | after+paused after+set-aside before+paused before+set-aside cancelled+schedule-key ids+schedule-key paused+set-aside recurring+set-aside request+schedule-key | -t t 1
schedule export | topic after before key header paused set-aside recurring partition | after+paused after+set-aside before+paused before+set-aside paused+set-aside recurring+set-aside | -t t
schedule import | topic file zone partitioner overdue as-new skip-held dry-run | | -t t -f -
schedule apply | topic file zone prefix prune dry-run | | -t t -f -
schedule reschedule | topic partition id to schedule-key expected | schedule-key+to | -t t 1 +1h
schedule fire | topic partition id schedule-key | id+schedule-key | -t t 1
schedule upsert | topic schedule-key zone until count jitter missed start value key header repeat | | -t t -s k --repeat @daily -v v
schedule pause | topic partition schedule-key | | -t t -s k
schedule resume | topic partition schedule-key | | -t t -s k
schedule trigger | topic partition schedule-key | | -t t -s k
schedule next | topic schedule-key repeat zone until count jitter missed start from limit | repeat+topic topic+zone topic+until count+topic jitter+topic missed+topic start+topic from+topic | --repeat @daily
schedule stats | topic width buckets | |
schedule watch | topic interval limit | |
cluster info | | |
cluster nodes | | |
cluster node | id | |
cluster leaders | topic | |
cluster health | | |
cluster ping | http | | ADDRESS
cluster raft | | |
cluster replicate | topics no-wait dry-run | |
cluster can-stop | node | | 1
cluster drain | node undo | | 1
cluster move | partition to fewer-replicas no-wait dry-run | | t-0 --to 1
cluster moves | | |
cluster cancel-move | partition all | all+partition | --all
cluster throttle | rate | |
cluster pause-deliveries | | |
cluster resume-deliveries | force | |
cluster recover | args | | -
cluster rebalance | no-wait dry-run | |
cluster remove | node no-wait dry-run | | 1
cluster finish-upgrade | | |
cluster doctor | | |
user add | name | | u
user list | | |
user delete | names | | u
acl add | user topic group transactional-id cluster prefixed operation producer consumer deny host | operation+producer deny+producer cluster+producer consumer+operation consumer+deny cluster+consumer | -u u -t t --producer
acl list | user topic group transactional-id cluster prefixed | |
acl delete | user topic group transactional-id cluster prefixed operation producer consumer deny host dry-run | operation+producer deny+producer cluster+producer consumer+operation consumer+deny cluster+consumer | -u u
quota set | user default-user client-id default-client-id ip default-ip quotas | default-user+user client-id+default-client-id default-ip+ip ip+user default-user+ip client-id+ip default-client-id+ip default-ip+user default-ip+default-user client-id+default-ip default-client-id+default-ip | -u u producer_byte_rate=1
quota list | user default-user client-id default-client-id ip default-ip | default-user+user client-id+default-client-id default-ip+ip ip+user default-user+ip client-id+ip default-client-id+ip default-ip+user default-ip+default-user client-id+default-ip default-client-id+default-ip |
quota delete | user default-user client-id default-client-id ip default-ip quotas | default-user+user client-id+default-client-id default-ip+ip ip+user default-user+ip client-id+ip default-client-id+ip default-ip+user default-ip+default-user client-id+default-ip default-client-id+default-ip | -u u
config get | names changed | |
config reload | dry-run | |
backup status | | |
backup now | full | |
clock show | | |
clock advance | step | | 3d
debug log-level | change for | |
debug bundle | file | | /nowhere/bundle
rpc | method request | | TopicService/ListTopics
version | | |
top | http interval limit | | --http ADDRESS
context list | | | -
context set | name | | -
context use | name | | -
context delete | name | | -
completions | shell | | -
man | folder | | -
docs | folder | | -
wal | args | | -
bench produce | topic partitions topic-config set broker-pid records seconds size batch-bytes linger-ms acks codec rate header held-over message-ids key-bytes keys payload producers sample-every | key-bytes+keys records+seconds | -n 1
bench consume | topic partitions topic-config set broker-pid records | | -n 1
bench replay | topic partitions topic-config set broker-pid from to records merged batches streams | batches+merged batches+records | -n 1
bench e2e | topic partitions topic-config set broker-pid rate seconds warmup-seconds size acks | |
bench held | topic partitions topic-config set broker-pid records occurrences window after patience size read-from | | -n 1
bench groups join | topic partitions broker-pid members rounds protocol heartbeat-ms | | -m 1
bench groups commit | topic partitions broker-pid groups commits offsets connections in-flight | | -n 1
bench groups ready | topic partitions broker-pid groups sample patience-seconds | | -
bench txn | topic partitions broker-pid transactions producers records over size | | -n 1
demo | topic | |
";

/// A row of [`COMMANDS`].
struct Row<'a> {
    command: Vec<&'a str>,
    arguments: Vec<&'a str>,
    contradictions: Vec<&'a str>,
    example: Vec<&'a str>,
}

fn table() -> impl Iterator<Item = Row<'static>> {
    COMMANDS.trim().lines().map(|line| {
        let mut columns = line.split('|').map(|column| column.split_whitespace());
        let mut column = || columns.next().unwrap().collect();
        Row {
            command: column(),
            arguments: column(),
            contradictions: column(),
            example: column(),
        }
    })
}

/// Collects the commands that have no subcommands, with their full names.
fn leaves(
    command: &clap::Command,
    words: &[String],
    found: &mut Vec<(Vec<String>, clap::Command)>,
) {
    let mut below = command.get_subcommands().peekable();
    if below.peek().is_none() {
        found.push((words.to_vec(), command.clone()));
    }
    for command in below {
        let words = [words, &[command.get_name().to_owned()]].concat();
        leaves(command, &words, found);
    }
}

fn commands() -> Vec<(Vec<String>, clap::Command)> {
    let mut found = Vec::new();
    leaves(&Cli::command(), &[], &mut found);
    found
}

fn name(argument: &Arg) -> &str {
    argument.get_long().unwrap_or(argument.get_id().as_str())
}

fn read(words: &[impl AsRef<str>]) -> Result<Cli, clap::Error> {
    let words = words.iter().map(|word| OsString::from(word.as_ref()));
    let words: Vec<OsString> = [OsString::from("chronosctl")]
        .into_iter()
        .chain(words)
        .collect();
    Cli::read(&words)
}

#[test]
fn options_that_contradict_each_other_are_refused_together() {
    let mut rows = table();
    for (words, command) in commands() {
        let row = rows.next().expect("a command is missing in the table");
        assert_eq!(
            row.command, words,
            "the table has the commands in their order"
        );
        let arguments: Vec<&Arg> = command.get_arguments().collect();
        let names: Vec<&str> = arguments.iter().map(|argument| name(argument)).collect();
        assert_eq!(
            names, row.arguments,
            "{words:?}: what does the new option contradict?"
        );
        let pairs = arguments.iter().flat_map(|argument| {
            let others = command.get_arg_conflicts_with(argument).into_iter();
            others.map(|other| {
                let mut pair = [name(argument), name(other)];
                pair.sort_unstable();
                pair.join("+")
            })
        });
        let pairs: BTreeSet<String> = pairs.collect();
        let expected: BTreeSet<String> =
            row.contradictions.iter().map(ToString::to_string).collect();
        assert_eq!(pairs, expected, "{words:?}");
    }
    assert!(
        rows.next().is_none(),
        "the table has a command that is gone"
    );
}

/// Each option that takes a time or a span accepts the same forms, and refuses a time in seconds.
#[test]
fn times_and_spans_are_read_alike() {
    let mut checked = 0;
    for (words, command) in commands() {
        let mut positionals = Vec::new();
        for argument in command.get_arguments() {
            let kind = argument.get_value_names().and_then(|names| names.first());
            let (right, wrong) = match kind.map(clap::builder::Str::as_str) {
                Some("TIME") => (
                    ["1800000000000", "-1d", "+1h30m", "9999-12-31T23:59:59Z"],
                    "1800000000",
                ),
                Some("SPAN") => (["1d", "1h30m", "PT15M", "500ms"], "soon"),
                _ => (["1"; 4], ""),
            };
            let is_refused = |value: &str| {
                let value = match argument.get_long() {
                    Some(long) => vec![format!("--{long}={value}")],
                    None => [&positionals[..], &[value.to_owned()]].concat(),
                };
                let read = read(&[&words[..], &value].concat());
                read.is_err_and(|error| error.kind() == ErrorKind::ValueValidation)
            };
            if !wrong.is_empty() {
                for value in right {
                    assert!(!is_refused(value), "{words:?} {} {value}", name(argument));
                }
                assert!(is_refused(wrong), "{words:?} {} {wrong}", name(argument));
                checked += 1;
            }
            if argument.is_positional() {
                positionals.push("1".to_owned());
            }
        }
    }
    assert!(checked > 20, "{checked}");
}

#[tokio::test]
async fn where_nothing_listens_every_command_says_so_at_once() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let closed = listener.local_addr().unwrap().to_string();
    drop(listener);
    let node = ["--bootstrap", &closed, "--admin", &closed];
    for row in table().filter(|row| row.example != ["-"]) {
        let example = row
            .example
            .iter()
            .map(|word| word.replace("ADDRESS", &closed));
        let words = node.iter().chain(&row.command).map(ToString::to_string);
        let words: Vec<String> = words.chain(example).collect();
        let cli = read(&words).unwrap_or_else(|error| panic!("{words:?}: {error}"));
        let why = super::run(cli).await.expect_err("nothing listens");
        assert_eq!(
            format!("{why:#}"),
            format!("nothing listens on {closed}; is the node running?"),
            "{words:?}"
        );
    }
}

/// Splits a line as a shell would, up to a comment, a pipe or a redirection.
fn shell_words(line: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    for c in line.chars() {
        match (quote, c) {
            (Some(open), c) if c == open => quote = None,
            (None, '\'' | '"') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, '#' | '|' | '<' | '>' | ';') if word.is_none() => return words,
            (None, ' ') => words.extend(word.take()),
            (_, c) => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}

#[test]
fn the_commands_in_the_documents_are_understood() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let folders = ["docs", "docs/using", "docs/operating"].into_iter();
    let docs = folders.flat_map(|folder| fs::read_dir(root.join(folder)).unwrap());
    let docs = docs.map(|entry| entry.unwrap().path());
    let pages = docs.chain([root.join("README.md")]);
    let mut understood = 0;
    for page in pages.filter(|page| page.extension().is_some_and(|kind| kind == "md")) {
        let text = fs::read_to_string(&page).unwrap().replace("\\\n", " ");
        let lines = text.lines().map(|line| line.trim_start_matches("$ "));
        for line in lines.filter(|line| line.starts_with("chronosctl ")) {
            let words = shell_words(line);
            let read = read(&words[1..]);
            assert!(read.is_ok(), "{}: {line}\n{read:?}", page.display());
            understood += 1;
        }
    }
    assert!(understood > 30, "{understood}");
}

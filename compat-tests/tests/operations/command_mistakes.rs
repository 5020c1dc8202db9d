//! Runs `chronosctl` with dry runs, with options that are easily confused, and with wrong addresses.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::{
    fs,
    io::{BufRead, BufReader, Lines},
    net::TcpListener,
    process::{Child, ChildStdout, Command, Output, Stdio},
    time::Duration,
};

use compat_tests::{
    cluster::{Broker, binary},
    ctl,
};
use serde_json::Value;
use tokio::time::Instant;

const HOLD: [&str; 6] = ["produce", "t", "-v", "v", "--deliver-after", "1h"];

fn chronosctl() -> Command {
    let mut command = Command::new(binary().unwrap().with_file_name("chronosctl"));
    for variable in ["CHRONOS_BOOTSTRAP", "CHRONOS_ADMIN", "CHRONOS_CONTEXT"] {
        command.env_remove(variable);
    }
    command
}

fn rows(broker: &Broker, args: &[&str]) -> Vec<Value> {
    ctl::rows(broker, args).unwrap()
}

/// Checks the exit code of a failed command, and returns its standard output and standard error.
fn failed(done: &Output, code: i32) -> (String, String) {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let said = (text(&done.stdout), text(&done.stderr));
    assert_eq!(done.status.code(), Some(code), "{said:?}");
    said
}

fn ids_held(broker: &Broker) -> Vec<Value> {
    let held = rows(broker, &["schedule", "list", "-t", "t"]);
    held.iter().map(|row| row["schedule_id"].clone()).collect()
}

#[test]
fn a_dry_run_changes_nothing() {
    let broker = Broker::start_with_config("log.retention.ms = 3600000\n").unwrap();
    rows(&broker, &["topic", "create", "t", "-p", "1"]);
    rows(&broker, &["produce", "t", "-v", "v", "--message-id", "m"]);
    rows(
        &broker,
        &["group", "seek", "g", "-t", "t", "--to", "latest"],
    );
    for key in ["a", "b"] {
        rows(&broker, &[&HOLD[..], &["-k", key]].concat());
    }
    let ids = broker.scratch().join("ids");
    fs::write(&ids, "1\n2\n77\n").unwrap();
    fs::write(broker.config_path(), "log.retention.ms = 7200000\n").unwrap();
    let state = || {
        [
            rows(&broker, &["topic", "describe", "t"]),
            rows(&broker, &["dedup", "check", "t", "m"]),
            rows(&broker, &["group", "describe", "g"]),
            rows(&broker, &["config", "get", "log.retention.ms"]),
            ids_held(&broker),
        ]
    };
    let before = state();
    assert_eq!(before[4], [1, 2]);
    let ids = ids.to_str().unwrap();
    let run = |args: &[&str]| {
        let args = [args, &["--dry-run", "-o", "json"]].concat();
        let done = ctl::run(&broker, &args).unwrap();
        assert_eq!(state(), before, "{args:?}");
        String::from_utf8(done.stdout).unwrap()
    };
    run(&["topic", "delete", "t"]);
    run(&["topic", "alter", "t", "-c", "retention.ms=1"]);
    run(&["topic", "grow", "t", "2"]);
    run(&["topic", "trim", "t", "-p", "0"]);
    run(&["group", "seek", "g", "--to", "0"]);
    run(&["dedup", "forget", "t", "m"]);
    run(&["config", "reload"]);
    let all = run(&["schedule", "cancel", "-t", "t", "--all"]);
    assert_eq!(all, "{\"matched\":2,\"cancelled\":0,\"dry_run\":true}\n");
    let listed = run(&["schedule", "cancel", "-t", "t", "--ids-from", ids]);
    assert_eq!(
        listed,
        "{\"result\":\"held\",\"records\":2}\n{\"result\":\"not found\",\"records\":1}\n"
    );
    let one = run(&["schedule", "cancel", "-t", "t", "2"]);
    assert!(
        one.contains("\"schedule_id\":2,\"result\":\"held\""),
        "{one}"
    );
}

#[test]
fn a_cancellation_takes_ids_or_a_filter() {
    let broker = Broker::start(&[]).unwrap();
    for key in ["a", "b", "c"] {
        rows(&broker, &[&HOLD[..], &["-k", key]].concat());
    }
    let file = broker.scratch().join("ids");
    fs::write(&file, "\u{feff}0\r\n\r\n1\r\n").unwrap();
    let file = file.to_str().unwrap();
    let cancel = ["schedule", "cancel", "-t", "t"];
    for ids in [&["2"][..], &["--ids-from", file]] {
        for filter in [
            &["-k", "a"][..],
            &["--after", "0"],
            &["-H", "a=b"],
            &["--all"],
        ] {
            let both = [&cancel[..], filter, ids].concat();
            let (_, why) = failed(&ctl::run(&broker, &both).unwrap(), 2);
            assert!(why.contains("cannot be used with"), "{both:?}: {why}");
        }
    }
    let seconds = [&cancel[..], &["--after", "1800000000"]].concat();
    let (_, why) = failed(&ctl::run(&broker, &seconds).unwrap(), 2);
    assert!(why.contains("is it in seconds?"), "{why}");
    assert_eq!(ids_held(&broker), [0, 1, 2]);
    let done = rows(&broker, &[&cancel[..], &["--ids-from", file]].concat());
    assert_eq!(
        done,
        [serde_json::json!({"result": "cancelled", "records": 2})]
    );
    assert_eq!(ids_held(&broker), [2]);
}

#[test]
fn a_message_id_is_looked_for_in_all_partitions() {
    let broker = Broker::start(&[]).unwrap();
    rows(&broker, &["topic", "create", "t", "-p", "4"]);
    let produce = ["produce", "t", "-v", "v", "--message-id", "m", "-p", "2"];
    rows(&broker, &produce);
    let ask = |command: &str| {
        let found = rows(&broker, &["dedup", command, "t", "m", "free"]);
        let reported = found
            .iter()
            .map(|row| (row["state"].clone(), row["partition"].clone()));
        reported.collect::<Vec<_>>()
    };
    let expected = |state: &str, partition: Value, other: &str| {
        vec![(state.into(), partition), (other.into(), Value::Null)]
    };
    assert_eq!(ask("check"), expected("taken", 2.into(), "free"));
    assert_eq!(ask("forget"), expected("forgotten", 2.into(), "was free"));
    assert_eq!(ask("check"), expected("free", Value::Null, "free"));
}

#[test]
fn a_refused_topic_has_the_nodes_error_message() {
    let broker = Broker::start(&[]).unwrap();
    let create = ["topic", "create", "t", "-c", "retention.ms=7d"];
    let (out, why) = failed(&ctl::run(&broker, &create).unwrap(), 1);
    assert_eq!(out, "");
    assert!(
        why.contains("cannot create topic t: ") && why.contains("retention.ms"),
        "{why}"
    );
    let (out, _) = failed(
        &ctl::run(&broker, &[&create[..], &["-o", "json"]].concat()).unwrap(),
        1,
    );
    let row: Value = serde_json::from_str(&out).unwrap();
    assert_eq!((&row["topic"], &row["done"]), (&"t".into(), &false.into()));
    rows(&broker, &["topic", "create", "t"]);
    for twice in [
        &[
            "topic",
            "create",
            "u",
            "-c",
            "retention.ms=1",
            "-c",
            "retention.ms=2",
        ][..],
        &[
            "topic",
            "alter",
            "t",
            "-c",
            "retention.ms=1",
            "-c",
            "retention.ms=2",
        ],
        &[
            "topic",
            "alter",
            "t",
            "-c",
            "retention.ms=1",
            "--reset",
            "retention.ms",
        ],
    ] {
        let (_, why) = failed(&ctl::run(&broker, twice).unwrap(), 1);
        assert!(why.contains("retention.ms"), "{twice:?}: {why}");
    }
}

/// Wrong commands: `arguments | exit code | what the message says`.
const MISTAKES: &str = "
produce nosuch -v v | 1 | there is no topic nosuch
produce t -v v -p 9 | 1 | topic t has no partition 9: it has 1
produce t -v v -H chronos-deliver-afetr=1h | 1 | did you mean chronos-deliver-after?
produce t -v v -H chronos-deliver-at=1800000000 | 1 | seconds
produce t -v v --deliver-after 4000d | 1 | schedule.max.delay.ms
produce t -v v --deliver-after -5m | 2 | negative
produce t v | 2 | give the value with -v
produce t --file nosuch | 1 | cannot read nosuch
consume nosuch | 1 | there is no topic nosuch
consume t -p 9 | 1 | topic t has no partition 9: it has 1
consume t --from 100 | 1 | topic t has no offset 100: it ends at 1
consume t -t | 2 | unexpected argument '-t'
consume t --from -5m | 2 | replay stream --from takes a time
demo nosuch | 1 | there is no topic nosuch
topic alter t | 2 | --config
topic alter t --reset nosuch | 1 | there is no setting nosuch
topic delete nosuch | 1 | there is no such topic
topic delete __consumer_offsets | 1 | cannot be deleted
txn find-hanging -t t -p 9 | 1 | topic t has no partition 9: it has 1
group list --state Stabel | 2 | Stable
group seek g --to -5m | 2 | --to-time takes a time
schedule reschedule -t t 1 3h | 2 | write +3h
schedule cancel -t t --ids-from ids | 1 | ids: '1,2' is not a schedule id
forward start t --to 127.0.0.1:1 -c sasl.password:hunter2 | 2 | 'sasl.password…' is not NAME=VALUE
forward start t --to 127.0.0.1:1 -c sasl.password:hunter2== | 1 | write KEY=VALUE
forward start t --to u:hunter2@127.0.0.1:1 | 1 | cannot have a user or a password
user add bob hunter2 | 2 | on standard input
-b db1:99999 context set x | 1 | HOST:PORT
";

#[test]
fn a_mistake_has_a_clear_message_and_changes_nothing() {
    let broker = Broker::start(&["auto.create.topics.enable=false"]).unwrap();
    rows(&broker, &["topic", "create", "t", "-p", "1"]);
    rows(&broker, &["produce", "t", "-v", "v"]);
    rows(&broker, &HOLD);
    fs::write(broker.scratch().join("ids"), "1,2\n").unwrap();
    let run = |args: &str| {
        let mut command = chronosctl();
        command.env("CHRONOS_BOOTSTRAP", &broker.kafka);
        command.env("CHRONOS_ADMIN", &broker.grpc);
        command.env("XDG_CONFIG_HOME", broker.scratch());
        command.current_dir(broker.scratch());
        command.args(args.split_whitespace()).output().unwrap()
    };
    let state = || {
        let settings = rows(&broker, &["topic", "describe", "t"]);
        let contexts = run("context list -o json").stdout;
        (settings, ids_held(&broker), contexts)
    };
    let before = state();
    for mistake in MISTAKES.trim().lines() {
        let columns: Vec<&str> = mistake.split(" | ").collect();
        let [args, code, message] = columns.try_into().unwrap();
        let started = Instant::now();
        let (out, why) = failed(&run(args), code.parse().unwrap());
        assert!(
            out.is_empty() && why.contains(message),
            "{args}: {out}{why}"
        );
        assert!(!why.contains("hunter2"), "{args}: {why}");
        // A client library that waits for its timeout would take ten seconds.
        assert!(started.elapsed() < Duration::from_secs(5), "{args}");
    }
    assert_eq!(state(), before);
    // Clients that do not show the reason leave it to the log.
    let log = broker.log();
    let refused = log.lines().find(|line| line.contains("records refused"));
    assert!(
        refused.is_some_and(|line| line.contains("did you mean")),
        "{log}"
    );
}

#[test]
fn commands_report_what_they_did() {
    let broker = Broker::start(&[]).unwrap();
    for _ in 0..2 {
        rows(&broker, &["produce", "t", "-v", "v"]);
    }
    let after = ["produce", "t", "-v", "v", "-H", "chronos-deliver-after=1h"];
    assert_eq!(rows(&broker, &after)[0]["held"], true);
    for due in [["--deliver-after", "0"], ["--deliver-at", "-1h"]] {
        let now = [&["produce", "t2", "-v", "v"][..], &due].concat();
        assert_eq!(rows(&broker, &now)[0]["held"], false, "{due:?}");
    }

    // If an offset is deleted, reading begins with the first offset, and the command prints a warning.
    rows(&broker, &["topic", "trim", "t", "-p", "0", "--before", "1"]);
    let read = ctl::run(&broker, &["consume", "t", "--from", "0", "-o", "json"]).unwrap();
    let records = String::from_utf8(read.stdout).unwrap();
    assert_eq!(records.lines().count(), 1, "{records}");
    let warning = String::from_utf8(read.stderr).unwrap();
    assert!(warning.contains("starting at 1, not at 0"), "{warning}");

    // Two lines with the same id mean one record.
    let ids = broker.scratch().join("ids");
    fs::write(&ids, "2\n2\n").unwrap();
    let ids = ids.to_str().unwrap();
    let cancelled = rows(
        &broker,
        &["schedule", "cancel", "-t", "t", "--ids-from", ids],
    );
    assert_eq!(cancelled[0]["records"], 1);
}

#[test]
fn a_port_of_another_protocol_is_named() {
    let broker = Broker::start(&[]).unwrap();
    let run = |args: &[&str]| chronosctl().args(args).output().unwrap();
    for (args, why) in [
        (
            ["--admin", &broker.kafka, "cluster", "info"],
            "does not speak gRPC",
        ),
        (
            ["--admin", &broker.http, "cluster", "info"],
            "does not speak gRPC",
        ),
        (
            ["-b", &broker.grpc, "topic", "list"],
            "does not speak Kafka",
        ),
        (
            ["-b", &broker.http, "group", "list"],
            "does not speak Kafka",
        ),
    ] {
        let (_, said) = failed(&run(&args), 1);
        assert!(
            said.contains(why) && said.contains(args[1]),
            "{args:?}: {said}"
        );
    }
    let admin = format!("http://{}/", broker.grpc);
    assert!(
        run(&["--admin", &admin, "cluster", "info"])
            .status
            .success()
    );
}

/// If only one address of a node is given, the other one is the default port of the same host, which another node can use.
#[test]
fn a_default_port_is_used_only_if_it_belongs_to_the_same_node() {
    // A loopback address for this test alone, so that its nodes can have the default ports.
    let [low, middle, high, _] = std::process::id().to_le_bytes();
    let host = format!("127.{}.{middle}.{low}", high % 100 + 1);
    let start = |kafka: u16, admin: u16| {
        let kafka = format!("listeners=PLAINTEXT://{host}:{kafka}");
        Broker::start(&[&kafka, &format!("grpc.listen={host}:{admin}")]).unwrap()
    };
    let (first, second) = (start(9092, 9095), start(0, 0));
    for broker in [&first, &second] {
        rows(broker, &["topic", "create", "t", "-p", "1"]);
        rows(broker, &HOLD);
    }
    let run = |args: &[&str]| chronosctl().args(args).output().unwrap();
    let cancel = ["schedule", "cancel", "-t", "t", "--all"];
    let (_, why) = failed(&run(&[&["-b", &second.kafka], &cancel[..]].concat()), 1);
    assert!(why.contains("with --admin"), "{why}");
    let delete = ["--admin", &second.grpc, "topic", "delete", "t"];
    let (_, why) = failed(&run(&delete), 1);
    assert!(why.contains("with --bootstrap"), "{why}");
    for broker in [&first, &second] {
        assert_eq!(ids_held(broker), [0]);
    }
    let cancelled = run(&[&["-b", &first.kafka], &cancel[..]].concat());
    assert!(cancelled.status.success(), "{cancelled:?}");
    assert!(ids_held(&first).is_empty());
}

/// Returns an address where nothing listens.
fn closed_port() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string()
}

#[test]
fn arguments_override_the_environment() {
    let folder = tempfile::tempdir().unwrap();
    let [of_context, of_environment] = [closed_port(), closed_port()];
    let run = |args: &[&str]| {
        let mut command = chronosctl();
        command.env("XDG_CONFIG_HOME", folder.path()).args(args);
        command.env("CHRONOS_BOOTSTRAP", &of_environment);
        command.output().unwrap()
    };
    let set = run(&["-b", &of_context, "context", "set", "b"]);
    assert!(set.status.success(), "{set:?}");
    let delete = ["topic", "delete", "orders"];
    let (_, why) = failed(&run(&[&["--context", "b"], &delete[..]].concat()), 1);
    assert!(why.contains(&of_context), "{why}");
    let (_, why) = failed(&run(&delete), 1);
    assert!(why.contains(&of_environment), "{why}");
    let (_, why) = failed(&run(&[&["--context", "c"], &delete[..]].concat()), 1);
    assert!(why.contains("there is no context 'c'"), "{why}");
}

#[test]
fn contexts_are_not_needed() {
    let broker = Broker::start(&[]).unwrap();
    let mut without_home = chronosctl();
    without_home
        .env_remove("HOME")
        .env_remove("XDG_CONFIG_HOME");
    without_home.env("CHRONOS_BOOTSTRAP", &broker.kafka);
    let listed = without_home.args(["topic", "list"]).output().unwrap();
    assert!(listed.status.success(), "{listed:?}");

    let folder = broker.scratch().join("config");
    fs::create_dir_all(folder.join("chronos")).unwrap();
    fs::write(folder.join("chronos/contexts.toml"), "current = 7").unwrap();
    let run = |args: &[&str]| {
        let mut command = chronosctl();
        command.env("XDG_CONFIG_HOME", &folder).args(args);
        command.output().unwrap()
    };
    assert!(run(&["completions", "bash"]).status.success());
    assert!(
        run(&["-b", &broker.kafka, "topic", "list"])
            .status
            .success()
    );
    let (_, why) = failed(&run(&["topic", "list"]), 1);
    assert!(why.contains("contexts.toml"), "{why}");
}

/// A process that is killed when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Reads lines until one contains `words`.
fn wait_for(words: &str, lines: &mut Lines<BufReader<ChildStdout>>) {
    let found = lines.find(|line| line.as_ref().unwrap().contains(words));
    assert!(found.is_some(), "the command ended before '{words}'");
}

#[test]
fn watching_a_schedule_continues_after_a_restart_of_the_node() {
    let mut broker = Broker::start(&[]).unwrap();
    let watching = chronosctl()
        .args(["--admin", &broker.grpc, "schedule", "watch", "-i", "100ms"])
        .stdout(Stdio::piped())
        .spawn();
    let mut watching = Running(watching.unwrap());
    let mut lines = BufReader::new(watching.0.stdout.take().unwrap()).lines();
    wait_for("held", &mut lines);
    for is_crash in [false, true] {
        if is_crash {
            broker.kill().unwrap();
        } else {
            broker.stop().unwrap();
        }
        wait_for("the node stopped", &mut lines);
        broker.restart().unwrap();
        wait_for("held", &mut lines);
    }
}

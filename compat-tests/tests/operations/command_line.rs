//! Runs `chronosctl` and `chronosdb` as a user or a script does.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::{
    io::{BufRead, BufReader, Write},
    process::{Command, Output, Stdio},
    time::Duration,
};

use compat_tests::{
    cluster::{Broker, binary},
    ctl, tool,
};
use serde_json::Value;

fn ok(broker: &Broker, args: &[&str]) -> String {
    ctl::text(broker, args).unwrap()
}

#[test]
fn topics_are_created_listed_described_and_deleted() {
    let broker = Broker::start(&[]).unwrap();
    let create = [
        "topic",
        "create",
        "orders",
        "-p",
        "3",
        "-c",
        "max.message.bytes=5000",
    ];
    ok(&broker, &create);
    assert_eq!(
        ok(&broker, &["topic", "list", "-o", "json"]),
        "{\"topic\":\"orders\",\"partitions\":3}\n"
    );
    let described = ok(&broker, &["topic", "describe", "orders", "-o", "json"]);
    assert!(
        described.contains("\"max.message.bytes\":\"5000\""),
        "{described}"
    );
    assert!(described.contains("\"end_offset\":0"), "{described}");
    let again = ctl::run(&broker, &create).unwrap();
    assert_eq!(again.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&again.stderr).contains("already exists"));
    ok(&broker, &["topic", "delete", "orders"]);
    // The offsets of groups are in an internal topic.
    assert_eq!(ok(&broker, &["topic", "list", "-o", "json"]), "");
    let internal = ok(&broker, &["topic", "list", "--internal", "-o", "json"]);
    assert!(internal.contains("__consumer_offsets"), "{internal}");
    let missing = ctl::run(&broker, &["topic", "describe", "orders"]).unwrap();
    assert_eq!(missing.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&missing.stderr).contains("no topic orders"));
    let misplaced = ctl::run(&broker, &["schedule", "cancel", "orders"]).unwrap();
    let said = String::from_utf8_lossy(&misplaced.stderr);
    assert!(said.contains("give the topic with -t"), "{said}");
}

#[test]
fn records_are_produced_now_and_later_consumed_and_seen_in_the_wal() {
    let broker = Broker::start(&[]).unwrap();
    let produced = ok(
        &broker,
        &[
            "produce", "t", "-v", "now", "-k", "k", "-H", "a=b", "-o", "json",
        ],
    );
    assert_eq!(
        produced,
        "{\"topic\":\"t\",\"partition\":0,\"offset\":0,\"held\":false,\"effect\":\"delivered\"}\n"
    );
    let later = [
        "produce",
        "t",
        "-v",
        "later",
        "--deliver-after",
        "1h",
        "--message-id",
        "m1",
    ];
    assert!(ok(&broker, &later).contains("held, schedule id 1"));
    let soon = (tool::now_ms() + 2_500).to_string();
    ok(
        &broker,
        &["produce", "t", "-v", "soon", "--deliver-at", &soon],
    );
    let consumed = ok(&broker, &["consume", "t", "-F", "-n", "2", "-o", "json"]);
    let lines: Vec<&str> = consumed.lines().collect();
    assert!(
        lines[0].contains(r#""key":"k","value":"now","headers":[["a","b"]]"#),
        "{consumed}"
    );
    assert!(lines[1].contains(r#""value":"soon""#) && lines[1].contains("chronos-due-at"));
    let end = ok(&broker, &["consume", "t", "--from", "1", "-o", "json"]);
    assert_eq!(end.lines().count(), 1, "the held record is nowhere: {end}");

    let folder = broker.data_dir().join("1/partitions/t-0");
    let folder = folder.to_string_lossy();
    let dumped = ok(
        &broker,
        &["-o", "json", "wal", "dump", &folder, "--records"],
    );
    let kinds: Vec<&str> = ["DATA", "HOLD", "FIRE"]
        .into_iter()
        .filter(|kind| dumped.contains(&format!("\"kind\":\"{kind}\"")))
        .collect();
    assert_eq!(kinds, ["DATA", "HOLD", "FIRE"], "{dumped}");
    let partitions = broker.data_dir().join("1/partitions");
    let verified = ok(
        &broker,
        &["-o", "json", "wal", "verify", &partitions.to_string_lossy()],
    );
    assert!(
        verified.contains("\"ok\":true") && verified.contains("\"held_records\":2"),
        "{verified}"
    );
}

/// Returns a `chronosctl` command for this broker, for tests that need more than its output.
fn chronosctl(broker: &Broker, args: &[&str]) -> Command {
    let mut command = Command::new(binary().unwrap().with_file_name("chronosctl"));
    command
        .args(["--bootstrap", &broker.kafka, "--admin", &broker.grpc])
        .args(args);
    command
}

fn with_input(broker: &Broker, args: &[&str], input: &[u8]) -> Output {
    let mut command = chronosctl(broker, args);
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = piped.stderr(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    // A command that refuses its input closes the pipe. The caller checks the exit code.
    let _ = stdin.write_all(input);
    drop(stdin);
    child.wait_with_output().unwrap()
}

#[test]
fn following_continues_after_a_restart_of_the_node() {
    let mut broker = Broker::start(&[]).unwrap();
    ok(&broker, &["produce", "t", "-v", "before"]);
    let commands = [
        &["consume", "t", "-F"][..],
        &["replay", "stream", "t", "-w"],
    ];
    let mut readers = commands.map(|command| {
        let mut command = chronosctl(&broker, command);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let records = BufReader::new(child.stdout.take().unwrap()).lines();
        let warnings = BufReader::new(child.stderr.take().unwrap()).lines();
        (child, records, warnings)
    });
    for (_, records, _) in &mut readers {
        assert!(records.next().unwrap().unwrap().contains("before"));
    }
    broker.stop().unwrap();
    for (_, _, warnings) in &mut readers {
        let warning = warnings.next().unwrap().unwrap();
        assert!(warning.contains("to start again"), "{warning}");
    }
    broker.restart().unwrap();
    ok(&broker, &["produce", "t", "-v", "after"]);
    for (child, records, _) in &mut readers {
        assert!(records.next().unwrap().unwrap().contains("after"));
        child.kill().unwrap();
        child.wait().unwrap();
    }
}

/// Large and binary values are read back unchanged: with `consume`, with `replay`, and while they are held.
#[test]
fn large_and_binary_values_are_unchanged() {
    let broker = Broker::start(&[]).unwrap();
    ok(
        &broker,
        &["topic", "create", "t", "-c", "max.message.bytes=4000000"],
    );
    let large = vec![b'x'; 3_000_000];
    let lines = [&large, &b"\n\xff\x00\x80\ntext\r\n"[..]].concat();
    let done = with_input(&broker, &["produce", "t"], &lines);
    assert!(done.status.success(), "{done:?}");
    let whole = ["produce", "t", "--file", "-", "--deliver-after", "1h"];
    let done = with_input(&broker, &whole, b"\n\xff\n");
    assert!(done.status.success(), "{done:?}");

    for command in [&["consume", "t"][..], &["replay", "stream", "t"]] {
        let rows = ctl::rows(&broker, command).unwrap();
        assert_eq!(rows.len(), 3, "{command:?}");
        assert_eq!(rows[0]["value"].as_str().map(str::len), Some(large.len()));
        assert_eq!(rows[1]["value_base64"], "/wCA", "{command:?}");
        assert_eq!(rows[2]["value"], "text");
        assert!(rows[2].get("value_base64").is_none());
    }
    let held = ctl::rows(&broker, &["schedule", "list", "-t", "t"]).unwrap();
    assert_eq!(held[0]["value"], "0x0aff0a");
    assert_eq!(held[0]["value_base64"], "Cv8K");
    assert!(held[0]["due_ms"].as_i64().unwrap() > tool::now_ms());
    let one = ctl::rows(&broker, &["schedule", "get", "-t", "t", "3"]).unwrap();
    assert_eq!(one[0]["value_base64"], "Cv8K");
    assert_eq!(one[0]["due_ms"], held[0]["due_ms"]);
    let folder = broker.data_dir().join("1/partitions/t-0");
    let dump = ["wal", "dump", &folder.to_string_lossy(), "--records"];
    let dumped = ctl::text(&broker, &[&["-o", "json"], &dump[..]].concat()).unwrap();
    assert!(dumped.contains(r#""value_base64":"/wCA""#), "{dumped}");
}

/// The lines of a pipe are sent together. They keep their order, and a line that is too large is named.
#[test]
fn each_line_is_a_record() {
    let broker = Broker::start(&[]).unwrap();
    ok(
        &broker,
        &["topic", "create", "t", "-c", "max.message.bytes=20000"],
    );
    let lines: Vec<String> = (0..5_000).map(|number| number.to_string()).collect();
    let done = with_input(&broker, &["produce", "t"], lines.join("\n").as_bytes());
    assert!(done.status.success(), "{done:?}");
    assert_eq!(String::from_utf8_lossy(&done.stdout).lines().count(), 5_000);
    let records = ctl::rows(&broker, &["consume", "t"]).unwrap();
    assert!(records.iter().map(|record| &record["value"]).eq(&lines));

    let large = format!("small\n{}\n", "x".repeat(30_000));
    let done = with_input(&broker, &["produce", "t"], large.as_bytes());
    assert_eq!(done.status.code(), Some(1));
    assert_eq!(String::from_utf8_lossy(&done.stdout).lines().count(), 1);
    let why = String::from_utf8_lossy(&done.stderr);
    assert!(
        why.contains("line 2: cannot produce to t") && why.contains("max.message.bytes"),
        "{why}"
    );
}

/// `chronosctl topic list | head -0` closes the pipe before the command writes. The command succeeds, and prints no error.
#[test]
fn a_closed_pipe_ends_a_command_quietly() {
    let broker = Broker::start(&[]).unwrap();
    ok(&broker, &["produce", "t", "-v", "x"]);
    let partitions = broker.data_dir().join("1/partitions");
    let partitions = partitions.to_string_lossy();
    let closed = || {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        writer
    };
    let ctl = |args: &str| chronosctl(&broker, &args.split(' ').collect::<Vec<_>>());
    let node = |args: &str| {
        let mut command = Command::new(binary().unwrap());
        command.args(args.split(' '));
        command
    };
    let commands = [
        node("config print"),
        node("--help"),
        node(&format!("wal verify {partitions}")),
        ctl(&format!("wal verify {partitions}")),
        ctl(&format!("top -n 1 --http {}", broker.http)),
        ctl("--help"),
        ctl("completions bash"),
        ctl("topic list"),
        ctl("topic describe t -o yaml"),
        ctl("consume t"),
        ctl("replay stream t"),
        ctl("debug bundle -"),
        ctl("rpc"),
        ctl("rpc TopicService/ListTopics"),
    ];
    for mut command in commands {
        let done = command.stdout(closed()).output().unwrap();
        let said = String::from_utf8_lossy(&done.stderr);
        assert_eq!((done.status.code(), &*said), (Some(0), ""), "{command:?}");
    }
    // A failed command has its exit code even if standard error is closed.
    for mut command in [ctl("consume nosuch"), node("config print --set x=1")] {
        let done = command.stderr(closed()).output().unwrap();
        assert!(matches!(done.status.code(), Some(1 | 2)), "{command:?}");
    }
}

/// `chronosdb 2>&1 | head -1` closes standard error. The node must continue to work.
#[test]
fn a_node_works_without_a_reader_of_its_log() {
    let folder = tempfile::tempdir().unwrap();
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let free = "127.0.0.1:0";
    let mut node = Command::new(binary().unwrap())
        .arg("--data-dir")
        .arg(folder.path())
        .args([
            "--listen",
            free,
            "--http-listen",
            free,
            "--grpc-listen",
            free,
        ])
        .stdout(Stdio::piped())
        .stderr(writer)
        .spawn()
        .unwrap();
    let mut ready = String::new();
    let mut stdout = BufReader::new(node.stdout.take().unwrap());
    stdout.read_line(&mut ready).unwrap();
    assert!(ready.starts_with("ready kafka="), "{ready}");
    let pid = node.id().to_string();
    tool::run(Command::new("kill").arg(pid)).unwrap();
    assert_eq!(node.wait().unwrap().code(), Some(0));
}

#[test]
fn aliases_and_limits_of_zero_are_accepted() {
    let broker = Broker::start(&[]).unwrap();
    ok(&broker, &["produce", "t", "-v", "x"]);
    let count = |args: &[&str]| ctl::rows(&broker, args).unwrap().len();
    assert_eq!(count(&["consume", "t", "--from", "earliest"]), 1);
    assert_eq!(count(&["consume", "t", "--from", "latest"]), 0);
    assert_eq!(count(&["consume", "t", "-F", "-n", "0"]), 0);
    assert_eq!(count(&["replay", "stream", "t", "-n", "0"]), 0);
    assert_eq!(ok(&broker, &["top", "-n", "0", "--http", &broker.http]), "");
    let bundle = ctl::run(&broker, &["debug", "bundle", "-"]).unwrap();
    assert!(bundle.stdout.starts_with(&[0x1f, 0x8b]), "gzip: {bundle:?}");
}

#[test]
fn damage_is_found_by_wal_verify() {
    let mut broker = Broker::start(&[]).unwrap();
    ok(&broker, &["produce", "t", "-v", "one"]);
    ok(&broker, &["produce", "t", "-v", "two"]);
    broker.kill().unwrap();
    let folder = broker.data_dir().join("1/partitions/t-0");
    let segment = folder.join("segments/00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&segment, bytes).unwrap();
    let verify = ["-o", "json", "wal", "verify", &folder.to_string_lossy()];
    let output = ctl::run(&broker, &verify).unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(
        said.contains("checksum") && said.contains("at 64"),
        "{said}"
    );
    std::fs::remove_dir_all(folder.join("segments")).unwrap();
    let said = ctl::run(&broker, &verify).unwrap().stdout;
    assert!(String::from_utf8_lossy(&said).contains("there is no segment"));
    let folder = broker.data_dir();
    let why = ctl::refused(&broker, &["wal", "verify", &folder.to_string_lossy()]).unwrap();
    assert!(why.contains("has no partitions"), "{why}");
}

#[test]
fn settings_are_printed_with_where_they_came_from() {
    let print = |args: &[&str]| {
        let output = Command::new(binary().unwrap())
            .args(["config", "print"])
            .args(args)
            .env("CHRONOS_NUM_PARTITIONS", "7")
            .output()
            .unwrap();
        (
            output.status.code(),
            String::from_utf8_lossy(&output.stdout).into_owned(),
        )
    };
    let (code, printed) = print(&["--set", "message.max.bytes=9"]);
    assert_eq!(code, Some(0));
    for line in [
        "num.partitions = \"7\"  # environment",
        "message.max.bytes = \"9\"  # --set",
        "flush.policy = \"ack\"  # default",
    ] {
        assert!(printed.contains(line), "{line}: {printed}");
    }
    let (code, _) = print(&["--set", "message.max.bytes=x"]);
    assert_eq!(code, Some(2));
}

/// `chronosctl consume` must show the records of all partitions.
#[test]
fn all_partitions_are_read_unless_one_is_named() {
    let broker = Broker::start(&[]).unwrap();
    ok(&broker, &["topic", "create", "three", "-p", "3"]);
    for partition in ["0", "2", "2"] {
        ok(
            &broker,
            &["produce", "three", "-v", partition, "-p", partition],
        );
    }
    let read = |args: &[&str]| ctl::rows(&broker, &[&["consume", "three"], args].concat()).unwrap();
    let place = |row: &Value| format!("{} {} {}", row["partition"], row["offset"], row["value"]);
    let mut all: Vec<String> = read(&[]).iter().map(place).collect();
    all.sort();
    assert_eq!(all, [r#"0 0 "0""#, r#"2 0 "2""#, r#"2 1 "2""#]);
    assert_eq!(read(&["-p", "2"]).len(), 2);
    assert_eq!(read(&["-p", "1"]).len(), 0);
    let missing = ctl::refused(&broker, &["consume", "nosuch", "-F"]).unwrap();
    assert!(missing.contains("there is no topic nosuch"), "{missing}");
    let beyond = ctl::refused(&broker, &["consume", "three", "-p", "3"]).unwrap();
    let why = "it has 3, numbered from 0";
    assert!(beyond.contains(why), "{beyond}");
}

/// After a graceful stop, the next start has nothing to recover.
#[test]
fn a_start_after_sigterm_recovers_nothing() {
    let mut broker = Broker::start(&[]).unwrap();
    for i in 0..20 {
        ok(&broker, &["produce", "t", "-v", &i.to_string()]);
    }
    assert_eq!(broker.stop().unwrap().code(), Some(0));
    broker.restart().unwrap();
    assert!(!broker.log().contains("log recovered"), "{}", broker.log());
    let consumed = ok(&broker, &["consume", "t", "-o", "json"]);
    assert_eq!(consumed.lines().count(), 20);
}

/// The node must apply changed dynamic settings after SIGHUP and after `chronosctl config reload`. If one setting is
/// wrong, none may change.
#[tokio::test]
async fn dynamic_settings_are_reloaded() {
    let broker = Broker::start_with_config("log.retention.ms = 3600000\n").unwrap();
    let write = |text: &str| std::fs::write(broker.config_path(), text).unwrap();
    let retention = || {
        let rows = ctl::rows(&broker, &["config", "get", "log.retention.ms"]).unwrap();
        rows[0]["value"].as_str().unwrap().to_owned()
    };
    assert_eq!(retention(), "3600000");
    write("log.retention.ms = 7200000\nlog.dirs = \"/nowhere\"\n");
    let would = ctl::rows(&broker, &["config", "reload", "--dry-run"]).unwrap();
    assert_eq!(would.len(), 1, "a flag wins over the file: {would:?}");
    assert_eq!(retention(), "3600000");
    let pid = broker.pid().to_string();
    tool::run(Command::new("kill").args(["-HUP", &pid])).unwrap();
    tool::eventually(Duration::from_secs(10), || {
        anyhow::ensure!(retention() == "7200000");
        Ok(())
    })
    .await
    .unwrap();
    // A topic without a value of its own gets the new one at once.
    ok(&broker, &["topic", "create", "t"]);
    let described = ok(&broker, &["topic", "describe", "t", "-o", "json"]);
    assert!(
        described.contains("\"retention.ms\":\"7200000\""),
        "{described}"
    );
    write("log.retention.ms = 1\nno.such = 1\n");
    let why = ctl::refused(&broker, &["config", "reload"]).unwrap();
    assert!(why.contains("unknown setting no.such"), "{why}");
    assert_eq!(retention(), "7200000");
}

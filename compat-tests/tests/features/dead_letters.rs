//! Runs the commands of docs/using/delivery.md for retries and dead letters on one node.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a test that cannot continue has failed"
)]

use std::{
    net::TcpStream,
    process::{Command, Output},
    time::Duration,
};

use anyhow::{Context, ensure};
use bytes::Bytes;
use compat_tests::{
    cluster::{Broker, binary},
    ctl,
    tool::eventually,
    wire::{self, Reaction},
};
use kafka_protocol::{
    messages::{
        FindCoordinatorRequest, ResponseHeader, ShareFetchRequest, ShareGroupHeartbeatRequest,
        share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic},
    },
    protocol::{Decodable, Request, StrBytes},
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(30);
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

/// Sends a request in a flexible version.
fn ask<R: Request>(stream: &mut TcpStream, version: i16, request: &R) -> R::Response {
    // The header ends with the number of its tagged fields.
    let mut body = vec![0_u8];
    request.encode(&mut body, version).unwrap();
    let frame = wire::frame(R::KEY, version, &body);
    let Reaction::Answered(response) = wire::ask(stream, &frame).unwrap() else {
        panic!("API {} gets no response", R::KEY);
    };
    let mut response = Bytes::from(response);
    ResponseHeader::decode(&mut response, 1).unwrap();
    R::Response::decode(&mut response, version).unwrap()
}

/// A member of the group `mailers` that fetches from `mails`.
struct Worker {
    stream: TcpStream,
    next: ShareFetchRequest,
}

impl Worker {
    async fn join(node: &Broker) -> Self {
        let [group, member, topic] = ["mailers", "m", "mails"].map(StrBytes::from_static_str);
        let mut stream = TcpStream::connect(&node.kafka).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let find = FindCoordinatorRequest::default().with_key(group.clone());
        ask(&mut stream, 3, &find);
        let mut heartbeat = ShareGroupHeartbeatRequest::default()
            .with_group_id(group.clone().into())
            .with_member_id(member.clone())
            .with_subscribed_topic_names(Some(vec![topic.into()]));
        let assigned = eventually(TIMEOUT, || {
            let response = ask(&mut stream, 1, &heartbeat);
            ensure!(response.error_code == 0, "{response:?}");
            heartbeat.member_epoch = response.member_epoch;
            let topics = response.assignment.unwrap_or_default().topic_partitions;
            Ok(topics.first().context("no assignment")?.topic_id)
        });
        let topic = FetchTopic::default()
            .with_topic_id(assigned.await.unwrap())
            .with_partitions(vec![FetchPartition::default()]);
        let next = ShareFetchRequest::default()
            .with_group_id(Some(group.into()))
            .with_member_id(Some(member))
            .with_max_wait_ms(200)
            .with_topics(vec![topic]);
        Self { stream, next }
    }

    /// Waits for the record at offset 0, acknowledges it, and returns its delivery count.
    async fn take(&mut self, acknowledge_type: i8) -> i16 {
        let count = eventually(TIMEOUT, || self.fetch(1, Vec::new()).context("no record"));
        let count = count.await.unwrap();
        let batch = AcknowledgementBatch::default().with_acknowledge_types(vec![acknowledge_type]);
        self.fetch(0, vec![batch]);
        count
    }

    /// Returns the delivery count of the first acquired record.
    fn fetch(&mut self, max_records: i32, batches: Vec<AcknowledgementBatch>) -> Option<i16> {
        self.next.max_records = max_records;
        self.next.topics[0].partitions[0].acknowledgement_batches = batches;
        let response = ask(&mut self.stream, 1, &self.next);
        self.next.share_session_epoch += 1;
        assert_eq!(response.error_code, 0);
        let partition = response.responses.first()?.partitions.first()?;
        assert_eq!(partition.acknowledge_error_code, 0);
        Some(partition.acquired_records.first()?.delivery_count)
    }
}

fn rows(node: &Broker, line: &str) -> Vec<Value> {
    ctl::rows(node, &line.split(' ').collect::<Vec<_>>()).unwrap()
}

fn assert_refused(node: &Broker, line: &str, reason: &str) {
    let output = ctl::refused(node, &line.split(' ').collect::<Vec<_>>()).unwrap();
    assert!(output.contains(reason), "{line}: {output}");
}

/// Runs a command, and fails unless one of its rows has these fields.
fn find_row(node: &Broker, line: &str, fields: &Value) -> anyhow::Result<()> {
    let (rows, fields) = (rows(node, line), fields.as_object().unwrap());
    let matches = |row: &Value| fields.iter().all(|(key, value)| row[key] == *value);
    ensure!(
        rows.iter().any(matches),
        "{line}: no {fields:?} in {rows:?}"
    );
    Ok(())
}

#[tokio::test]
async fn a_dead_letter_is_listed_redriven_and_purged() {
    let node = &Broker::start(&["share.coordinator.state.topic.num.partitions=1"]).unwrap();
    let check = |line: &str, fields: Value| find_row(node, line, &fields).unwrap();
    let wait_for_progress = async |fields: Value| {
        let described = || find_row(node, "group describe mailers", &fields);
        eventually(TIMEOUT, described).await.unwrap();
    };

    let setup = "group setup mailers --from earliest --backoff 1s --dead-letter-topic dlq.mailers";
    assert_refused(node, &format!("{setup} --tries 99"), "count.limit");
    assert_refused(node, "group setup mailers --dead-letter-topic x", "dlq.");
    assert_refused(node, "group setup mailers --reset tries", "no setting");
    assert!(rows(node, "topic list").is_empty());
    rows(node, &format!("{setup} --tries 5"));
    check(
        "group setup mailers --jitter 0",
        json!({"setting": "chronos.share.retry.backoff.ms", "value": "1000", "source": "group"}),
    );

    rows(node, "topic create mails -p 1");
    rows(node, "produce mails --key ada -v hello");
    let mut worker = Worker::join(node).await;
    assert_eq!(worker.take(RELEASE).await, 1);
    wait_for_progress(json!({"committed": 0, "end": 1, "lag": 1, "tries": 1, "waiting": 1})).await;
    check("group list", json!({"group": "mailers", "lag": 1}));
    assert_eq!(worker.take(REJECT).await, 2);
    let finished = json!({"committed": 1, "lag": 0, "unsent_dead_letters": 0});
    wait_for_progress(finished.clone()).await;

    check(
        "dlq list dlq.mailers",
        json!({"position": "0:0", "group": "mailers", "source_topic": "mails", "source_offset": 0, "tries": 2}),
    );
    check(
        "dlq show dlq.mailers 0:0",
        json!({"key": "ada", "value": "hello", "reason": "rejected by a member"}),
    );
    assert!(rows(node, "dlq list dlq.mailers --group other").is_empty());
    assert_refused(node, "dlq redrive dlq.mailers 0:0 0:9", "no record at 0:9");
    assert_refused(node, "dlq redrive dlq.mailers 0:0 -g x", "no dead letter");
    check("dlq redrive dlq.mailers 0:0 0:0", json!({"redriven": 1}));
    check("dlq redrive dlq.mailers 0:0", json!({"unfinished": 1}));
    assert_eq!(worker.take(REJECT).await, 1);
    wait_for_progress(finished.clone()).await;

    // The source record has two dead letters now.
    rows(node, "produce dlq.mailers -v other");
    assert_eq!(rows(node, "dlq list dlq.mailers").len(), 2);
    assert_eq!(rows(node, "dlq list dlq.mailers --limit 1").len(), 1);
    check(
        "dlq redrive dlq.mailers --all",
        json!({"redriven": 1, "unfinished": 0, "skipped": 1}),
    );
    assert_eq!(worker.take(REJECT).await, 1);
    wait_for_progress(finished).await;
    rows(node, "topic trim mails -p 0 --before 1");
    check(
        "dlq redrive dlq.mailers --all",
        json!({"redriven": 1, "already_redriven": 2}),
    );
    assert!(rows(node, "dlq list dlq.mailers --open").is_empty());

    rows(node, "produce mails -v other");
    assert_refused(node, "dlq redrive mails --all", "no dead letter");
    assert_refused(node, "dlq purge mails --yes", "not a dead-letter topic");
    assert_refused(node, "dlq purge dlq.mailers", "confirm it with --yes");
    rows(node, "dlq purge dlq.mailers --yes");
    assert!(rows(node, "dlq list dlq.mailers").is_empty());
}

/// Starts a node whose group `mailers` will get these values from `mails`.
fn node_with_queue(values: &[&str]) -> Broker {
    let node = Broker::start(&["share.coordinator.state.topic.num.partitions=1"]).unwrap();
    rows(&node, "group setup mailers --from earliest --backoff 1h");
    rows(&node, "topic create mails -p 1");
    for value in values {
        rows(&node, &format!("produce mails -v {value}"));
    }
    node
}

/// Runs a shell script for up to two records. `env` starts the worker, and can set how it handles signals.
fn work(node: &Broker, env_options: &[&str], script: &str) -> Output {
    Command::new("env")
        .args(env_options)
        .arg(binary().unwrap().with_file_name("chronosctl"))
        .args(["--admin", &node.grpc])
        .args("work mails --group mailers --count 2 -- sh -c".split(' '))
        .arg(script)
        .output()
        .unwrap()
}

#[test]
fn the_command_of_a_killed_worker_reads_the_whole_value() {
    let node = node_with_queue(&[&"x".repeat(100_000)]);
    let done = work(&node, &[], "kill -KILL $PPID; sleep 0.2; wc -c");
    assert_eq!(String::from_utf8_lossy(&done.stdout), "100000\n");
}

#[test]
fn sighup_stops_a_worker_after_its_answer_unless_it_is_ignored() {
    let node = node_with_queue(&["a", "b", "c"]);
    let script = "kill -HUP $PPID; sleep 0.2; kill -HUP $PPID; sleep 0.2; cat";
    for (option, values, lag) in [
        ("--default-signal=HUP", "a", 2),
        ("--ignore-signal=HUP", "bc", 0),
    ] {
        let done = work(&node, &[option], script);
        assert!(done.status.success(), "{done:?}");
        assert_eq!(String::from_utf8_lossy(&done.stdout), values);
        find_row(&node, "group describe mailers", &json!({"lag": lag})).unwrap();
    }
}

#[test]
fn seek_resets_a_share_group_and_drops_its_waits() {
    let node = node_with_queue(&["a", "b"]);
    assert!(work(&node, &[], "false").status.success());
    let note = "unfinished records to skip, at most: 1; waits to drop: 2";
    let moved = json!({"before": 0, "after": 1, "done": true, "note": note});
    find_row(&node, "group seek mailers --shift 1", &moved).unwrap();
    rows(&node, "produce mails -v c");
    let done = work(&node, &[], "cat; echo $RECORD_TRY");
    assert_eq!(String::from_utf8_lossy(&done.stdout), "b1\nc1\n");
    let note = json!({"note": "finished records to get again, at most: 3"});
    find_row(&node, "group seek mailers --to 0 --dry-run", &note).unwrap();
    let reset = r#"rpc GroupService/ResetGroupOffsets {"group_id":"mailers","offset":0}"#;
    assert_refused(&node, reset, "is a share group");
}

#[test]
fn seek_creates_a_share_group_that_is_only_set_up() {
    let node = node_with_queue(&["a", "b", "c"]);
    rows(&node, "group seek mailers -t mails --to 1");
    assert_eq!(work(&node, &[], "cat").stdout, b"bc");
}

#[test]
fn a_signal_that_arrives_twice_kills_no_command() {
    let node = node_with_queue(&["a"]);
    let done = work(
        &node,
        &[],
        "kill -TERM $PPID; kill -INT $PPID; sleep 0.5; cat",
    );
    assert_eq!(done.stdout, b"a", "{done:?}");
}

#[tokio::test]
async fn a_redrive_waits_for_a_group_with_too_many_parked_records() {
    let node = node_with_queue(&["a", "b"]);
    rows(
        &node,
        "group setup mailers --dead-letter-topic dlq.mailers --set chronos.share.parked.max=1",
    );
    assert!(work(&node, &[], "exit 65").status.success());
    let finished = || find_row(&node, "group describe mailers", &json!({"lag": 0}));
    eventually(TIMEOUT, finished).await.unwrap();
    std::thread::scope(|scope| {
        let redrive = scope.spawn(|| rows(&node, "dlq redrive dlq.mailers --all"));
        assert_eq!(work(&node, &[], "cat").stdout, b"ab");
        assert_eq!(redrive.join().unwrap()[0]["redriven"], 2);
    });
}

#[test]
fn setup_names_a_limit_and_a_consumer_group() {
    let node = node_with_queue(&[]);
    rows(&node, "group seek readers -t mails --to 0");
    for (line, text) in [
        ("mailers --tries 20", "which is 10"),
        ("mailers --lock 5m", "which is 60000"),
        ("mailers --backoff 30d", "which is 7 days"),
        ("readers --tries 3", "readers is a consumer group"),
    ] {
        let arguments: Vec<_> = ["group", "setup"]
            .into_iter()
            .chain(line.split(' '))
            .collect();
        let done = ctl::run(&node, &arguments).unwrap();
        assert!(
            String::from_utf8_lossy(&done.stderr).contains(text),
            "{done:?}"
        );
    }
}

#[tokio::test]
async fn top_shows_waiting_records_and_unsent_dead_letters() {
    let node = node_with_queue(&["1", "65", "0"]);
    rows(&node, "group setup mailers --dead-letter-topic dlq.mailers");
    ctl::text(&node, &["topic", "delete", "dlq.mailers"]).unwrap();
    assert!(work(&node, &[], "exit $(cat)").status.success());
    let shown = eventually(TIMEOUT, || {
        let screen = ctl::text(&node, &["top", "-n", "1", "--http", &node.http])?;
        let words = screen.split_whitespace().collect::<Vec<_>>().join(" ");
        // The row ends with the date of the next try.
        for text in [
            "mailers 3 1 1 20",
            "mails-0, offset 0, failed tries 1",
            "dlq.mailers does not exist",
        ] {
            ensure!(words.contains(text), "{text}: {screen}");
        }
        Ok(())
    });
    shown.await.unwrap();
}

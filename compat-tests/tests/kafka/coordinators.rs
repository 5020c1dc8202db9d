//! Checks groups and transactions while the node is loading them, and with invalid requests.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test that cannot go on has failed"
)]

use std::{net::TcpStream, time::Duration};

use compat_tests::{
    client,
    cluster::Broker,
    failing_calls::FailingCalls,
    tool,
    wire::{Reaction, ask, frame},
};

const TIMEOUT: Duration = Duration::from_secs(30);
const OFFSET_COMMIT: i16 = 8;
const OFFSET_FETCH: i16 = 9;
const FIND_COORDINATOR: i16 = 10;
const HEARTBEAT: i16 = 12;
const SYNC_GROUP: i16 = 14;
const LIST_GROUPS: i16 = 16;
const END_TXN: i16 = 26;
const LOADING: i16 = 14;

fn string(text: &str) -> Vec<u8> {
    let length = i16::try_from(text.len()).unwrap();
    [&length.to_be_bytes(), text.as_bytes()].concat()
}

/// Returns the response without its correlation id.
fn answer(stream: &mut TcpStream, api: i16, version: i16, body: &[u8]) -> Vec<u8> {
    match ask(stream, &frame(api, version, body)).unwrap() {
        Reaction::Answered(answer) => answer.get(4..).unwrap().to_vec(),
        other => panic!("{api}: {other:?}"),
    }
}

/// Returns the error code of a response, for an API whose version 0 begins with the error code.
fn code(stream: &mut TcpStream, api: i16, body: &[u8]) -> i16 {
    let answer = answer(stream, api, 0, body);
    i16::from_be_bytes(answer.get(..2).unwrap().try_into().unwrap())
}

fn connect(broker: &Broker) -> TcpStream {
    let stream = TcpStream::connect(&broker.kafka).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

/// Creates the topic of a coordinator: 0 for groups, 1 for transactions.
async fn coordinator(stream: &mut TcpStream, kind: u8) {
    let body = [string("any"), vec![kind]].concat();
    tool::eventually(TIMEOUT, || {
        let answer = answer(stream, FIND_COORDINATOR, 1, &body);
        anyhow::ensure!(answer.get(4..6) == Some(&[0, 0]), "{answer:?}");
        Ok(())
    })
    .await
    .unwrap();
}

/// Clients treat the error "loading" as fatal in the responses to Heartbeat and SyncGroup.
#[tokio::test]
async fn members_get_no_fatal_error_while_groups_are_loading() {
    let mut broker = Broker::start(&["offsets.topic.num.partitions=1"]).unwrap();
    client::create_topic(&broker.kafka, "t", &[]).await.unwrap();
    let mut stream = connect(&broker);
    coordinator(&mut stream, 0).await;
    // The same partition 20,000 times: each commit is a record that must be loaded.
    let (offset, count) = (&[&[0u8; 4][..], &[0; 8], &[0; 2]].concat(), 20_000);
    let mut body = [string("other"), vec![255; 4], string(""), vec![255; 8]].concat();
    body.extend_from_slice(&[&[0, 0, 0, 1][..], &string("t")].concat());
    body.extend_from_slice(&i32::try_from(count).unwrap().to_be_bytes());
    body.extend_from_slice(&offset.repeat(count));
    for _ in 0..10 {
        answer(&mut stream, OFFSET_COMMIT, 2, &body);
    }
    broker.kill().unwrap();
    broker.restart().unwrap();
    let mut stream = connect(&broker);
    let member = [string("g"), vec![0, 0, 0, 1], string("m")].concat();
    let sync = [&member[..], &[0; 4]].concat();
    while code(&mut stream, LIST_GROUPS, b"") == LOADING {
        assert_ne!(code(&mut stream, HEARTBEAT, &member), LOADING);
        assert_ne!(code(&mut stream, SYNC_GROUP, &sync), LOADING);
    }
}

#[tokio::test]
async fn ends_of_unknown_transactions_use_no_memory() {
    const NAME: usize = 30_000;
    const COUNT: usize = 1_000;
    let broker = Broker::start(&["transaction.state.log.num.partitions=1"]).unwrap();
    let mut stream = connect(&broker);
    coordinator(&mut stream, 1).await;
    let mut end = |count: usize| {
        for number in 0..count {
            let id = format!("{number:0NAME$}");
            let body = [string(&id), vec![0; 8 + 2 + 1]].concat();
            let answer = answer(&mut stream, END_TXN, 1, &body);
            // The error code must be INVALID_PRODUCER_ID_MAPPING.
            assert_eq!(answer.get(4..6), Some(&[0, 49][..]));
        }
    };
    end(100);
    let before = broker.resident_bytes();
    end(COUNT);
    let grown = broker.resident_bytes().saturating_sub(before);
    assert!(grown < (NAME * COUNT / 2) as u64, "memory grew by {grown}");
}

/// Commits an offset of partition 0 for a group without members. Returns the error code.
fn commit(stream: &mut TcpStream, group: &str, topic: &str, offset: i64) -> i16 {
    let no_member = [vec![255; 4], string(""), vec![255; 8]].concat();
    let topic = [&[0, 0, 0, 1][..], &string(topic), &[0, 0, 0, 1]].concat();
    let partition = [&[0; 4][..], &offset.to_be_bytes(), &string("")].concat();
    let body = [string(group), no_member, topic, partition].concat();
    let answer = answer(stream, OFFSET_COMMIT, 2, &body);
    i16::from_be_bytes(answer.last_chunk().copied().unwrap())
}

/// Returns the offset that a group committed for partition 0, or -1.
fn committed(stream: &mut TcpStream, group: &str, topic: &str) -> i64 {
    let partition = [0, 0, 0, 1, 0, 0, 0, 0];
    let topics = [&[0, 0, 0, 1][..], &string(topic), &partition].concat();
    let answer = answer(stream, OFFSET_FETCH, 1, &[string(group), topics].concat());
    // The response ends with the offset, empty metadata and an error code.
    let end = answer.len() - 4;
    i64::from_be_bytes(answer.get(end - 8..end).unwrap().try_into().unwrap())
}

/// One partition of `__consumer_offsets` cannot be written any more. The others must not remove the offsets of a
/// deleted topic again and again.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_topic_keeps_its_offsets_if_old_ones_cannot_be_removed() {
    // The hashes of these names are odd and even, so each group is in another partition.
    let (failing, healthy) = ("a", "b");
    let broker = Broker::start(&["offsets.topic.num.partitions=2"]).unwrap();
    let create = |topic| client::create_topic(&broker.kafka, topic, &[]);
    create("jobs").await.unwrap();
    create("other").await.unwrap();
    let mut stream = connect(&broker);
    coordinator(&mut stream, 0).await;
    for group in [failing, healthy] {
        tool::eventually(TIMEOUT, || {
            let code = commit(&mut stream, group, "jobs", 500);
            anyhow::ensure!(code == 0, "{code}");
            Ok(())
        })
        .await
        .unwrap();
    }
    assert_eq!(commit(&mut stream, healthy, "other", 7), 0);
    let strace = FailingCalls::attach(broker.pid(), "fdatasync", "EIO");
    let Some(strace) = strace else {
        return;
    };
    assert_ne!(commit(&mut stream, failing, "jobs", 501), 0);
    drop(strace);
    client::delete_topic(&broker.kafka, "jobs").await.unwrap();
    create("jobs").await.unwrap();
    let is_removed = |stream: &mut TcpStream, topic| {
        let offset = committed(stream, healthy, topic);
        anyhow::ensure!(offset == -1, "{topic}: {offset}");
        Ok(())
    };
    tool::eventually(TIMEOUT, || is_removed(&mut stream, "jobs"))
        .await
        .unwrap();
    assert_eq!(committed(&mut stream, failing, "jobs"), -1);
    assert_eq!(commit(&mut stream, healthy, "jobs", 3), 0);
    // Deleting another topic makes the node search for deleted topics again.
    client::delete_topic(&broker.kafka, "other").await.unwrap();
    tool::eventually(TIMEOUT, || is_removed(&mut stream, "other"))
        .await
        .unwrap();
    assert_eq!(committed(&mut stream, healthy, "jobs"), 3);
}

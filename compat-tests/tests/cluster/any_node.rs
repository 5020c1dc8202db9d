//! Runs `chronosctl` against a node of a cluster that leads nothing of what the commands ask about.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test that cannot go on has failed"
)]

use std::time::Duration;

use compat_tests::{client, cluster::Broker, ctl, nodes::Nodes, tool};
use rdkafka::{
    ClientConfig,
    admin::{AdminClient, AdminOptions, NewTopic, TopicReplication},
    message::{Header, OwnedHeaders},
    producer::FutureRecord,
};
use serde_json::{Value, json};

const TOPIC: &str = "orders";
const PARTITIONS: i32 = 4;
const TIMEOUT: Duration = Duration::from_secs(20);
const HOUR_MS: i64 = 3_600_000;

/// Starts three nodes, and creates a topic that only the first two lead.
async fn start() -> Nodes {
    let cluster = Nodes::start(&[]).unwrap();
    let admin: AdminClient<_> = ClientConfig::new()
        .set("bootstrap.servers", cluster.bootstrap())
        .create()
        .unwrap();
    // The first replica leads.
    let replicas: [&[i32]; 4] = [&[1, 2, 3], &[2, 1, 3], &[1, 3, 2], &[2, 3, 1]];
    let topic = NewTopic::new(TOPIC, PARTITIONS, TopicReplication::Variable(&replicas))
        .set("chronos.dedup.window.ms", "600000");
    let created = admin.create_topics([&topic], &AdminOptions::new()).await;
    created.unwrap().remove(0).unwrap();
    cluster.in_sync().await.unwrap();
    cluster
}

/// Produces a record to each partition in turn. The value is the number of the record, which is also its message id. With `held`, it is due in so many
/// hours.
async fn produce(bootstrap: &str, numbers: std::ops::Range<i32>, held: bool) -> Vec<i64> {
    let producer = client::producer(bootstrap, TIMEOUT).unwrap();
    let mut offsets = Vec::new();
    for number in numbers {
        let text = number.to_string();
        let mut headers = OwnedHeaders::new().insert(Header {
            key: "chronos-message-id",
            value: Some(&text),
        });
        if held {
            let due = (tool::now_ms() + HOUR_MS * i64::from(number)).to_string();
            headers = headers.insert(Header {
                key: "chronos-deliver-at",
                value: Some(&due),
            });
        }
        let record = FutureRecord::to(TOPIC)
            .key(&text)
            .partition(number % PARTITIONS)
            .payload(&text)
            .headers(headers);
        offsets.push(producer.send(record, TIMEOUT).await.unwrap().offset);
    }
    offsets
}

fn rows(node: &Broker, args: &str) -> Vec<Value> {
    ctl::rows(node, &args.split_whitespace().collect::<Vec<_>>()).unwrap()
}

fn rpc(node: &Broker, method: &str, body: &Value) -> Value {
    let said = ctl::rows(node, &["rpc", method, &body.to_string()]).unwrap();
    said[0].clone()
}

fn column<'a>(rows: &'a [Value], name: &str) -> Vec<&'a Value> {
    rows.iter().map(|row| &row[name]).collect()
}

// pytest: slow
#[tokio::test(flavor = "multi_thread")]
async fn every_command_works_against_any_node() {
    let cluster = start().await;
    let bootstrap = cluster.bootstrap();
    produce(&bootstrap, 0..40, false).await;
    let held = produce(&bootstrap, 40..60, true).await;
    let node = &cluster.brokers[2];

    held_records(node, &held).await;
    message_ids(node);
    topics(node);
    replays(node, &bootstrap).await;
    groups(node);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_partition_does_not_keep_back_the_others_in_a_stream_that_waits() {
    let cluster = start().await;
    let bootstrap = cluster.bootstrap();
    produce(&bootstrap, 0..2, false).await;
    let busy = tokio::spawn(async move {
        let producer = client::producer(&bootstrap, TIMEOUT).unwrap();
        loop {
            let record = FutureRecord::<(), _>::to(TOPIC).partition(0).payload("0");
            producer.send(record, TIMEOUT).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    let streamed = rows(&cluster.brokers[2], "replay stream orders -w -n 150");
    busy.abort();
    assert!(column(&streamed, "value").contains(&&json!("1")));
}

async fn held_records(node: &Broker, held: &[i64]) {
    let listed = rows(node, "schedule list -t orders");
    assert_eq!(listed.len(), 20, "{listed:?}");
    let partitions: Vec<_> = (0..20).map(|n| json!(n % PARTITIONS)).collect();
    assert!(column(&listed, "partition").into_iter().eq(&partitions));
    // The records of several small pages are the same, in the same order.
    let mut pages = Vec::new();
    let mut token = json!("");
    loop {
        let body = json!({"filter": {"topic": TOPIC}, "pageSize": 3, "pageToken": token});
        let page = rpc(node, "ScheduleService/ListScheduledMessages", &body);
        let messages = page["messages"].as_array().unwrap();
        assert!(messages.len() <= 3);
        pages.extend(messages.iter().map(|m| m["scheduleId"].clone()));
        token = page["nextPageToken"].clone();
        if token.as_str().is_none_or(str::is_empty) {
            break;
        }
    }
    let ids: Vec<_> = held.iter().map(|id| json!(id.to_string())).collect();
    assert_eq!(pages, ids);

    let (first, second) = (held[1].to_string(), held[2].to_string());
    let got = rows(node, &format!("schedule get -t orders -p 1 {first}"));
    assert_eq!(got.len(), 1);
    rows(
        node,
        &format!("schedule reschedule -t orders -p 1 {first} +90h"),
    );
    rows(node, &format!("schedule cancel -t orders -p 1 {first}"));
    rows(node, &format!("schedule fire -t orders -p 2 {second}"));
    let gone = ["schedule", "get", "-t", TOPIC, "-p", "1", &first];
    ctl::refused(node, &gone).unwrap();
    tool::eventually(TIMEOUT, || {
        let stats = rpc(
            node,
            "ScheduleService/GetScheduleStats",
            &json!({"topic": TOPIC}),
        );
        anyhow::ensure!(stats["pending"] == "18", "{stats}");
        Ok(())
    })
    .await
    .unwrap();
    let all = rpc(node, "ScheduleService/GetScheduleStats", &json!({}));
    assert_eq!(
        (&all["pending"], &all["unavailablePartitions"]),
        (&json!("18"), &json!(0))
    );
    let watched = rows(node, "schedule watch -t orders -n 2 -i 100ms");
    assert_eq!(column(&watched, "pending"), [18, 18]);
    let body = json!({"filter": {"topic": TOPIC, "partitions": [0, 1]}});
    let cancelled = rpc(node, "ScheduleService/BatchCancelScheduledMessages", &body);
    assert_eq!(cancelled["cancelled"], "9", "{cancelled}");
}

fn message_ids(node: &Broker) {
    let found = rows(node, "dedup lookup orders 7");
    assert_eq!(column(&found, "partition"), [3]);
    assert_eq!(rows(node, "dedup check orders 7 -p 3")[0]["state"], "taken");
    rows(node, "dedup forget orders 7 -p 3");
    assert_eq!(rows(node, "dedup check orders 7 -p 3")[0]["state"], "free");
    let stats = rpc(node, "DedupService/GetDedupStats", &json!({"topic": TOPIC}));
    assert_eq!(stats["topics"][0]["misses"], "60", "{stats}");
}

fn topics(node: &Broker) {
    let topic = rpc(node, "TopicService/GetTopic", &json!({"topic": TOPIC}));
    let topic = &topic["topic"];
    assert_eq!(
        (&topic["held"], &topic["unavailablePartitions"]),
        (&json!("9"), &json!(0))
    );
    let listed = rpc(node, "TopicService/ListTopics", &json!({}));
    assert_eq!(listed["topics"][0]["held"], "9");
    let listed = rpc(
        node,
        "TopicService/ListPartitions",
        &json!({"topic": TOPIC}),
    );
    let partitions = listed["partitions"].as_array().unwrap();
    assert_eq!(column(partitions, "held"), ["0", "0", "4", "5"]);
    let body = json!({"topic": TOPIC, "partition": 3});
    let one = rpc(node, "TopicService/GetPartition", &body);
    assert_eq!(one["partition"], partitions[3]);

    let offsets = rows(node, "topic offsets orders --time -1h");
    assert_eq!(column(&offsets, "offset"), [0, 0, 0, 0]);
    rows(node, "topic trim orders -p 0 --before 2");
    let offsets = rows(node, "topic offsets orders --time -1h");
    assert_eq!(column(&offsets, "offset"), [2, 0, 0, 0]);
}

async fn replays(node: &Broker, bootstrap: &str) {
    let estimated = rows(node, "replay estimate orders");
    assert!(!estimated.is_empty());
    let values = |args: &str| -> Vec<i64> {
        let rows = rows(node, &format!("replay stream orders {args}"));
        let values = rows
            .iter()
            .map(|row| row["value"].as_str().unwrap().parse());
        values.collect::<Result<_, _>>().unwrap()
    };
    // Number 42 was delivered early. Two records of partition 0 were deleted.
    let by_partition: Vec<i64> = (0..4)
        .flat_map(|partition| (0..40).filter(move |number| number % 4 == partition))
        .filter(|number| ![0, 4].contains(number))
        .collect();
    let mut delivered = by_partition.clone();
    delivered.insert(28, 42);
    assert_eq!(values(""), delivered);
    assert_eq!(values("-n 15"), delivered[..15]);
    assert_eq!(values("-p 1 -p 2"), delivered[8..29]);
    let in_time: Vec<i64> = (0..40).filter(|number| ![0, 4].contains(number)).collect();
    let merged = values("--merged");
    let merged: Vec<_> = merged.into_iter().filter(|number| *number != 42).collect();
    assert_eq!(merged, in_time);
    let all = values("--include-pending");
    let held = (43..60).filter(|number| number % 4 > 1);
    delivered.extend(held);
    assert_eq!(all, delivered);
    assert_eq!(values("--include-pending --message-id 43"), [43]);

    // A stream that is resumed after each response has all records once.
    let mut token = json!("");
    let mut resumed = Vec::new();
    while resumed.len() < 30 {
        let body = json!({"topic": TOPIC, "order": "REPLAY_ORDER_MERGED_BY_TIME", "limit": "30", "resumeToken": token});
        let response = rpc(node, "ReplayService/StreamReplay", &body);
        let records = response["records"].as_array().unwrap();
        let places = records.iter();
        let places = places.map(|r| format!("{}-{}", r["partition"], r["offset"]));
        resumed.extend(places);
        token = response["resumeToken"].clone();
    }
    let distinct: std::collections::BTreeSet<_> = resumed.iter().collect();
    assert_eq!((distinct.len(), resumed.len()), (30, 30));

    // A stream that waits gets the records of all leaders.
    let mut waiting = {
        let args = ["replay", "stream", TOPIC, "-w", "-n", "47"];
        let (node, args) = (node.grpc.clone(), args.map(str::to_owned));
        tokio::task::spawn_blocking(move || {
            let binary = compat_tests::cluster::binary().unwrap();
            let mut command = std::process::Command::new("timeout");
            command.arg("30").arg(binary.with_file_name("chronosctl"));
            command.args(["--admin", &node]).args(args).output()
        })
    };
    let early = tokio::time::timeout(Duration::from_secs(2), &mut waiting).await;
    assert!(early.is_err(), "{early:?}");
    produce(bootstrap, 100..108, false).await;
    let output = waiting.await.unwrap().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn groups(node: &Broker) {
    // The coordinators of these groups are different nodes.
    let names: Vec<_> = (0..6).map(|n| format!("group-{n}")).collect();
    for group in &names {
        let body = json!({"groupId": group, "topics": [TOPIC], "place": "GROUP_PLACE_END"});
        let reset = rpc(node, "GroupService/ResetGroupOffsets", &body);
        assert_eq!(reset["resets"].as_array().unwrap().len(), 4, "{reset}");
        let shift = json!({"groupId": group, "shift": "-3"});
        rpc(node, "GroupService/ResetGroupOffsets", &shift);
        let described = rpc(node, "GroupService/GetGroup", &json!({"groupId": group}));
        assert_eq!(described["group"]["lag"], "12", "{described}");
    }
    let mut listed = Vec::new();
    let mut token = json!("");
    loop {
        let body = json!({"pageSize": 2, "pageToken": token});
        let page = rpc(node, "GroupService/ListGroups", &body);
        let groups = page["groups"].as_array().unwrap();
        listed.extend(groups.iter().map(|group| group["groupId"].clone()));
        token = page["nextPageToken"].clone();
        if token.as_str().is_none_or(str::is_empty) {
            break;
        }
    }
    assert_eq!(listed, names);
    for group in &names {
        rpc(node, "GroupService/DeleteGroup", &json!({"groupId": group}));
    }
    let left = rpc(node, "GroupService/ListGroups", &json!({}));
    assert_eq!(left["groups"], json!([]), "{left}");
}

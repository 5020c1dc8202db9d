//! Calls every method of the gRPC API with two tools that know only its description: buf and `chronosctl rpc`. The
//! proto files must pass buf's lint, and must not break released ones.
// pytestmark: slow
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test that cannot go on has failed"
)]

use std::{cell::RefCell, collections::BTreeSet, path::Path, process::Command, time::Duration};

use anyhow::Context;
use compat_tests::{
    client,
    cluster::{Broker, binary},
    tool,
};
use rdkafka::{
    ClientConfig,
    consumer::{BaseConsumer, CommitMode, Consumer},
    message::{Header, OwnedHeaders},
    producer::FutureRecord,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Runs buf in `proto/`. If it is missing, the test fails in CI and is skipped elsewhere.
fn buf(args: &[&str]) -> anyhow::Result<Option<String>> {
    let Some(buf) = tool::or_skip(tool::buf()) else {
        return Ok(None);
    };
    let proto = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto");
    let mut command = Command::new(buf);
    command.args(args).current_dir(proto);
    tool::run(&mut command).map(Some)
}

#[test]
fn the_files_pass_lint_and_break_nothing_that_was_released() {
    buf(&["lint"]).unwrap();
    buf(&["breaking", "--against", "baseline.binpb"]).unwrap();
}

/// The tool that calls the methods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tool {
    Buf,
    Chronosctl,
}

/// Calls methods of a node with a tool, and remembers their names.
struct Caller<'a> {
    tool: Tool,
    broker: &'a Broker,
    called: RefCell<BTreeSet<String>>,
}

impl Caller<'_> {
    fn command(&self, method: &str, body: &Value) -> anyhow::Result<Command> {
        // An endless stream is ended after the first response.
        let mut command = Command::new("timeout");
        command.arg(if method.contains("/Watch") { "3" } else { "30" });
        match self.tool {
            Tool::Buf => {
                let url = format!("http://{}/chronos.admin.v1.{method}", self.broker.grpc);
                command.arg(tool::buf()?).args(["curl", "--protocol"]);
                command.args(["grpc", "--http2-prior-knowledge", "-d"]);
                command.args([&body.to_string(), &url]);
            }
            Tool::Chronosctl => {
                command.arg(binary()?.with_file_name("chronosctl"));
                command.args(["--admin", &self.broker.grpc, "-o", "json"]);
                command.args(["rpc", method, &body.to_string()]);
            }
        }
        Ok(command)
    }

    /// Returns the first response, or the error output of the tool.
    fn call(&self, method: &str, body: &Value) -> anyhow::Result<Result<Value, String>> {
        self.called.borrow_mut().insert(method.to_owned());
        let output = self.command(method, body)?.output()?;
        let said = String::from_utf8(output.stdout)?;
        let mut answers = serde_json::Deserializer::from_str(&said).into_iter::<Value>();
        Ok(match answers.next() {
            Some(answer) if output.status.success() || method.contains("/Watch") => Ok(answer?),
            // The response is a message without fields.
            None if output.status.success() => Ok(json!({})),
            _ => Err(format!("{said}{}", String::from_utf8_lossy(&output.stderr))),
        })
    }

    #[expect(clippy::needless_pass_by_value, reason = "bodies are written in place")]
    fn ask(&self, method: &str, body: Value) -> Value {
        let answer = self.call(method, &body).unwrap();
        assert!(answer.is_ok(), "{method} {body}: {answer:?}");
        answer.unwrap()
    }

    /// Calls a method that must fail with this reason.
    #[expect(clippy::needless_pass_by_value, reason = "bodies are written in place")]
    fn refused(&self, method: &str, body: Value, reason: &str) {
        let answer = self.call(method, &body).unwrap();
        // buf shows the details in their encoded form, and only the name of the code.
        let is_told = |why: &String| why.contains("\"google.rpc.ErrorInfo\"");
        let has_reason = |why: &String| match self.tool {
            Tool::Buf => is_told(why),
            Tool::Chronosctl => why.contains(reason),
        };
        assert!(
            answer.as_ref().is_err_and(has_reason),
            "{method} {body}: {answer:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn buf_calls_every_method_through_reflection() {
    if tool::or_skip(tool::buf()).is_none() {
        return;
    }
    every_method(Tool::Buf).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chronosctl_calls_every_method() {
    every_method(Tool::Chronosctl).await;
}

async fn every_method(tool: Tool) {
    let broker = Broker::start(&[]).unwrap();
    let caller = Caller {
        tool,
        broker: &broker,
        called: RefCell::default(),
    };
    topics(&caller);
    client::create_topic(&broker.kafka, "t", &[]).await.unwrap();
    held(&caller).await;
    message_ids(&caller).await;
    replay(&caller).await;
    groups(&caller).await;
    delivery(&caller);
    cluster(&caller);
    maintenance(&caller);
    forward(&caller);
    schedules(&caller);
    assert_eq!(*caller.called.borrow(), all_methods(&broker));
}

/// The behavior of this service is tested in `share_groups/test_subscriptions.py`.
fn delivery(caller: &Caller<'_>) {
    let missing = json!({"groupId": "workers", "topic": "missing"});
    caller.refused("DeliveryService/Subscribe", missing, "TOPIC_NOT_FOUND");
    for method in ["Ack", "Nack", "Reject", "Extend"] {
        let old = json!({"token": "t/0/0/1/1/workers"});
        caller.refused(&format!("DeliveryService/{method}"), old, "LOCK_LOST");
    }
}

fn forward(caller: &Caller<'_>) {
    let options =
        json!({"topics": ["t*"], "bootstrapServers": "kafka:9092", "externalWorker": true});
    let create = json!({"jobId": "f", "options": options});
    let created = caller.ask("ForwardService/CreateForwardJob", create);
    let job = &created["job"];
    assert_eq!(job["state"], "FORWARD_JOB_STATE_RUNNING", "{created}");
    let of_job = || json!({"jobId": "f"});
    let report = json!({"jobId": "f", "worker": {"workerId": "w"}, "problem": "the disk is full",
        "jobCreateTime": job["createTime"]});
    caller.ask("ForwardService/ReportForwardProgress", report);
    let response = caller.ask("ForwardService/GetForwardJob", of_job());
    assert_eq!(response["job"]["problem"], "the disk is full", "{response}");
    let paused = caller.ask("ForwardService/PauseForwardJob", of_job());
    assert_eq!(paused["job"]["state"], "FORWARD_JOB_STATE_PAUSED");
    caller.ask("ForwardService/ResumeForwardJob", of_job());
    caller.ask("ForwardService/RedriveForwardJob", of_job());
    let moved = caller.ask(
        "ForwardService/SeekForwardJob",
        json!({"jobId": "f", "time": -2}),
    );
    assert_eq!(
        moved["job"]["request"]["action"], "JOB_ACTION_SEEK",
        "{moved}"
    );
    caller.refused("ForwardService/RedriveForwardJob", of_job(), "JOB_CONFLICT");
    let listed = caller.ask("ForwardService/ListForwardJobs", json!({}));
    assert_eq!(listed["jobs"][0]["jobId"], "f", "{listed}");
    caller.ask("ForwardService/DeleteForwardJob", of_job());
    caller.refused("ForwardService/GetForwardJob", of_job(), "JOB_NOT_FOUND");
    let pull = json!({"inbox": "in", "topic": "t", "waitForInbox": true});
    let options = json!({"pull": pull, "bootstrapServers": "kafka:9092", "externalWorker": true});
    caller.ask(
        "ForwardService/CreateForwardJob",
        json!({"jobId": "f", "options": options}),
    );
    let save = json!({"jobId": "f", "options": pull, "value": "first"});
    caller.ask("PullService/SavePullState", save.clone());
    caller.refused("PullService/SavePullState", save, "STATE_CHANGED");
    caller.ask("PullService/ReportInboxRead", json!({"jobId": "f"}));
    let state = caller.ask(
        "PullService/GetPullState",
        json!({"jobId": "f", "options": pull}),
    );
    assert_eq!(state["value"], "first", "{state}");
    caller.ask("ForwardService/DeleteForwardJob", of_job());
}

/// Returns the names of all methods that the node reports.
fn all_methods(broker: &Broker) -> BTreeSet<String> {
    let mut command = Command::new(binary().unwrap().with_file_name("chronosctl"));
    let said = tool::run(command.args(["rpc", "-o", "json", "--admin", &broker.grpc])).unwrap();
    let rows = said.lines().map(|line| serde_json::from_str(line).unwrap());
    let names = rows.map(|row: Value| row["method"].as_str().unwrap().to_owned());
    let names: BTreeSet<String> = names.collect();
    assert!(names.len() > 40, "{names:?}");
    names
}

/// Resets the offsets of a group that has never had members, on a node without groups.
fn a_first_group(caller: &Caller<'_>) {
    let dry = json!({"groupId": "first", "topics": ["made"], "offset": "0", "dryRun": true});
    let would = caller.ask("GroupService/ResetGroupOffsets", dry);
    assert_eq!(would["resets"].as_array().unwrap().len(), 4, "{would}");
    let begin = json!({"groupId": "first", "topics": ["made"], "place": "GROUP_PLACE_START"});
    caller.ask("GroupService/ResetGroupOffsets", begin);
    let response = caller.ask("GroupService/GetGroup", json!({"groupId": "first"}));
    assert_eq!(
        response["group"]["offsets"].as_array().unwrap().len(),
        4,
        "{response}"
    );
    caller.ask("GroupService/DeleteGroup", json!({"groupId": "first"}));
    let inner = json!({"topic": "__consumer_offsets", "partition": 0, "dryRun": true});
    caller.refused(
        "TopicService/TruncatePartition",
        inner,
        "INVALID_TOPIC_EXCEPTION",
    );
}

fn topics(caller: &Caller<'_>) {
    let make = json!({"topic": "made", "partitionCount": 2, "settings": {"retention.ms": "7000"},
        "requestId": "make-1"});
    let check = json!({"topic": "made", "partitionCount": 2, "validateOnly": true});
    let would = caller.ask("TopicService/CreateTopic", check);
    assert_eq!(would["topic"]["partitionCount"], 2, "{would}");
    caller.refused(
        "TopicService/GetTopic",
        json!({"topic": "made"}),
        "TOPIC_NOT_FOUND",
    );
    let made = caller.ask("TopicService/CreateTopic", make.clone());
    let id = made["topic"]["topicId"].as_str().unwrap().to_owned();
    assert_eq!(
        caller.ask("TopicService/CreateTopic", make),
        made,
        "a repeated request"
    );
    let again = json!({"topic": "made"});
    caller.refused("TopicService/CreateTopic", again, "TOPIC_ALREADY_EXISTS");
    for (wrong, reason) in [
        (json!({"topic": "a/b"}), "INVALID_TOPIC_EXCEPTION"),
        (
            json!({"topic": "a", "partitionCount": 0}),
            "INVALID_PARTITIONS",
        ),
        (
            json!({"topic": "a", "replicationFactor": 3}),
            "INVALID_REPLICATION_FACTOR",
        ),
        (
            json!({"topic": "a", "replicationFactor": 99_999}),
            "INVALID_ARGUMENT",
        ),
        (
            json!({"topic": "a", "settings": {"no.such": "1"}}),
            "INVALID_CONFIG",
        ),
    ] {
        caller.refused("TopicService/CreateTopic", wrong, reason);
    }
    let got = caller.ask("TopicService/GetTopic", json!({"topic": "made"}));
    let settings = got["topic"]["settings"].as_array().unwrap();
    let retention = settings
        .iter()
        .find(|s| s["name"] == "retention.ms")
        .unwrap();
    assert_eq!(retention["value"], "7000");
    assert_eq!(retention["source"], "SETTING_SOURCE_TOPIC");
    // The list has several pages. The token of one request must not work for another one.
    caller.ask("TopicService/CreateTopic", json!({"topic": "other"}));
    let page = caller.ask("TopicService/ListTopics", json!({"pageSize": 1}));
    assert_eq!(page["topics"][0]["name"], "made", "{page}");
    let token = &page["nextPageToken"];
    let next = json!({"pageSize": 1, "pageToken": token});
    let next = caller.ask("TopicService/ListTopics", next);
    assert_eq!(next["topics"][0]["name"], "other", "{next}");
    let crossed = json!({"pageToken": token, "prefix": "m"});
    caller.refused("TopicService/ListTopics", crossed, "INVALID_ARGUMENT");
    // If one setting is invalid, none may change.
    let half = json!({"topic": "made", "set": {"retention.ms": "8000", "segment.bytes": "-7"}});
    caller.refused("TopicService/UpdateTopicConfig", half, "INVALID_CONFIG");
    let change =
        json!({"topic": "made", "set": {"max.message.bytes": "9000"}, "reset": ["retention.ms"]});
    let changed = caller.ask("TopicService/UpdateTopicConfig", change);
    let value = |topic: &Value, name: &str| {
        let settings = topic["topic"]["settings"].as_array().unwrap();
        let found = settings.iter().find(|s| s["name"] == name).unwrap();
        found["value"].as_str().unwrap().to_owned()
    };
    assert_eq!(value(&changed, "max.message.bytes"), "9000");
    assert_eq!(value(&changed, "retention.ms"), "604800000");
    let fewer = json!({"topic": "made", "partitionCount": 1});
    caller.refused("TopicService/AddPartitions", fewer, "INVALID_PARTITIONS");
    let more = json!({"topic": "made", "partitionCount": 4});
    let grown = caller.ask("TopicService/AddPartitions", more);
    assert_eq!(grown["topic"]["partitionCount"], 4);
    let of_made = json!({"topic": "made"});
    let listed = caller.ask("TopicService/ListPartitions", of_made);
    assert_eq!(listed["partitions"].as_array().unwrap().len(), 4);
    let none = json!({"topic": "made", "partition": 4});
    caller.refused("TopicService/GetPartition", none, "TOPIC_NOT_FOUND");
    records_of_a_topic(caller);
    a_first_group(caller);
    let another = json!({"topic": "made", "topicId": "00000000-0000-0000-0000-000000000000"});
    caller.refused("TopicService/DeleteTopic", another, "TOPIC_ID_DIFFERS");
    let gone = json!({"topic": "made", "topicId": id, "requestId": "gone-1"});
    let first = caller.ask("TopicService/DeleteTopic", gone.clone());
    assert_eq!(
        caller.ask("TopicService/DeleteTopic", gone),
        first,
        "a repeated request"
    );
    caller.refused(
        "TopicService/DeleteTopic",
        json!({"topic": "made"}),
        "TOPIC_NOT_FOUND",
    );
    caller.ask("TopicService/DeleteTopic", json!({"topic": "other"}));
}

/// Produces three records whose timestamps are a second apart, searches by time, and deletes the first ones.
fn records_of_a_topic(caller: &Caller<'_>) {
    let producer = client::producer(&caller.broker.kafka, TIMEOUT).unwrap();
    let base = tool::now_ms() / 1_000 * 1_000 - 60_000;
    for i in 0..3 {
        let record = FutureRecord::<(), _>::to("made").payload("v").partition(1);
        let sent = producer.send(record.timestamp(base + i * 1_000), TIMEOUT);
        futures::executor::block_on(sent).unwrap();
    }
    let time = prost_types::Timestamp {
        seconds: base / 1_000 + 1,
        nanos: 0,
    };
    let time = time.to_string();
    let ask = json!({"topic": "made", "partitions": [1, 0], "time": time});
    let found = caller.ask("TopicService/ListOffsetsForTimes", ask);
    assert_eq!(found["offsets"][1]["offset"], "1", "{found}");
    assert!(found["offsets"][0]["offset"].is_null(), "{found}");
    let dry = json!({"topic": "made", "partition": 1, "beforeOffset": "2", "dryRun": true});
    let would = caller.ask("TopicService/TruncatePartition", dry);
    assert_eq!(would["logStartOffset"], "2");
    let partition = json!({"topic": "made", "partition": 1});
    let start = |caller: &Caller<'_>| {
        let got = caller.ask("TopicService/GetPartition", partition.clone());
        let start = &got["partition"]["logStartOffset"];
        start.as_str().unwrap_or("0").to_owned()
    };
    assert_eq!(start(caller), "0");
    let far = json!({"topic": "made", "partition": 1, "beforeOffset": "9"});
    caller.refused("TopicService/TruncatePartition", far, "OFFSET_OUT_OF_RANGE");
    let cut = json!({"topic": "made", "partition": 1, "beforeOffset": "2"});
    caller.ask("TopicService/TruncatePartition", cut);
    assert_eq!(start(caller), "2");
    let record = json!({"topic": "made", "partition": 0, "value": "eA=="});
    let produce = || caller.ask("TopicService/ProduceRecord", record.clone())["offset"].clone();
    let offsets =
        [produce(), produce()].map(|at| at.as_str().unwrap_or("0").parse::<i64>().unwrap());
    assert_eq!(offsets[1], offsets[0] + 1);
    let header = json!({"key": "chronos-deliver-after", "value": "eA=="});
    let wrong = json!({"topic": "made", "partition": 0, "headers": [header], "dryRun": true});
    caller.refused("TopicService/ProduceRecord", wrong, "INVALID_RECORD");
    let nowhere = json!({"topic": "made", "partition": 99});
    caller.refused("TopicService/ProduceRecord", nowhere, "TOPIC_NOT_FOUND");
}

async fn held(caller: &Caller<'_>) {
    let producer = client::producer(&caller.broker.kafka, TIMEOUT).unwrap();
    let due = tool::now_ms() + 3_600_000;
    let mut names = Vec::new();
    for i in 0..6 {
        let id = client::send_held(&producer, "t", &format!("v{i}"), due)
            .await
            .unwrap();
        names.push(format!("topics/t/partitions/0/scheduledMessages/{id}"));
    }
    let at = json!({"topic": "t"});
    let list = json!({"filter": at, "pageSize": 4});
    let listed = caller.ask("ScheduleService/ListScheduledMessages", list);
    assert_eq!(listed["messages"].as_array().unwrap().len(), 4);
    let first = json!({"name": names[0]});
    let got = caller.ask("ScheduleService/GetScheduledMessage", first);
    assert_eq!(got["message"]["value"], "djA=", "{got}");
    let later = prost_types::Timestamp {
        seconds: due / 1_000 + 3_600,
        nanos: 0,
    };
    let later = later.to_string();
    let moved = caller.ask(
        "ScheduleService/RescheduleScheduledMessage",
        json!({"name": names[0], "deliverTime": later}),
    );
    assert_eq!(moved["deliverTime"], later);
    let cancelled = caller.ask(
        "ScheduleService/CancelScheduledMessages",
        json!({"topic": "t", "partition": 0, "scheduleIds": ["1"]}),
    );
    let result = &cancelled["outcomes"][0]["result"];
    assert_eq!(*result, "CANCEL_RESULT_CANCELLED", "{cancelled}");
    let second = json!({"topic": "t", "partitions": [0], "scheduleId": "1"});
    let history = caller.ask("ScheduleService/GetScheduleHistory", second);
    let last = &history["events"][1]["kind"];
    assert_eq!(*last, "SCHEDULE_EVENT_KIND_CANCELLED", "{history}");
    let third = json!({"name": names[2]});
    caller.ask("ScheduleService/DeliverScheduledMessageNow", third);
    let filter = json!({"topic": "t", "deliverBefore": "2099-01-01T00:00:00Z"});
    let matched = caller.ask(
        "ScheduleService/BatchCancelScheduledMessages",
        json!({"filter": filter, "dryRun": true}),
    );
    assert!(
        matched["cancelled"].is_null() || matched["cancelled"] == "0",
        "{matched}"
    );
    let undo = json!({"filter": {"topic": "t", "partitions": [0]}, "cancelled": {"startTime": "2020-01-01T00:00:00Z"}, "dryRun": true});
    assert_eq!(
        caller.ask("ScheduleService/CopyScheduledMessages", undo)["copied"],
        "1"
    );
    let search = json!({"filter": {"topic": "t", "partitions": [0]}, "contains": "a"});
    assert_eq!(
        caller.ask("ScheduleService/SearchScheduledMessages", search)["percent"],
        100
    );
    let stats = caller.ask("ScheduleService/GetScheduleStats", at);
    assert!(stats["pending"].as_str().is_some(), "{stats}");
    let every = json!({"interval": "0.1s"});
    let first = caller.ask("ScheduleService/WatchSchedule", every);
    assert_eq!(first["pending"], "4", "{first}");
}

/// The behavior of recurring schedules is tested in `held_records/test_schedules.py`.
fn schedules(caller: &Caller<'_>) {
    let rule = json!({"rule": "0 9 * * *", "zone": "Asia/Tokyo"});
    let preview = json!({"recurrence": rule, "createTime": "2027-01-01T05:00:00Z", "limit": 1});
    let times = caller.ask("ScheduleService/PreviewSchedule", preview);
    assert_eq!(times["nextTimes"], json!(["2027-01-02T00:00:00Z"]));
    // The keys are "a" and "b" in Base64.
    for key in ["YQ==", "Yg=="] {
        let upsert = json!({"topic": "t", "scheduleKey": key, "recurrence": rule});
        caller.ask("ScheduleService/UpsertSchedule", upsert);
    }
    let list = |token: &Value| {
        let request = json!({"filter": {"topic": "t"}, "pageSize": 1, "pageToken": token});
        caller.ask("ScheduleService/ListSchedules", request)
    };
    let first = list(&json!(""));
    assert_eq!(first["schedules"][0]["scheduleKey"], "YQ==", "{first}");
    let second = list(&first["nextPageToken"]);
    assert_eq!(second["schedules"][0]["scheduleKey"], "Yg==", "{second}");
    let ask = |verb: &str| {
        let request = json!({"topic": "t", "scheduleKey": "YQ=="});
        caller.ask(&format!("ScheduleService/{verb}Schedule"), request)["schedules"][0].clone()
    };
    assert_eq!(ask("Get")["recurrence"]["zone"], "Asia/Tokyo");
    ask("Pause");
    assert_eq!(ask("Get")["paused"], true);
    ask("Resume");
    assert_ne!(ask("Get")["paused"], true);
    assert_eq!(ask("Trigger")["scheduleKey"], "YQ==");
    assert_eq!(ask("Cancel")["scheduleKey"], "YQ==");
    assert_eq!(ask("Get"), Value::Null);
}

/// The message id of a record is taken until it is forgotten.
async fn message_ids(caller: &Caller<'_>) {
    let producer = client::producer(&caller.broker.kafka, TIMEOUT).unwrap();
    let headers = OwnedHeaders::new().insert(Header {
        key: "chronos-message-id",
        value: Some("one"),
    });
    let record = FutureRecord::<(), _>::to("t").payload("v").headers(headers);
    let sent = producer.send(record, TIMEOUT).await;
    let offset = sent.unwrap().offset.to_string();
    // "b25l" is "one" in Base64.
    let ids = json!({"topic": "t", "messageIds": ["b25l"]});
    let checked = caller.ask("DedupService/CheckMessageIds", ids.clone());
    let state = |answer: &Value| answer["uses"][0]["state"].as_str().unwrap().to_owned();
    assert_eq!(state(&checked), "MESSAGE_ID_STATE_TAKEN", "{checked}");
    let one = json!({"topic": "t", "messageId": "b25l"});
    let found = caller.ask("DedupService/LookupMessageId", one);
    assert_eq!(found["uses"][0]["offset"], offset.as_str(), "{found}");
    let forgotten = caller.ask("DedupService/ForgetMessageIds", ids.clone());
    assert_eq!(state(&forgotten), "MESSAGE_ID_STATE_TAKEN", "{forgotten}");
    let checked = caller.ask("DedupService/CheckMessageIds", ids);
    assert_eq!(state(&checked), "MESSAGE_ID_STATE_FREE", "{checked}");
    let stats = caller.ask("DedupService/GetDedupStats", json!({}));
    assert_eq!(stats["topics"][0]["misses"], "1", "{stats}");
    let replay = json!({"topic": "t", "filter": {"messageId": "one"}});
    let replayed = caller.ask("ReplayService/StreamReplay", replay);
    assert_eq!(
        replayed["records"][0]["offset"],
        offset.as_str(),
        "{replayed}"
    );
}

async fn replay(caller: &Caller<'_>) {
    let kafka = &caller.broker.kafka;
    client::create_topic(kafka, "again", &[]).await.unwrap();
    // The topic has more records than the job can append during the test.
    let producer = client::producer(kafka, TIMEOUT).unwrap();
    for _ in 0..100 {
        let record = FutureRecord::<(), _>::to("t").payload("v");
        producer.send(record, TIMEOUT).await.unwrap();
    }
    let all = json!({"topic": "t"});
    let estimated = caller.ask("ReplayService/EstimateReplay", all);
    let records = estimated["records"].as_str().unwrap();
    // The estimate is about a hundred, because some offsets belong to held records.
    assert!(records.parse::<i64>().unwrap() > 50, "{estimated}");
    assert!(
        estimated["offsets"][0]["endOffset"].is_string(),
        "{estimated}"
    );
    let job = json!({"jobId": "j", "topic": "t", "targetTopic": "again", "recordsPerSecond": "1"});
    let made = caller.ask("ReplayService/CreateReplayJob", job);
    assert_eq!(made["job"]["jobId"], "j", "{made}");
    let same = json!({"jobId": "j"});
    let state = |method: &str| {
        let answer = caller.ask(&format!("ReplayService/{method}"), same.clone());
        answer["job"]["state"].as_str().unwrap().to_owned()
    };
    assert_eq!(state("PauseReplayJob"), "REPLAY_JOB_STATE_PAUSED");
    assert_eq!(state("GetReplayJob"), "REPLAY_JOB_STATE_PAUSED");
    assert_eq!(state("WatchReplayJob"), "REPLAY_JOB_STATE_PAUSED");
    assert_eq!(state("ResumeReplayJob"), "REPLAY_JOB_STATE_RUNNING");
    let listed = caller.ask("ReplayService/ListReplayJobs", json!({}));
    assert_eq!(listed["jobs"].as_array().unwrap().len(), 1, "{listed}");
    assert_eq!(state("CancelReplayJob"), "REPLAY_JOB_STATE_CANCELLED");
    caller.ask("ReplayService/DeleteReplayJob", same.clone());
    caller.refused("ReplayService/GetReplayJob", same, "JOB_NOT_FOUND");
}

/// Creates a group that reads two of three records and leaves.
async fn groups(caller: &Caller<'_>) {
    let kafka = &caller.broker.kafka;
    let producer = client::producer(kafka, TIMEOUT).unwrap();
    client::create_topic(kafka, "read", &[]).await.unwrap();
    for _ in 0..3 {
        let record = FutureRecord::<(), _>::to("read").payload("v");
        producer.send(record, TIMEOUT).await.unwrap();
    }
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", kafka)
        .set("group.id", "readers")
        .set("auto.offset.reset", "earliest")
        .set("enable.auto.commit", "false")
        .create()
        .unwrap();
    consumer.subscribe(&["read"]).unwrap();
    let mut read = Vec::new();
    while read.len() < 3 {
        if let Some(message) = consumer.poll(TIMEOUT) {
            read.push(message.unwrap().detach());
        }
    }
    let mut places = rdkafka::TopicPartitionList::new();
    places
        .add_partition_offset("read", 0, rdkafka::Offset::Offset(2))
        .unwrap();
    consumer.commit(&places, CommitMode::Sync).unwrap();
    let long = json!({"groupId": "x".repeat(40_000), "topics": ["read"], "offset": "1"});
    caller.refused("GroupService/ResetGroupOffsets", long, "INVALID_ARGUMENT");
    let id = json!({"groupId": "readers"});
    let response = caller.ask("GroupService/GetGroup", id.clone());
    let group = &response["group"];
    assert_eq!(group["summary"]["state"], "Stable", "{response}");
    assert_eq!(group["lag"], "1", "{response}");
    let lags = caller.ask(
        "GroupService/ListGroupLags",
        json!({"groupIds": ["readers"]}),
    );
    assert_eq!(
        lags["lags"],
        json!([{"groupId": "readers", "topic": "read", "lag": "1"}])
    );
    assert_eq!(
        group["members"][0]["assignment"][0]["topic"], "read",
        "{response}"
    );
    let to_start = json!({"groupId": "readers", "place": "GROUP_PLACE_START", "requestId": "r"});
    caller.refused(
        "GroupService/ResetGroupOffsets",
        to_start.clone(),
        "NON_EMPTY_GROUP",
    );
    caller.refused("GroupService/DeleteGroup", id.clone(), "NON_EMPTY_GROUP");
    drop(consumer);
    let left = || {
        let response = caller.ask("GroupService/GetGroup", id.clone());
        let state = response["group"]["summary"]["state"]
            .as_str()
            .unwrap_or_default();
        (state == "Empty").then_some(()).context("it has members")
    };
    tool::eventually(TIMEOUT, left).await.unwrap();
    let listed = caller.ask("GroupService/ListGroups", json!({"states": ["empty"]}));
    assert_eq!(listed["groups"][0]["groupId"], "readers", "{listed}");
    let wrong = json!({"groupId": "readers"});
    caller.refused("GroupService/ResetGroupOffsets", wrong, "INVALID_ARGUMENT");
    let dry = json!({"groupId": "readers", "shift": "-1", "dryRun": true});
    let would = caller.ask("GroupService/ResetGroupOffsets", dry);
    assert_eq!(would["resets"][0]["offset"], "1", "{would}");
    let reset = caller.ask("GroupService/ResetGroupOffsets", to_start.clone());
    assert_eq!(reset["resets"][0]["previousOffset"], "2", "{reset}");
    let again = caller.ask("GroupService/ResetGroupOffsets", to_start);
    assert_eq!(again, reset, "a repeated request");
    let response = caller.ask("GroupService/GetGroup", id.clone());
    assert_eq!(response["group"]["lag"], "3", "{response}");
    let other_id = "00000000-0000-0000-0000-000000000001";
    let old = json!({"groupId": "readers", "topic": "read", "topicId": other_id, "records": [{}]});
    let redriven = caller.ask("GroupService/RedriveRecords", old);
    assert_eq!(redriven["results"][0], "REDRIVE_RESULT_REMOVED");
    caller.ask("GroupService/GetDeadLetterTopic", json!({"topic": "read"}));
    for method in [
        "GroupService/ListUnfinishedRecords",
        "GroupService/RetryRecord",
    ] {
        caller.refused(
            method,
            json!({"groupId": "readers", "topic": "read"}),
            "GROUP_ID_NOT_FOUND",
        );
    }
    for method in ["GroupService/PauseGroup", "GroupService/ResumeGroup"] {
        caller.refused(method, id.clone(), "NOT_SHARE_GROUP");
    }
    caller.ask("GroupService/DeleteGroup", id.clone());
    caller.refused("GroupService/GetGroup", id, "GROUP_ID_NOT_FOUND");
}

fn cluster(caller: &Caller<'_>) {
    let response = caller.ask("ClusterService/GetCluster", json!({}));
    assert_eq!(
        response["clusterId"].as_str().unwrap().len(),
        22,
        "{response}"
    );
    let nodes = caller.ask("ClusterService/ListNodes", json!({}));
    assert_eq!(nodes["nodes"][0]["controller"], true, "{nodes}");
    let node = caller.ask("ClusterService/GetNode", json!({}));
    let resident = node["node"]["state"]["residentBytes"].as_str().unwrap();
    assert!(resident.parse::<u64>().unwrap() > 1 << 20, "{node}");
    let none = json!({"nodeId": 77});
    caller.refused("ClusterService/GetNode", none, "NODE_NOT_FOUND");
    let two = json!({"pageSize": 2});
    let page = caller.ask("ClusterService/ListPartitionLeaders", two);
    assert_eq!(page["leaders"].as_array().unwrap().len(), 2, "{page}");
    let next = json!({"pageSize": 2, "pageToken": page["nextPageToken"]});
    let next = caller.ask("ClusterService/ListPartitionLeaders", next);
    assert_ne!(next["leaders"][0], page["leaders"][0]);
    let health = caller.ask("ClusterService/GetHealth", json!({}));
    // The status can be "degraded" on a machine whose disk is nearly full.
    assert_ne!(health["status"], "HEALTH_STATUS_UNHEALTHY", "{health}");
    let raft = caller.ask("ClusterService/GetRaftStatus", json!({}));
    assert_eq!(raft["logEnd"], raft["applied"], "{raft}");
    operations(caller);
}

/// A node that runs alone has nowhere to move replicas and leaders.
fn operations(caller: &Caller<'_>) {
    let moved = caller.ask("ClusterService/ListReassignments", json!({}));
    let moved = moved["reassignments"].as_array();
    assert!(moved.is_none_or(Vec::is_empty), "{moved:?}");
    let node = json!({"nodeId": 1});
    let check = caller.ask("ClusterService/CheckStop", node.clone());
    assert_eq!(check["obstacles"].as_array().unwrap().len(), 1, "{check}");
    for is_paused in [true, false] {
        caller.ask(
            "ClusterService/UpdateCluster",
            json!({"deliveriesPaused": is_paused}),
        );
        let cluster = caller.ask("ClusterService/GetCluster", json!({}));
        assert_eq!(cluster["deliveriesPaused"] == true, is_paused, "{cluster}");
    }
    let to = json!({"topic": "t", "replicas": [1]});
    for (method, request) in [
        ("ReplicateTopics", json!({})),
        ("MovePartition", to),
        ("Rebalance", json!({})),
        ("PlanMoves", json!({"rebalance": {}})),
        ("CancelReassignments", json!({})),
        ("DrainNode", node.clone()),
        ("RemoveNode", node),
        ("FinishUpgrade", json!({})),
    ] {
        let method = format!("ClusterService/{method}");
        caller.refused(&method, request, "RUNS_ALONE");
    }
}

fn maintenance(caller: &Caller<'_>) {
    let version = caller.ask("MaintenanceService/GetVersion", json!({}));
    assert_eq!(version["version"], env!("CARGO_PKG_VERSION"), "{version}");
    let clock = caller.ask("MaintenanceService/GetClock", json!({}));
    assert_eq!(clock["clock"]["ahead"], "0s", "{clock}");
    let day = json!({"span": "86400s"});
    caller.refused("MaintenanceService/AdvanceClock", day, "NOT_FOR_TESTS");
    caller.refused("MaintenanceService/GetBackup", json!({}), "BACKUP_OFF");
    caller.refused(
        "MaintenanceService/CreateBackupPoint",
        json!({}),
        "BACKUP_OFF",
    );
    let one = json!({"names": ["num.partitions"]});
    let config = caller.ask("MaintenanceService/GetConfig", one);
    assert_eq!(config["settings"][0]["value"], "1", "{config}");
    let none = json!({"names": ["no.such"]});
    caller.refused("MaintenanceService/GetConfig", none, "SETTING_NOT_FOUND");
    caller.ask("MaintenanceService/ReloadConfig", json!({"dryRun": true}));
    let change = json!({"logger": "storage", "level": "debug", "expireAfter": "3600s"});
    let changed = caller.ask("MaintenanceService/SetLogLevel", change);
    assert_eq!(changed["level"]["level"], "DEBUG", "{changed}");
    let levels = caller.ask("MaintenanceService/ListLogLevels", json!({}));
    let levels = levels["levels"].as_array().unwrap();
    let storage = levels.iter().find(|l| l["logger"] == "storage").unwrap();
    assert!(storage["expireTime"].is_string(), "{storage}");
    for (wrong, reason) in [
        (json!({"logger": "x", "level": "INFO"}), "LOGGER_NOT_FOUND"),
        (
            json!({"logger": "storage", "level": "LOUD"}),
            "INVALID_ARGUMENT",
        ),
        (
            json!({"logger": "storage", "expireAfter": "90000s"}),
            "INVALID_ARGUMENT",
        ),
    ] {
        caller.refused("MaintenanceService/SetLogLevel", wrong, reason);
    }
    let bundle = caller.ask("MaintenanceService/CreateSupportBundle", json!({}));
    // These are the first bytes of a gzip file in Base64.
    assert!(
        bundle["chunk"].as_str().unwrap().starts_with("H4sI"),
        "{bundle}"
    );
}

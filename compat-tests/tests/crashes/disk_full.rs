//! Fills the disk. Clients must get errors, readers must continue, and held records and replay jobs must wait. When
//! there is free space again, everything must continue by itself.

use std::{fs, path::Path, process::Command, time::Duration};

use bytes::Bytes;
use compat_tests::{
    client,
    cluster::Broker,
    ctl, tool,
    wire::{Reaction, frame, send},
};
use kafka_compat::protocol::{
    messages::{InitProducerIdResponse, MetadataResponse},
    protocol::Decodable,
};
use rdkafka::{
    error::{KafkaError, RDKafkaErrorCode},
    producer::FutureRecord,
};
use tempfile::TempDir;

const TOPIC: &str = "full";
const SIZE: &str = "size=24m";

/// A small file system, which is unmounted when it is dropped.
struct SmallDisk(TempDir);

impl SmallDisk {
    fn mount() -> anyhow::Result<Self> {
        let dir = TempDir::new()?;
        let target = dir.path().to_string_lossy().into_owned();
        tool::run(Command::new("mount").args(["-t", "tmpfs", "-o", SIZE, "tmpfs", &target]))?;
        Ok(Self(dir))
    }

    /// Mounts a file system. If the user may not mount, skips the test and returns `None`.
    fn or_skip() -> Option<Self> {
        tool::or_skip(Self::mount())
    }

    fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // The broker has already ended. A remaining mount disappears with the machine.
        let _ = Command::new("umount").arg("-l").arg(self.path()).status();
    }
}

/// Fills the free space with one file.
fn fill(disk: &Path) -> std::path::PathBuf {
    let ballast = disk.join("ballast");
    let mut block = 1 << 20;
    let mut bytes = Vec::new();
    while block >= 4096 {
        let mut next = bytes.clone();
        next.resize(bytes.len() + block, 7);
        match fs::write(&ballast, &next) {
            Ok(()) => bytes = next,
            Err(_full) => block /= 2,
        }
    }
    // The broker may have used some of the space in the meantime, so this write may fail.
    let _ = fs::write(&ballast, &bytes);
    ballast
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_a_full_disk_writes_fail_and_reads_work_and_the_node_recovers_by_itself() {
    let Some(disk) = SmallDisk::or_skip() else {
        return;
    };
    let mut broker =
        Broker::start_with_data(&disk.path().join("data"), &["log.segment.bytes=1048576"]).unwrap();
    client::create_topic(&broker.kafka, TOPIC, &[])
        .await
        .unwrap();
    let producer = client::producer(&broker.kafka, Duration::from_mins(1)).unwrap();
    let send = |value: String| {
        let producer = producer.clone();
        async move {
            let record = FutureRecord::<(), _>::to(TOPIC)
                .payload(&value)
                .partition(0);
            producer.send(record, Duration::from_secs(30)).await
        }
    };
    send("before".into()).await.unwrap();
    let due = tool::now_ms() + 2_000;
    for i in 0..20 {
        client::send_held(&producer, TOPIC, &format!("held {i}"), due)
            .await
            .unwrap();
    }

    let ballast = fill(disk.path());
    // A client with a short timeout gets the error of the broker or a timeout.
    let hasty = client::producer(&broker.kafka, Duration::from_secs(5)).unwrap();
    let big = "x".repeat(100_000);
    let refused = hasty
        .send(
            FutureRecord::<(), _>::to(TOPIC).payload(&big).partition(0),
            Duration::ZERO,
        )
        .await
        .unwrap_err()
        .0;
    let code = refused.rdkafka_error_code();
    assert!(
        matches!(refused, KafkaError::MessageProduction(_))
            && matches!(
                code,
                Some(RDKafkaErrorCode::KafkaStorageError | RDKafkaErrorCode::MessageTimedOut)
            ),
        "{refused}"
    );
    let (_, page) = tool::http_get(&broker.http, "/metrics").unwrap();
    assert!(page.contains("error=\"KafkaStorageError\""), "{page}");
    // Held records become due while the disk is full, and a client with a long timeout keeps trying.
    let waiting = tokio::spawn(send("during".into()));
    tool::eventually(Duration::from_secs(10), || {
        anyhow::ensure!(tool::now_ms() > due + 500);
        Ok(())
    })
    .await
    .unwrap();
    let kafka = broker.kafka.clone();
    let read = move || client::read_all(&kafka, TOPIC, Duration::from_secs(10));
    let found = tokio::task::spawn_blocking(read.clone())
        .await
        .unwrap()
        .unwrap();
    assert_eq!(found.first().unwrap().value, "before", "reads go on");

    fs::remove_file(ballast).unwrap();
    waiting.await.unwrap().unwrap();
    let expected = 22;
    let found = tool::eventually(Duration::from_secs(10), || {
        let found = read()?;
        anyhow::ensure!(found.len() >= expected, "{} found", found.len());
        Ok(found)
    })
    .await
    .unwrap();
    check(&found, due);
    // Metadata changes work again, too. After a kill, everything is still there.
    client::create_topic(&broker.kafka, "after", &[])
        .await
        .unwrap();
    broker.kill().unwrap();
    broker.restart().unwrap();
    let found = tokio::task::spawn_blocking(read).await.unwrap().unwrap();
    check(&found, due);
}

/// The broker must return an error after which every client retries: a producer that gives up would not continue when
/// there is free space again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_changes_on_a_full_disk_get_a_retriable_error() {
    const LEADER_NOT_AVAILABLE: i16 = 5;
    const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;
    let Some(disk) = SmallDisk::or_skip() else {
        return;
    };
    let broker = Broker::start_with_data(&disk.path().join("data"), &[]).unwrap();
    let ballast = fill(disk.path());
    let ask = |key, version, body: &[u8]| match send(&broker.kafka, &frame(key, version, body)) {
        Ok(Reaction::Answered(answer)) => Bytes::from(answer).split_off(4),
        other => panic!("{other:?}"),
    };
    // The request has no transactional id and a transaction timeout of one minute.
    let init = [&[0xff, 0xff][..], &60_000i32.to_be_bytes()].concat();
    let init = || InitProducerIdResponse::decode(&mut ask(22, 0, &init), 0).unwrap();
    assert_eq!(init().error_code, COORDINATOR_LOAD_IN_PROGRESS);
    // The request names one topic, which may be created.
    let wanted = [0, 0, 0, 1, 0, 3, b'n', b'e', b'w', 1];
    let wanted = || {
        let answer = MetadataResponse::decode(&mut ask(3, 4, &wanted), 4).unwrap();
        answer.topics.first().map(|topic| topic.error_code)
    };
    assert_eq!(wanted(), Some(LEADER_NOT_AVAILABLE));

    fs::remove_file(ballast).unwrap();
    assert_eq!((init().error_code, wanted()), (0, Some(0)));
}

/// A start must write to the metadata. The previous run has reserved space for that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_starts_on_a_full_disk_after_a_kill() {
    let Some(disk) = SmallDisk::or_skip() else {
        return;
    };
    let mut broker = Broker::start_with_data(&disk.path().join("data"), &[]).unwrap();
    client::create_topic(&broker.kafka, TOPIC, &[])
        .await
        .unwrap();
    let producer = client::producer(&broker.kafka, Duration::from_mins(1)).unwrap();
    let record = FutureRecord::<(), _>::to(TOPIC).payload("before");
    producer
        .send(record, Duration::from_secs(30))
        .await
        .unwrap();
    for _ in 0..3 {
        broker.kill().unwrap();
        fill(disk.path());
        broker.restart().unwrap();
        let kafka = broker.kafka.clone();
        let read = move || client::read_all(&kafka, TOPIC, Duration::from_secs(10));
        let found = tokio::task::spawn_blocking(read).await.unwrap().unwrap();
        assert_eq!(found.first().unwrap().value, "before");
    }
}

/// A job without free space for its target must report why it waits. Later, it must append each record once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_job_waits_for_free_space() {
    let Some(disk) = SmallDisk::or_skip() else {
        return;
    };
    let settings = ["log.segment.bytes=1048576", "flush.journal.bytes=0"];
    let broker = Broker::start_with_data(&disk.path().join("data"), &settings).unwrap();
    for topic in [TOPIC, "again"] {
        client::create_topic(&broker.kafka, topic, &[])
            .await
            .unwrap();
    }
    let producer = client::producer(&broker.kafka, Duration::from_mins(1)).unwrap();
    let filler = "x".repeat(100_000);
    let count = 30;
    for i in 0..count {
        let value = format!("{i} {filler}");
        let record = FutureRecord::<(), _>::to(TOPIC)
            .payload(&value)
            .partition(0);
        producer
            .send(record, Duration::from_secs(30))
            .await
            .unwrap();
    }
    // The job takes a few seconds, so the disk is full before it ends.
    let start = [
        "replay",
        "start",
        TOPIC,
        "--into",
        "again",
        "--job",
        "again",
        "--records-per-second",
        "10",
    ];
    ctl::rows(&broker, &start).unwrap();
    let ballast = fill(disk.path());
    let job_is = |state: &str, why: &str| -> anyhow::Result<()> {
        let rows = ctl::rows(&broker, &["replay", "get", "again"])?;
        let is_reported = rows.first().is_some_and(|job| {
            let failure = job["failure"].as_str().unwrap_or_default();
            job["state"] == state && failure.contains(why)
        });
        anyhow::ensure!(is_reported, "{rows:?}");
        Ok(())
    };
    let patience = Duration::from_secs(30);
    tool::eventually(patience, || job_is("running", "the disk is nearly full"))
        .await
        .unwrap();
    fs::remove_file(ballast).unwrap();
    tool::eventually(patience, || job_is("completed", ""))
        .await
        .unwrap();
    let found = client::read_all(&broker.kafka, "again", patience).unwrap();
    let numbers = found.iter().filter_map(|f| f.value.split(' ').next());
    let numbers: Vec<&str> = numbers.collect();
    let expected: Vec<String> = (0..count).map(|i| i.to_string()).collect();
    assert_eq!(numbers, expected, "each once, in order");
}

fn check(found: &[client::Consumed], due: i64) {
    let mut values: Vec<&str> = found.iter().map(|f| f.value.as_str()).collect();
    values.sort_unstable();
    let mut expected: Vec<String> = (0..20).map(|i| format!("held {i}")).collect();
    expected.extend(["before".to_owned(), "during".to_owned()]);
    expected.sort_unstable();
    assert_eq!(values, expected, "each once");
    let held: Vec<_> = found
        .iter()
        .filter(|f| f.value.starts_with("held"))
        .collect();
    assert!(
        held.iter()
            .all(|f| f.due_at == Some(due) && f.timestamp >= Some(due))
    );
    let order: Vec<&str> = held.iter().map(|f| f.value.as_str()).collect();
    let produced: Vec<String> = (0..20).map(|i| format!("held {i}")).collect();
    assert_eq!(order, produced, "equal due times fire in produced order");
}

//! Checks the limits of connections: their number, their idle time, and the memory that a client can use.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    thread,
    time::Duration,
};

use compat_tests::{
    client,
    cluster::Broker,
    tool,
    wire::{self, Reaction, ask, fetch_body, frame},
};
use rdkafka::producer::FutureRecord;
use tokio::net::TcpSocket;

const TIMEOUT: Duration = Duration::from_secs(20);
const HERE: &str = "127.0.0.1";
const API_VERSIONS: i16 = 18;

/// Connects from one of the loopback addresses of the machine.
async fn connect(broker: &Broker, from: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(format!("{from}:0").parse().unwrap()).unwrap();
    let connected = socket.connect(broker.kafka.parse().unwrap()).await;
    let stream = connected.unwrap().into_std().unwrap();
    stream.set_nonblocking(false).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

/// Returns whether the node responds on the connection or has closed it.
fn is_served(stream: &mut TcpStream) -> bool {
    let reaction = ask(stream, &frame(API_VERSIONS, 0, b"")).unwrap();
    assert_ne!(reaction, Reaction::Silent);
    reaction != Reaction::Closed
}

#[tokio::test]
async fn only_connections_over_a_limit_are_closed() {
    let broker = Broker::start(&[
        "max.connections=4",
        "max.connections.per.ip=2",
        "max.connections.per.ip.overrides=127.0.0.2:1",
    ])
    .unwrap();
    let mut served = Vec::new();
    for (from, expected) in [
        (HERE, true),
        (HERE, true),
        (HERE, false),
        ("127.0.0.2", true),
        ("127.0.0.2", false),
        ("127.0.0.3", true),
        // This is the fifth connection in total.
        ("127.0.0.3", false),
    ] {
        let mut stream = connect(&broker, from).await;
        let is_served = is_served(&mut stream);
        assert_eq!(is_served, expected, "{from} beside {}", served.len());
        if is_served {
            served.push(stream);
        }
    }
    assert!(served.iter_mut().all(is_served));

    drop(served.remove(0));
    tool::eventually(TIMEOUT, || {
        let reaction = wire::send(&broker.kafka, &frame(API_VERSIONS, 0, b""))?;
        anyhow::ensure!(matches!(reaction, Reaction::Answered(_)), "{reaction:?}");
        Ok(())
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn only_idle_connections_are_closed() {
    let broker = Broker::start(&["connections.max.idle.ms=2000"]).unwrap();
    let mut busy = connect(&broker, HERE).await;
    let mut idle = connect(&broker, HERE).await;
    assert!(is_served(&mut idle));
    idle.set_read_timeout(Some(Duration::from_millis(100)))
        .unwrap();
    let end = (0..200).find_map(|_| {
        assert!(is_served(&mut busy));
        let read = idle.read(&mut [0]);
        let is_open = |e: &std::io::Error| e.kind() == ErrorKind::WouldBlock;
        (!read.as_ref().is_err_and(is_open)).then_some(read)
    });
    assert!(matches!(end, Some(Ok(0))), "{end:?}");
    assert!(is_served(&mut busy));
}

/// A response that is ready at once must not overtake an earlier fetch that is still waiting.
#[tokio::test]
async fn responses_are_sent_in_the_order_of_their_requests() {
    let broker = Broker::start(&[]).unwrap();
    client::create_topic(&broker.kafka, "empty", &[])
        .await
        .unwrap();
    let numbered = |number: i32, mut frame: Vec<u8>| {
        frame[8..12].copy_from_slice(&number.to_be_bytes());
        frame
    };
    let mut body = fetch_body("empty");
    body[4..8].copy_from_slice(&500i32.to_be_bytes());
    let mut stream = connect(&broker, HERE).await;
    let mut other = connect(&broker, HERE).await;
    for first in [0, 4] {
        stream
            .write_all(&numbered(first, frame(1, 4, &body)))
            .unwrap();
        for number in first + 1..first + 4 {
            // A pause lets the node read each request by itself.
            assert!(is_served(&mut other));
            let request = numbered(number, frame(API_VERSIONS, 0, b""));
            stream.write_all(&request).unwrap();
        }
        for number in first..first + 4 {
            let reaction = ask(&mut stream, b"").unwrap();
            assert!(matches!(&reaction, Reaction::Answered(a) if a[..4] == number.to_be_bytes()));
        }
    }
}

/// The client has sent more fetches than a connection may have, all of which wait for weeks. They must not keep the
/// connection open.
#[tokio::test]
async fn waiting_fetches_do_not_keep_a_connection_open() {
    const THERE: &str = "127.0.0.2";
    let broker = Broker::start(&[
        "connections.max.idle.ms=1000",
        "max.connections.per.ip.overrides=127.0.0.2:1",
    ])
    .unwrap();
    client::create_topic(&broker.kafka, "empty", &[])
        .await
        .unwrap();
    let mut body = fetch_body("empty");
    body[4..8].copy_from_slice(&i32::MAX.to_be_bytes());
    let mut gone = connect(&broker, THERE).await;
    gone.write_all(&frame(1, 4, &body).repeat(80)).unwrap();
    drop(gone);
    let forgotten = async {
        while !is_served(&mut connect(&broker, THERE).await) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, forgotten).await.unwrap();
}

/// A client that continues to read must get all responses, even if this takes longer than the idle time of a
/// connection.
#[tokio::test]
async fn a_slow_client_gets_all_responses() {
    const ANSWERS: usize = 40;
    let broker = Broker::start(&["connections.max.idle.ms=4000"]).unwrap();
    client::create_topic(&broker.kafka, "slow", &[])
        .await
        .unwrap();
    let producer = client::producer(&broker.kafka, TIMEOUT).unwrap();
    let value = "x".repeat(900_000);
    let record = FutureRecord::<(), _>::to("slow").payload(&value);
    producer.send(record, TIMEOUT).await.unwrap();

    let mut slow = connect(&broker, HERE).await;
    let fetches = frame(1, 4, &fetch_body("slow")).repeat(ANSWERS);
    slow.write_all(&fetches).unwrap();
    for _ in 0..ANSWERS {
        // This takes eight seconds in total. The buffers of the kernels have only a fraction of the data.
        tokio::time::sleep(Duration::from_millis(200)).await;
        let reaction = ask(&mut slow, b"").unwrap();
        assert!(matches!(reaction, Reaction::Answered(a) if a.len() > value.len()));
    }
}

/// Sends 48 requests of 4 MiB, while the limit allows only one at a time. All must get a response, and their memory
/// must be freed.
#[tokio::test]
async fn large_requests_wait_for_memory_and_free_it() {
    let broker = Broker::start(&["queued.max.request.bytes=8388608"]).unwrap();
    let mut streams = Vec::new();
    for _ in 0..48 {
        streams.push(connect(&broker, HERE).await);
    }
    let before = broker.resident_bytes();
    // The node ignores bytes after the end of a request.
    let request = &frame(API_VERSIONS, 0, &vec![0; 4 << 20]);
    thread::scope(|scope| {
        for stream in &mut streams {
            scope.spawn(move || {
                let reaction = ask(stream, request).unwrap();
                assert!(matches!(reaction, Reaction::Answered(_)), "{reaction:?}");
            });
        }
    });
    // The allocator returns memory with a delay. All requests together take 200 MB.
    tool::eventually(Duration::from_secs(5), || {
        assert!(streams.iter_mut().all(is_served));
        let grown = broker.resident_bytes().saturating_sub(before);
        anyhow::ensure!(grown < 100 << 20, "memory grew by {grown} bytes");
        Ok(())
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn a_client_that_reads_no_responses_is_not_read_from() {
    let broker = Broker::start(&[]).unwrap();
    client::create_topic(&broker.kafka, "unread", &[])
        .await
        .unwrap();
    let producer = client::producer(&broker.kafka, TIMEOUT).unwrap();
    let value = "x".repeat(900_000);
    let record = FutureRecord::<(), _>::to("unread").payload(&value);
    producer.send(record, TIMEOUT).await.unwrap();
    let before = broker.peak_bytes();

    let fetch = frame(1, 4, &fetch_body("unread"));
    let fetches = fetch.repeat(1_000);
    let mut greedy = connect(&broker, HERE).await;
    greedy
        .set_write_timeout(Some(Duration::from_secs(1)))
        .unwrap();
    // The client can send only as much as both kernels buffer.
    let sent = (0..4_000).take_while(|_| greedy.write_all(&fetches).is_ok());
    assert!(sent.count() < 4_000, "the node reads on and on");

    let mut other = connect(&broker, HERE).await;
    for _ in 0..10 {
        let reaction = ask(&mut other, &fetch).unwrap();
        assert!(matches!(reaction, Reaction::Answered(a) if a.len() > value.len()));
    }
    let grown = broker.peak_bytes().saturating_sub(before);
    assert!(grown < 32 << 20, "memory grew by {grown} bytes");
}

//! Checks that the requests of a connection take effect in order, and that waiting requests take limited memory. The
//! test service records which requests were handled before each request.

use std::{future::pending, net::IpAddr, pin::pin};

use futures::poll;
use kafka_protocol::{
    messages::{
        HeartbeatResponse, ListGroupsResponse, ProduceResponse, list_groups_response::ListedGroup,
    },
    protocol::StrBytes,
};
use parking_lot::Mutex;
use tokio::{
    io::AsyncWriteExt,
    net::TcpListener,
    task::{JoinHandle, yield_now},
};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::{
    limits::Limits,
    request::Request,
    response::Response,
    response_writer::{QueuedResponse, ResponseState},
    service::Reply,
    slots::{SlotLimits, Slots},
};

/// Counts handled heartbeats, and notes for each other request how many were handled before it.
#[derive(Debug, Default)]
struct Notes {
    heartbeats: usize,
    found: Vec<(ApiKey, usize)>,
    /// Responses created since the last write to the socket.
    unsent: usize,
    unsent_max: usize,
}

#[derive(Debug, Default)]
struct Recorder(Arc<Mutex<Notes>>);

impl Service for Recorder {
    async fn call(&self, request: Request) -> Reply {
        let notes = Arc::clone(&self.0);
        let respond = |response: Response| {
            let mut notes = notes.lock();
            let heartbeats = notes.heartbeats;
            notes.found.push((request.api, heartbeats));
            notes.unsent += 1;
            notes.unsent_max = notes.unsent_max.max(notes.unsent);
            Reply::Now(response)
        };
        match request.api {
            ApiKey::ListGroups => respond(Response::new(large_list(), None)),
            ApiKey::Produce => respond(Response::new(ProduceResponse::default(), None)),
            _ => Reply::Later(Box::pin(async move {
                yield_now().await;
                notes.lock().heartbeats += 1;
                Response::new(HeartbeatResponse::default(), None)
            })),
        }
    }

    fn limits(&self) -> Limits {
        Limits {
            request_bytes_max: 1 << 20,
            connections_max: 1,
            idle: Duration::from_mins(1),
        }
    }

    fn connections_max_of(&self, _ip: IpAddr) -> usize {
        1
    }
    fn throttle_connection(&self, _ip: IpAddr) -> Option<Duration> {
        None
    }
    fn users(&self) -> Arc<security::users::Users> {
        Arc::default()
    }
    fn on_login(&self, _session: &Session, _event: LoginEvent<'_>) {}
    fn on_request_done(&self, _api: ApiKey, _took: Duration, _error: Option<i16>) {}
    fn on_bytes(&self, _received: usize, sent: usize) {
        if sent > 0 {
            self.0.lock().unsent = 0;
        }
    }
    fn on_connections(&self, _open: usize) {}
}

/// Returns a response of 90 KB.
fn large_list() -> ListGroupsResponse {
    let name = StrBytes::from_string("g".repeat(30_000));
    let group = ListedGroup::default().with_group_id(name.into());
    ListGroupsResponse::default().with_groups(vec![group; 3])
}

/// Opens a connection. Returns the client's socket and the task that serves the other end.
async fn connect(service: Recorder) -> (TcpStream, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap());
    let (client, accepted) = tokio::join!(client, listener.accept());
    let (socket, peer) = accepted.unwrap();
    let shared = Shared {
        slots: Slots::new(SlotLimits {
            all: 1,
            without_login: 1,
            memory: usize::MAX,
        }),
        listener: security::Listener::plaintext("PLAINTEXT"),
    };
    let served = tokio::spawn(async move {
        let shutdown = CancellationToken::new();
        let slot = Arc::new(shared.slots.take(peer.ip()).await.unwrap());
        run(socket, (peer, &slot), Arc::new(service), &shared, shutdown).await;
    });
    (client.unwrap(), served)
}

/// Builds a request frame whose header has no client id.
fn frame(api: ApiKey, version: i16, body: &[u8]) -> Vec<u8> {
    let header = [
        &(api as i16).to_be_bytes()[..],
        &version.to_be_bytes(),
        &[0, 0, 0, 1, 0xff, 0xff],
    ];
    let frame = [&header.concat(), body].concat();
    let len = u32::try_from(frame.len()).unwrap();
    [&len.to_be_bytes(), &frame[..]].concat()
}

#[tokio::test]
async fn requests_take_effect_in_order() {
    let service = Recorder::default();
    let notes = Arc::clone(&service.0);
    let (mut client, served) = connect(service).await;
    let heartbeat = frame(ApiKey::Heartbeat, 0, &[0; 8]);
    let list = frame(ApiKey::ListGroups, 0, &[]);
    // Fields of a Produce request: no transactional id, acks=all, no timeout, no topics.
    let nothing = [0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 0, 0, 0];
    let produce = frame(ApiKey::Produce, 3, &nothing);
    let all = [&heartbeat, &list, &heartbeat, &produce, &list];
    client
        .write_all(&all.map(Vec::as_slice).concat())
        .await
        .unwrap();
    client.shutdown().await.unwrap();
    let mut responses = Vec::new();
    client.read_to_end(&mut responses).await.unwrap();
    served.await.unwrap();
    let found = [
        (ApiKey::ListGroups, 1),
        (ApiKey::Produce, 2),
        (ApiKey::ListGroups, 2),
    ];
    assert_eq!(notes.lock().found, found);
}

#[tokio::test]
async fn responses_are_sent_before_many_more_are_made() {
    let service = Recorder::default();
    let notes = Arc::clone(&service.0);
    let (mut client, served) = connect(service).await;
    // All lists are handled after the heartbeat, one after the other.
    let heartbeat = frame(ApiKey::Heartbeat, 0, &[0; 8]);
    let lists = frame(ApiKey::ListGroups, 0, &[]).repeat(60);
    client
        .write_all(&[heartbeat, lists].concat())
        .await
        .unwrap();
    client.shutdown().await.unwrap();
    let mut responses = Vec::new();
    client.read_to_end(&mut responses).await.unwrap();
    served.await.unwrap();
    assert!(responses.len() > 60 * 90_000);
    let unsent = notes.lock().unsent_max;
    assert!(unsent <= 12, "{unsent} responses waited at once");
}

#[tokio::test]
async fn a_large_request_waits_until_the_one_before_it_is_handled() {
    let service = Recorder::default();
    let (queue, mut writer, _progress) = ResponseQueue::new(&service);
    let waits = |request_bytes| QueuedResponse {
        api: ApiKey::JoinGroup,
        version: 0,
        correlation_id: 0,
        received: Instant::now(),
        request_bytes,
        state: ResponseState::Later(Box::pin(pending())),
        of_connection: None,
        memory: Vec::new(),
    };
    queue.push(waits(20 << 20)).await.unwrap();
    queue.push(waits(100)).await.unwrap();
    let mut second = pin!(queue.push(waits(20 << 20)));
    assert!(poll!(second.as_mut()).is_pending());
    drop(writer.recv().await);
    second.await.unwrap();
}

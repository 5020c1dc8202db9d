use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use common::units::NodeId;
use security::{
    secret::Secret,
    tls::{self, ClientTls, PemSource, ServerTls, Stream, TlsOptions},
};
use settings::ClusterTimeouts;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    CallError, Caller, ClusterName, Handler, Identity, Kind, Payload, Peer, Peers, Purpose,
    Responder, Transport, serve,
};
use crate::level::Level;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a call of the kind `Snapshot` takes.
const SLOW: Duration = Duration::from_millis(200);

/// Returns the payload, and says whether the caller is a member.
struct Echo;

impl Handler for Echo {
    async fn handle(
        &self,
        caller: Caller,
        kind: Kind,
        payload: Bytes,
        responder: &Responder,
    ) -> Result<Payload, String> {
        match kind {
            Kind::PushedFetch => {
                // The payload is the number of partial responses.
                for number in 0..payload[0] {
                    responder.send(vec![number; 1 << 20].into()).await?;
                }
                Ok(Payload::default())
            }
            Kind::Status => Ok(caller.is_member.to_string().into_bytes().into()),
            Kind::Report => std::future::pending().await,
            Kind::Snapshot => {
                tokio::time::sleep(SLOW).await;
                Ok(Payload::default())
            }
            Kind::Join => Err(format!("node {} may not join", caller.node_id)),
            _ => Ok(payload.into()),
        }
    }
}

fn cluster(id: &str, generation: u32) -> ClusterName {
    ClusterName::new(id, generation)
}

async fn start(identity: &Arc<Identity>) -> (SocketAddr, DropGuard) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let stopped = CancellationToken::new();
    let stop = stopped.clone().drop_guard();
    tokio::spawn(serve(
        listener,
        Arc::clone(identity),
        Arc::new(Echo),
        stopped,
    ));
    (address, stop)
}

fn peer(identity: &Arc<Identity>, address: SocketAddr) -> Arc<Peer> {
    let peer = Peer::new(identity, &address.to_string(), Purpose::Control);
    Arc::new(peer)
}

#[tokio::test]
async fn a_call_fails_if_another_node_has_the_address() {
    let [caller, third] =
        [1, 3].map(|id| Identity::new(NodeId(id), "secret", Transport::default()));
    let (address, _stop) = start(&third).await;
    let (peers, address) = (Peers::new(caller), address.to_string());
    let call = async |node| {
        let peer = peers.get((node, &address), Purpose::Control);
        peer.call(Kind::Status, vec![], TIMEOUT).await
    };
    call(NodeId(3)).await.unwrap();
    let why = call(NodeId(2)).await.unwrap_err().to_string();
    assert!(why.ends_with("node 3 answers there, not node 2"), "{why}");
}

#[tokio::test]
async fn calls_to_a_silent_node_share_one_attempt_to_connect() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let identity = Identity::new(NodeId(1), "secret", Transport::default());
    let peer = peer(&identity, listener.local_addr().unwrap());
    for _ in 0..50 {
        let call = peer.call(Kind::Vote, vec![], Duration::from_millis(1));
        assert!(matches!(call.await, Err(CallError::TimedOut { .. })));
    }
    let tasks = tokio::runtime::Handle::current()
        .metrics()
        .num_alive_tasks();
    assert!(tasks <= 1, "{tasks} tasks");
}

#[tokio::test]
async fn a_large_call_gets_more_time() {
    let identity = Identity::new(NodeId(1), "", Transport::default());
    let (address, _stop) = start(&identity).await;
    let peer = peer(&identity, address);
    let small = peer.call(Kind::Snapshot, vec![], SLOW / 100).await;
    assert!(matches!(small, Err(CallError::TimedOut { .. })));
    let large = peer.call(Kind::Snapshot, vec![0; 10 << 20], SLOW / 100);
    large.await.unwrap();
}

#[tokio::test]
async fn partial_responses_arrive_in_order_and_a_slow_caller_delays_no_other() {
    let identity = Identity::new(NodeId(1), "", Transport::default());
    let (address, _stop) = start(&identity).await;
    let peer = peer(&identity, address);
    let start_call = |parts: u8| peer.start_call(Kind::PushedFetch, vec![parts], TIMEOUT);
    let mut slow = start_call(70).await.unwrap();
    // No caller has taken a response, so the budget of 64 MiB is used up.
    while slow.received_bytes() < 70 << 20 {
        peer.call(Kind::Status, vec![], TIMEOUT).await.unwrap();
    }
    let mut other = start_call(1).await.unwrap();
    assert_eq!(other.next().await.unwrap().len(), 1 << 20);
    assert!(other.next().await.unwrap().is_empty());

    for number in 0..=64 {
        assert_eq!(slow.next().await.unwrap()[0], number);
    }
    let error = slow.next().await.unwrap_err().to_string();
    assert!(error.contains("faster than this node"), "{error}");
}

#[test]
fn an_earlier_release_knows_the_purposes_of_second_connections() {
    let sent = serde_json::to_string(&Purpose::CatchUp).unwrap();
    assert_eq!(
        serde_json::from_str::<Purpose>(&sent).unwrap(),
        Purpose::Replication
    );
    let sent = serde_json::to_string(&Purpose::RaftEntries).unwrap();
    assert_eq!(sent, r#""raft""#);
    assert_eq!(
        serde_json::from_str::<Purpose>(&sent).unwrap(),
        Purpose::Raft
    );
}

/// A caller can wait for something else, and then for another call, before it polls the first one again.
#[tokio::test]
async fn a_call_that_is_not_polled_stops_no_other() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let identity = Identity::new(NodeId(1), "secret", Transport::default());
    let peer = peer(&identity, listener.local_addr().unwrap());
    let mut first = std::pin::pin!(peer.call(Kind::Vote, vec![1], TIMEOUT));
    assert!(futures::poll!(&mut first).is_pending());
    let stopped = CancellationToken::new();
    tokio::spawn(serve(listener, identity, Arc::new(Echo), stopped));
    let second = peer.call(Kind::Vote, vec![2], TIMEOUT).await;
    assert_eq!(second.unwrap(), [2].as_slice());
    assert_eq!(first.await.unwrap(), [1].as_slice());
}

#[tokio::test]
async fn each_call_gets_its_own_response() {
    let identity = Identity::new(NodeId(1), "secret", Transport::default());
    let (address, _stop) = start(&identity).await;
    let peer = peer(
        &Identity::new(NodeId(2), "secret", Transport::default()),
        address,
    );
    // A call that is never answered delays no other.
    let endless = Arc::clone(&peer);
    tokio::spawn(async move { endless.call(Kind::Report, vec![], TIMEOUT).await });
    let calls = (0..100usize).map(|n| {
        let peer = Arc::clone(&peer);
        async move {
            // Some payloads are larger than the buffers.
            let sent = vec![u8::try_from(n).unwrap(); n * 5_000];
            let received = peer.call(Kind::Vote, sent.clone(), TIMEOUT).await;
            assert_eq!(received.unwrap(), sent);
        }
    });
    futures::future::join_all(calls).await;
    let failed = peer.call(Kind::Join, vec![], TIMEOUT).await.unwrap_err();
    assert_eq!(failed.to_string(), "node 2 may not join");
}

#[tokio::test]
async fn an_earlier_release_is_refused_in_both_directions_once_the_level_is_raised() {
    let new = Identity::new(NodeId(1), "secret", Transport::default());
    let mut old = Identity::new(NodeId(2), "secret", Transport::default());
    Arc::get_mut(&mut old).unwrap().release = Level::FLOOR;
    let ((new_at, _stop_new), (old_at, _stop_old)) = (start(&new).await, start(&old).await);
    let (to_old, to_new) = (peer(&new, old_at), peer(&old, new_at));
    for peer in [&to_old, &to_new] {
        peer.call(Kind::Vote, vec![1], TIMEOUT).await.unwrap();
    }
    assert_eq!(new.levels.nodes_below(Level::LATEST), [NodeId(2)]);
    new.levels.raise_cluster(Level::LATEST);
    // The open connection ends with its next call.
    let broken = to_new.call(Kind::Vote, vec![1], TIMEOUT).await;
    broken.unwrap_err();
    for peer in [&to_old, &to_new] {
        let refused = peer.call(Kind::Vote, vec![1], TIMEOUT).await.unwrap_err();
        assert!(matches!(refused, CallError::Refused { .. }), "{refused}");
        let why = refused.to_string();
        assert!(why.contains("node 2 runs a release of level 4"), "{why}");
    }
}

#[tokio::test]
async fn nodes_connect_in_each_step_of_a_change_of_the_secret() {
    let steps = [
        ("old", None),
        ("old", Some("new")),
        ("new", Some("old")),
        ("new", None),
    ];
    let identity = |node, (own, accepted): (&str, Option<&str>)| {
        let secret = Secret::new;
        Identity::with_secrets(
            node,
            (secret(own), accepted.map(secret)),
            Transport::default(),
        )
    };
    for (of_listener, listening) in steps.into_iter().enumerate() {
        let (address, _stop) = start(&identity(NodeId(1), listening)).await;
        for (of_caller, calling) in steps.into_iter().enumerate() {
            let peer = peer(&identity(NodeId(2), calling), address);
            let called = peer.call(Kind::Status, vec![], TIMEOUT).await;
            let is_next_step = of_listener.abs_diff(of_caller) <= 1;
            assert_eq!(called.is_ok(), is_next_step, "{listening:?} {calling:?}");
        }
    }
}

#[tokio::test]
async fn nodes_refuse_each_other_with_the_reason() {
    let listening = Identity::new(NodeId(1), "secret", Transport::default());
    listening.set_cluster(cluster("a", 1));
    let (address, _stop) = start(&listening).await;
    for (secret, name, expected) in [
        ("other", None, "cluster.secret"),
        ("secret", Some(cluster("b", 1)), "belongs to cluster b"),
        (
            "secret",
            Some(cluster("a", 0)),
            "different copies of the same data",
        ),
        (
            "secret",
            Some(ClusterName {
                recoveries: Some(1),
                ..cluster("a", 2)
            }),
            "node 1 has data from before the cluster was recovered",
        ),
    ] {
        let calling = Identity::new(NodeId(2), secret, Transport::default());
        if let Some(name) = name {
            calling.set_cluster(name);
        }
        let peer = peer(&calling, address);
        let refused = peer.call(Kind::Status, vec![], TIMEOUT).await.unwrap_err();
        assert!(matches!(refused, CallError::Refused { .. }), "{refused:?}");
        assert!(refused.to_string().contains(expected), "{refused}");
    }
}

#[tokio::test]
async fn a_recovered_node_with_a_new_secret_ends_an_outdated_one() {
    let outdated = Identity::new(NodeId(1), "old", Transport::default());
    outdated.set_cluster(cluster("a", 1));
    let (address, _stop) = start(&outdated).await;
    let secrets = (Secret::new("new"), Some(Secret::new("old")));
    let recovered = Identity::with_secrets(NodeId(2), secrets, Transport::default());
    recovered.set_cluster(ClusterName {
        recoveries: Some(1),
        ..cluster("a", 2)
    });
    let peer = peer(&recovered, address);
    peer.call(Kind::Status, vec![], TIMEOUT).await.unwrap_err();
    let notified = tokio::time::timeout(TIMEOUT, outdated.found_outdated.notified());
    notified.await.unwrap();
}

#[tokio::test]
async fn a_node_without_the_cluster_is_no_member() {
    let listening = Identity::new(NodeId(1), "", Transport::default());
    listening.set_cluster(cluster("a", 1));
    let (address, _stop) = start(&listening).await;
    for (name, is_member) in [(None, "false"), (Some(cluster("a", 1)), "true")] {
        let calling = Identity::new(NodeId(2), "", Transport::default());
        if let Some(name) = name {
            calling.set_cluster(name);
        }
        let peer = peer(&calling, address);
        let said = peer.call(Kind::Status, vec![], TIMEOUT).await;
        assert_eq!(said.unwrap(), is_member);
    }
}

#[tokio::test]
async fn callers_notice_a_broken_connection_and_connect_again() {
    let identity = Identity::new(NodeId(1), "", Transport::default());
    let (address, stop) = start(&identity).await;
    let peer = peer(&identity, address);
    peer.call(Kind::Vote, vec![], TIMEOUT).await.unwrap();
    let waits = peer.call(Kind::Report, vec![], TIMEOUT);
    let stops = async {
        let broken = peer.broken();
        drop(stop);
        broken.await;
    };
    let (ended, ()) = tokio::join!(waits, stops);
    assert!(
        matches!(ended, Err(CallError::Unreachable { .. })),
        "{ended:?}"
    );
    let refused = peer.call(Kind::Vote, vec![], TIMEOUT).await;
    assert!(
        matches!(refused, Err(CallError::ConnectionRefused { .. })),
        "{refused:?}"
    );
    let listener = TcpListener::bind(address).await.unwrap();
    let stopped = CancellationToken::new();
    tokio::spawn(serve(listener, identity, Arc::new(Echo), stopped));
    peer.call(Kind::Vote, vec![], TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn strangers_are_disconnected() {
    let (address, _stop) = start(&Identity::new(NodeId(1), "", Transport::default())).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut rest = Vec::new();
    // The connection may also be reset.
    let _ = stream.read_to_end(&mut rest).await;
    assert!(rest.len() < 200, "{rest:?}");
}

/// Returns the TLS of a node with a certificate of its own.
fn certificate() -> Arc<ServerTls> {
    let made = rcgen::generate_simple_self_signed(["any".to_owned()]).unwrap();
    let both = PemSource::new(
        "ssl.keystore.key",
        &(made.signing_key.serialize_pem() + &made.cert.pem()),
    );
    let identity = tls::Identity {
        key: both.clone(),
        chain: both,
    };
    Arc::new(ServerTls::open(TlsOptions::between_nodes(identity)).unwrap())
}

fn with_tls(node: NodeId) -> Arc<Identity> {
    Identity::new(
        node,
        "secret",
        Transport::new(Some(certificate()), false, ClusterTimeouts::default()).unwrap(),
    )
}

#[tokio::test]
async fn nodes_use_tls_if_both_have_it() {
    let plain = |node| Identity::new(node, "secret", Transport::default());
    for (listener, caller, is_encrypted) in [
        (with_tls(NodeId(1)), with_tls(NodeId(2)), true),
        (with_tls(NodeId(1)), plain(NodeId(2)), false),
        (plain(NodeId(1)), with_tls(NodeId(2)), false),
    ] {
        let (address, _stop) = start(&listener).await;
        // The payload is larger than the buffers of TLS and of the socket.
        let payload = vec![7; 8 << 20];
        let response = peer(&caller, address)
            .call(Kind::Vote, payload.clone(), TIMEOUT)
            .await;
        assert!(response.unwrap() == payload);
        assert_eq!(listener.transport.accepted(is_encrypted), 1);
    }
}

#[tokio::test]
async fn a_proxy_between_nodes_can_neither_decrypt_nor_remove_tls() {
    for (decrypts, why) in [
        (true, "different values of cluster.secret"),
        (false, "have TLS, but their handshake has failed"),
    ] {
        let (address, _stop) = start(&with_tls(NodeId(1))).await;
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let caller = peer(&with_tls(NodeId(2)), proxy.local_addr().unwrap());
        tokio::spawn(async move {
            let (first, _) = proxy.accept().await.unwrap();
            let to = TcpStream::connect(address).await.unwrap();
            let (mut from, mut to) = if decrypts {
                let client = ClientTls::for_channel_binding().unwrap();
                (
                    certificate().accept(first).await.unwrap(),
                    client.connect("node", to).await.unwrap(),
                )
            } else {
                drop(first);
                (
                    Stream::Plain(proxy.accept().await.unwrap().0),
                    Stream::Plain(to),
                )
            };
            let _ended = tokio::io::copy_bidirectional(&mut from, &mut to).await;
        });
        let error = caller
            .call(Kind::Vote, vec![], TIMEOUT)
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn a_recovery_from_before_a_restore_does_not_replace_the_restored_cluster() {
    let old = ClusterName {
        recoveries: Some(1),
        ..ClusterName::new("a", 1)
    };
    let restored = ClusterName {
        restore: Some(crate::Restore::Life(7)),
        ..ClusterName::new("a", 2)
    };
    assert!(!old.replaces(&restored) && !restored.replaces(&old));
}

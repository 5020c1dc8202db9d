use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
};

use super::{
    CallError, Caller, ClusterName, Handler, Identity, Kind, Payload, Peer, Purpose, serve,
};

const PATIENCE: Duration = Duration::from_secs(10);

/// Returns the payload, and says whether the caller is a member.
struct Echo;

impl Handler for Echo {
    async fn handle(&self, caller: Caller, kind: Kind, payload: Bytes) -> Result<Payload, String> {
        match kind {
            Kind::Status => Ok(caller.is_member.to_string().into_bytes().into()),
            Kind::Fetch => std::future::pending().await,
            Kind::Join => Err(format!("node {} may not join", caller.node_id)),
            _ => Ok(payload.into()),
        }
    }
}

fn cluster(id: &str, generation: u32) -> ClusterName {
    let id = id.to_owned();
    ClusterName { id, generation }
}

async fn start(identity: &Arc<Identity>) -> (SocketAddr, watch::Sender<bool>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, stopped) = watch::channel(false);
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

/// A caller can wait for something else, and then for another call, before it polls the first one again.
#[tokio::test]
async fn a_call_that_is_not_polled_stops_no_other() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let identity = Identity::new(1, "secret", Transport::default());
    let peer = peer(&identity, listener.local_addr().unwrap());
    let mut first = std::pin::pin!(peer.call(Kind::Vote, vec![1], PATIENCE));
    assert!(futures::poll!(&mut first).is_pending());
    let (_stop, stopped) = watch::channel(false);
    tokio::spawn(serve(listener, identity, Arc::new(Echo), stopped));
    let second = peer.call(Kind::Vote, vec![2], PATIENCE).await;
    assert_eq!(second.unwrap(), [2].as_slice());
    assert_eq!(first.await.unwrap(), [1].as_slice());
}

#[tokio::test]
async fn each_call_gets_its_own_response() {
    let identity = Identity::new(1, "secret", Transport::default());
    let (address, _stop) = start(&identity).await;
    let peer = peer(&Identity::new(2, "secret", Transport::default()), address);
    // A call that is never answered delays no other.
    let endless = Arc::clone(&peer);
    tokio::spawn(async move { endless.call(Kind::Fetch, vec![], PATIENCE).await });
    let calls = (0..100usize).map(|n| {
        let peer = Arc::clone(&peer);
        async move {
            // Some payloads are larger than the buffers.
            let sent = vec![u8::try_from(n).unwrap(); n * 5_000];
            let received = peer.call(Kind::Vote, sent.clone(), PATIENCE).await;
            assert_eq!(received.unwrap(), sent);
        }
    });
    futures::future::join_all(calls).await;
    let failed = peer.call(Kind::Join, vec![], PATIENCE).await.unwrap_err();
    assert_eq!(failed.to_string(), "node 2 may not join");
}

#[tokio::test]
async fn nodes_refuse_each_other_with_the_reason() {
    let listening = Identity::new(1, "secret", Transport::default());
    listening.set_cluster(cluster("a", 1));
    let (address, _stop) = start(&listening).await;
    for (secret, name, expected) in [
        ("other", None, "cluster.secret"),
        ("secret", Some(cluster("b", 1)), "belongs to cluster b"),
        ("secret", Some(cluster("a", 0)), "recovered without node 2"),
    ] {
        let calling = Identity::new(2, secret, Transport::default());
        if let Some(name) = name {
            calling.set_cluster(name);
        }
        let peer = peer(&calling, address);
        let refused = peer.call(Kind::Status, vec![], PATIENCE).await.unwrap_err();
        assert!(matches!(refused, CallError::Refused { .. }), "{refused:?}");
        assert!(refused.to_string().contains(expected), "{refused}");
    }
}

#[tokio::test]
async fn a_node_without_the_cluster_is_no_member() {
    let listening = Identity::new(1, "", Transport::default());
    listening.set_cluster(cluster("a", 1));
    let (address, _stop) = start(&listening).await;
    for (name, is_member) in [(None, "false"), (Some(cluster("a", 1)), "true")] {
        let calling = Identity::new(2, "", Transport::default());
        if let Some(name) = name {
            calling.set_cluster(name);
        }
        let peer = peer(&calling, address);
        let said = peer.call(Kind::Status, vec![], PATIENCE).await;
        assert_eq!(said.unwrap(), is_member);
    }
}

#[tokio::test]
async fn callers_notice_a_broken_connection_and_connect_again() {
    let identity = Identity::new(1, "", Transport::default());
    let (address, stop) = start(&identity).await;
    let peer = peer(&identity, address);
    peer.call(Kind::Vote, vec![], PATIENCE).await.unwrap();
    let waits = peer.call(Kind::Fetch, vec![], PATIENCE);
    let stops = async {
        let broken = peer.broken();
        stop.send_replace(true);
        broken.await;
    };
    let (ended, ()) = tokio::join!(waits, stops);
    assert!(
        matches!(ended, Err(CallError::Unreachable { .. })),
        "{ended:?}"
    );
    let refused = peer.call(Kind::Vote, vec![], PATIENCE).await;
    assert!(
        matches!(refused, Err(CallError::ConnectionRefused { .. })),
        "{refused:?}"
    );
    let listener = TcpListener::bind(address).await.unwrap();
    let (_stop, stopped) = watch::channel(false);
    tokio::spawn(serve(listener, identity, Arc::new(Echo), stopped));
    peer.call(Kind::Vote, vec![], PATIENCE).await.unwrap();
}

#[tokio::test]
async fn strangers_are_disconnected() {
    let (address, _stop) = start(&Identity::new(1, "", Transport::default())).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut rest = Vec::new();
    // The connection may also be reset.
    let _ = stream.read_to_end(&mut rest).await;
    assert!(rest.len() < 200, "{rest:?}");
}

//! Forms new clusters, and starts nodes whose addresses are forwarded, unknown or new.

use std::{
    os::unix::net::UnixDatagram,
    process::{Command, Output},
    time::Duration,
};

use anyhow::{Context, ensure};
use compat_tests::{
    cluster::{Broker, binary},
    ctl,
    nodes::Nodes,
    tool,
};
use tokio::net::{TcpListener, TcpStream};

const TIMEOUT: Duration = Duration::from_secs(30);
/// A name with an empty label, which the resolver refuses without a query.
const UNKNOWN_NAME: &str = "no..name:9093";

/// Returns the setting for seeds at the addresses of these nodes.
fn seeds(cluster: &Nodes, ids: &[usize]) -> String {
    let seed = |id: &usize| format!("{}:9093", cluster.address(*id));
    let seeds: Vec<_> = ids.iter().map(seed).collect();
    format!("cluster.seeds={}", seeds.join(","))
}

/// Waits until the response of `/readyz` has this status and this text.
async fn readyz(node: &Broker, status: u16, text: &str) -> anyhow::Result<()> {
    let answered = tool::eventually(TIMEOUT, || {
        let (found, page) = tool::http_get(&node.http, "/readyz")?;
        ensure!(found == status && page.contains(text), "{page}");
        Ok(())
    });
    answered.await.with_context(|| node.log())
}

/// Waits until all nodes are ready, and each of them lists all as alive.
async fn serve_together(nodes: &[Broker]) -> anyhow::Result<()> {
    for node in nodes {
        readyz(node, 200, "").await?;
        let listed = tool::eventually(TIMEOUT, || {
            let table = ctl::text(node, &["cluster", "nodes"])?;
            ensure!(table.matches(" alive ").count() == nodes.len(), "{table}");
            Ok(())
        });
        listed.await.with_context(|| node.log())?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_no_seed_joins_the_cluster_of_the_seeds() {
    let cluster = Nodes::new(&[]).unwrap();
    let both = seeds(&cluster, &[2, 3]);
    // All seeds of node 1 respond, and have higher ids.
    let first = cluster.begin(1, &[&seeds(&cluster, &[2])]).unwrap();
    let second = cluster.begin(2, &[&both]).unwrap();
    let why = "not one of cluster.seeds";
    readyz(&first, 503, why).await.unwrap();
    let third = cluster.begin(3, &[&both]).unwrap();
    serve_together(&[first, second, third]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_serves_when_three_nodes_have_joined() {
    const WHY: &str = "when 3 nodes have joined, and has 2";
    let cluster = Nodes::new(&[]).unwrap();
    // Node 3 responds to the others, but does not join while one of its seeds refuses it.
    let foreign = cluster.begin(4, &["cluster.secret=another"]).unwrap();
    let with_foreign = seeds(&cluster, &[1, 2, 3, 4]);
    let third = cluster.begin(3, &[&with_foreign]).unwrap();
    readyz(&third, 503, "cluster.secret").await.unwrap();
    for _killed_before in [false, true] {
        let nodes = [1, 2].map(|id| cluster.begin(id, &[]).unwrap());
        for node in &nodes {
            readyz(node, 503, WHY).await.unwrap();
            assert!(TcpStream::connect(&node.kafka).await.is_err());
        }
    }
    drop((foreign, third));

    let nodes = [1, 2, 3].map(|id| cluster.begin(id, &[]).unwrap());
    readyz(&nodes[0], 200, "").await.unwrap();
    ctl::text(&nodes[0], &["topic", "create", "first"]).unwrap();
    serve_together(&nodes).await.unwrap();
    let rows = ctl::rows(&nodes[0], &["cluster", "nodes"]).unwrap();
    assert!(rows.iter().all(|row| row["replicas"] == 1), "{rows:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_move_to_new_addresses() {
    let mut cluster = Nodes::start(&[]).unwrap();
    ctl::text(&cluster.brokers[0], &["topic", "create", "kept"]).unwrap();
    cluster.brokers.clear();
    let new_seeds = seeds(&cluster, &[4, 5, 6]);
    let moved = [1, 2, 3].map(|id| {
        let address = cluster.address(id + 3);
        let settings = [
            &format!("node.id={id}"),
            new_seeds.as_str(),
            &format!("cluster.listen={address}:9093"),
        ];
        Broker::begin_on(&address, &cluster.data_dir(id), &settings).unwrap()
    });
    serve_together(&moved).await.unwrap();
    let topics = ctl::text(&moved[2], &["topic", "list"]).unwrap();
    assert!(topics.contains("kept"), "{topics}");
}

/// Forwards all connections to another address, as a published port of a container does.
async fn forward(listener: TcpListener, to: String) {
    while let Ok((mut from, _)) = listener.accept().await {
        if let Ok(mut to) = TcpStream::connect(&to).await {
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut from, &mut to).await });
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_behind_forwarded_ports_form_a_cluster() {
    let cluster = Nodes::new(&[]).unwrap();
    let forwarded = seeds(&cluster, &[4, 5, 6]);
    let mut nodes = Vec::new();
    for id in 1..=3 {
        let outside = format!("{}:9093", cluster.address(id + 3));
        let listener = TcpListener::bind(&outside).await.unwrap();
        tokio::spawn(forward(listener, format!("{}:9093", cluster.address(id))));
        let advertised = format!("cluster.advertised={outside}");
        nodes.push(cluster.begin(id, &[&forwarded, &advertised]).unwrap());
    }
    serve_together(&nodes).await.unwrap();
    // The refusal of a second node 2 has the address that the first has registered.
    let twin = cluster
        .begin(7, &[&seeds(&cluster, &[4]), "node.id=2"])
        .unwrap();
    let registered = format!("node 2 is alive at {}:9093", cluster.address(5));
    readyz(&twin, 503, &registered).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_waits_for_its_name_and_tells_systemd_why() {
    let cluster = Nodes::new(&[]).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notify");
    let systemd = UnixDatagram::bind(&path).unwrap();
    systemd.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut node = Broker::begin_by(
        &["env", &format!("NOTIFY_SOCKET={}", path.display())],
        &cluster.address(1),
        &cluster.data_dir(1),
        &[&format!("cluster.seeds={UNKNOWN_NAME}")],
    )
    .unwrap();
    let why = format!("cannot resolve {UNKNOWN_NAME}");
    readyz(&node, 503, &why).await.unwrap();
    let mut state = [0; 1024];
    let length = systemd.recv(&mut state).unwrap();
    let state = String::from_utf8_lossy(&state[..length]);
    assert!(state.starts_with(&format!("STATUS={why}")), "{state}");
    assert!(node.stop().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_in_a_file_matches_the_same_text() {
    let cluster = Nodes::new(&["cluster.secret=a long text"]).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("secret");
    std::fs::write(&path, "a long text\n").unwrap();
    let both = seeds(&cluster, &[1, 2]);
    let in_file = format!("cluster.secret=file:{}", path.display());
    let first = cluster.begin(1, &[&both, &in_file]).unwrap();
    let second = cluster.begin(2, &[&both]).unwrap();
    serve_together(&[first, second]).await.unwrap();
}

fn validate(settings: &[&str]) -> anyhow::Result<(Option<i32>, String)> {
    let Output { status, stderr, .. } = Command::new(binary()?)
        .args(["config", "validate"])
        .args(settings.iter().flat_map(|setting| ["--set", setting]))
        .output()?;
    Ok((status.code(), String::from_utf8(stderr)?))
}

#[test]
fn validate_reports_mistakes_in_the_settings_of_a_cluster() {
    for (setting, code, text) in [
        ("cluster.listen=0.0.0.0:9093", 2, "cluster.secret"),
        ("cluster.secret=file:/no/such/file", 1, "cannot read"),
        ("cluster.seeds=127.0.0.1:0,", 0, "port 0"),
    ] {
        let (found, said) = validate(&["cluster.seeds=127.0.0.1:9093", setting]).unwrap();
        assert!(
            found == Some(code) && said.contains(text),
            "{setting}: {found:?} {said}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_seed_forms_no_second_cluster_when_its_disk_is_lost() {
    let cluster = Nodes::new(&[]).unwrap();
    let only = seeds(&cluster, &[1]);
    let nodes = [1, 2, 3].map(|id| cluster.begin(id, &[&only]).unwrap());
    serve_together(&nodes).await.unwrap();
    let [first, _second, _third] = nodes;
    drop(first);
    std::fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    let empty = cluster.begin(1, &[&only]).unwrap();
    readyz(&empty, 503, "add its nodes to cluster.seeds")
        .await
        .unwrap();
}

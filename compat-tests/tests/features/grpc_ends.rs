//! Checks gRPC calls that do not end by themselves: their deadline passes, or the node stops.

use std::{process::Command, time::Duration};

use anyhow::{Context, ensure};
use compat_tests::{cluster::Broker, tool};
use proto::admin::v1::schedule_service_server::SERVICE_NAME;
use tonic::transport::Channel;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

/// Clients that watch the health of a node must be notified before the node stops.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_node_first_reports_not_serving() -> anyhow::Result<()> {
    let mut broker = Broker::start(&[])?;
    let channel = Channel::from_shared(format!("http://{}", broker.grpc))?;
    let mut health = HealthClient::new(channel.connect().await?);
    let mut watched = Vec::new();
    // The empty name stands for the whole node.
    for service in ["", SERVICE_NAME] {
        let asked = HealthCheckRequest {
            service: service.into(),
        };
        let mut states = health.watch(asked).await?.into_inner();
        let first = states.message().await?.context("no state")?;
        assert_eq!(first.status(), ServingStatus::Serving, "{service}");
        watched.push(states);
    }
    // The signal is sent without waiting for the end of the process.
    tool::run(Command::new("kill").arg(broker.pid().to_string()))?;
    for states in &mut watched {
        let next = tokio::time::timeout(Duration::from_secs(10), states.message()).await??;
        let next = next.context("the stream ended without a word")?;
        assert_eq!(next.status(), ServingStatus::NotServing);
    }
    drop((watched, health));
    assert!(broker.stop()?.success());
    Ok(())
}

/// Checks the response of the node itself. A gRPC client stops waiting at its own deadline and would not show this
/// response.
#[test]
fn an_expired_deadline_gets_its_own_status() -> anyhow::Result<()> {
    let broker = Broker::start(&[])?;
    // The request is an uncompressed CreateTopicRequest with topic (1) "many" and partition_count (2) 200. It takes
    // longer than a few milliseconds.
    let message = b"\x0a\x04many\x10\xc8\x01";
    let mut request = vec![0, 0, 0, 0, 9];
    request.extend_from_slice(message);
    let path = broker.scratch().join("request");
    std::fs::write(&path, request)?;
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--http2-prior-knowledge", "--max-time", "30"]);
    for header in ["content-type: application/grpc", "te: trailers"] {
        curl.args(["-H", header]);
    }
    curl.args(["-H", "grpc-timeout: 1m", "-D", "-", "-o", "/dev/null"]);
    curl.args(["--data-binary", &format!("@{}", path.display())]);
    let service = "chronos.admin.v1.TopicService";
    curl.arg(format!("http://{}/{service}/CreateTopic", broker.grpc));
    let answer = tool::run(&mut curl)?;
    // Status 4 is DEADLINE_EXCEEDED.
    ensure!(answer.contains("grpc-status: 4\r\n"), "{answer}");
    let (_, page) = tool::http_get(&broker.http, "/metrics")?;
    let counted = "chronos_admin_rpc_duration_seconds_count{code=\"DeadlineExceeded\",method=\"TopicService/CreateTopic\"} 1";
    ensure!(page.contains(counted), "{page}");
    Ok(())
}

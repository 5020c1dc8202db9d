//! Connects to a node's gRPC API.

use std::{error::Error, time::Duration};

use anyhow::{Context, bail};
use proto::admin::v1::{GetVersionRequest, maintenance_service_client::MaintenanceServiceClient};
use tokio::time::timeout;
use tonic::{Code, Status, transport::Channel};
use tonic_types::StatusExt;

use crate::address::{self, ADMIN_PORT};

const CONNECT: Duration = Duration::from_secs(5);
/// The longest time to wait for the first response.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest HTTP/2 frame. With the default of 16 KiB, the node would split a response of a stream into up to 64 frames.
const FRAME_BYTES_MAX: u32 = 2 << 20;

/// Connects to the admin API. `patience` is the longest time for a call; `None` is no limit.
pub async fn connect(admin: &str, patience: Option<Duration>) -> anyhow::Result<Channel> {
    let admin = &address::complete(admin, ADMIN_PORT)?;
    // Connects once without tonic, whose error does not say whether the host name, the port or the node is the cause.
    drop(address::connect(admin).await?);
    let mut endpoint = Channel::from_shared(format!("http://{admin}"))
        .with_context(|| format!("'{admin}' is not an address: write HOST:PORT"))?
        .connect_timeout(CONNECT)
        .max_frame_size(FRAME_BYTES_MAX);
    if let Some(patience) = patience {
        endpoint = endpoint.timeout(patience);
    }
    let connected = endpoint.connect().await;
    let channel =
        connected.with_context(|| format!("cannot connect to the admin API at {admin}"))?;
    check(admin, channel.clone()).await?;
    Ok(channel)
}

/// Fails unless the admin API answers. tonic connects to any open port, and reports "transport error" only at the first call.
async fn check(address: &str, channel: Channel) -> anyhow::Result<()> {
    let mut client = MaintenanceServiceClient::new(channel);
    let Ok(answer) = timeout(
        FIRST_RESPONSE_TIMEOUT,
        client.get_version(GetVersionRequest {}),
    )
    .await
    else {
        return Err(address::no_answer(address, FIRST_RESPONSE_TIMEOUT));
    };
    match answer {
        // The timeout of the channel can end first.
        Err(status) if matches!(status.code(), Code::Cancelled | Code::DeadlineExceeded) => {
            Err(address::no_answer(address, FIRST_RESPONSE_TIMEOUT))
        }
        // The node gives a reason with each of its errors, other servers do not.
        Err(status) if status.get_error_details().error_info().is_none() => bail!(
            "{address} does not speak gRPC; --admin takes the address of grpc.listen, by default port {ADMIN_PORT}"
        ),
        _ => Ok(()),
    }
}

/// Returns the reason that the node gives for programs, for example `NOT_LEADER`.
pub fn reason(status: &Status) -> Option<String> {
    status.get_details_error_info().map(|info| info.reason)
}

/// Returns the node's error message and its reason, without the text that tonic adds.
#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
pub fn to_error(status: Status) -> anyhow::Error {
    let message = status.message();
    let details = status.get_error_details();
    match details.error_info() {
        Some(info) => anyhow::anyhow!("{message} ({:?}, {})", status.code(), info.reason),
        None if status.source().is_some() => {
            anyhow::anyhow!("lost the connection to the node ({message}); is the node running?")
        }
        None if message.is_empty() => anyhow::anyhow!("the node answered {:?}", status.code()),
        None => anyhow::anyhow!("{message} ({:?})", status.code()),
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    #[tokio::test]
    async fn a_port_that_does_not_speak_grpc_is_named() {
        // A Kafka broker closes the connection; web and mail servers send text.
        for answer in [&b""[..], b"HTTP/1.1 400 Bad Request\r\n", b"220 ready\r\n"] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            tokio::spawn(async move {
                while let Ok((mut stream, _)) = listener.accept().await {
                    let _ = stream.read(&mut [0; 64]).await;
                    let _ = stream.write_all(answer).await;
                }
            });
            let why = connect(&address, None).await.unwrap_err().to_string();
            let expected = format!("{address} does not speak gRPC");
            assert!(why.starts_with(&expected), "{why}");
        }
    }
}

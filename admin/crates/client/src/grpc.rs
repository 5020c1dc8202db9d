//! Connects to a node's gRPC API.

use std::{error::Error, time::Duration};

use anyhow::{Context, bail};
use hyper_util::rt::TokioIo;
use proto::admin::v1::{
    GetClusterRequest, GetVersionRequest, cluster_service_client::ClusterServiceClient,
    maintenance_service_client::MaintenanceServiceClient,
};
use tokio::{task::JoinSet, time::timeout};
use tonic::{
    Code, Request, Status,
    metadata::AsciiMetadataValue,
    service::{Interceptor, interceptor::InterceptedService},
    transport,
};
use tonic_types::StatusExt;

use crate::{
    address::{self, ADMIN_PORT},
    command_config::Login,
    endpoint::Endpoint,
};

const CONNECT: Duration = Duration::from_secs(5);
/// The longest time to wait for the first response.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// If a node of a list has not answered after this time, the next one is tried, too.
const NEXT_AFTER: Duration = Duration::from_secs(1);
const PING_EVERY: Duration = Duration::from_mins(1);
/// The largest HTTP/2 frame. With the default of 16 KiB, the node would split a response of a stream into up to 64 frames.
const FRAME_BYTES_MAX: u32 = 2 << 20;

/// A connection to the admin API that adds the login to each call.
pub type Channel = InterceptedService<transport::Channel, Authorization>;

/// Adds the header `authorization` to calls, and the one for the audit log.
#[derive(Clone, Debug, Default)]
pub struct Authorization(Option<Login>);

impl Interceptor for Authorization {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert(
            proto::TOOL_HEADER,
            AsciiMetadataValue::from_static("chronosctl"),
        );
        if let Some(login) = &self.0 {
            let value = login
                .authorization()
                .and_then(|text| Ok(AsciiMetadataValue::try_from(text)?));
            let mut value = value.map_err(|error| Status::unauthenticated(format!("{error:#}")))?;
            value.set_sensitive(true);
            request.metadata_mut().insert("authorization", value);
        }
        Ok(request)
    }
}

/// Returns one address of a comma-separated list: the first whose node has a controller, or else the first that answers. A single one is not tried.
pub async fn choose(list: &Endpoint) -> anyhow::Result<Endpoint> {
    if !list.address().contains(',') {
        return Ok(list.clone());
    }
    let (mut untried, mut tries) = (list.address().split(','), JoinSet::new());
    let (mut without_controller, mut failures) = (None, Vec::new());
    loop {
        if let Some(address) = untried.next() {
            let admin = list.at(address);
            tries.spawn(async move { has_controller(&admin).await.map(|has| (admin, has)) });
        }
        match timeout(NEXT_AFTER, tries.join_next()).await {
            Ok(Some(tried)) => match tried? {
                Ok((admin, true)) => return Ok(admin),
                Ok((admin, false)) => without_controller = without_controller.or(Some(admin)),
                Err(error) => failures.push(format!("{error:#}")),
            },
            Ok(None) => return without_controller.with_context(|| failures.join("; ")),
            Err(_slow) => {}
        }
    }
}

async fn has_controller(admin: &Endpoint) -> anyhow::Result<bool> {
    let mut client = ClusterServiceClient::new(connect(admin, Some(FIRST_RESPONSE_TIMEOUT)).await?);
    let cluster = client.get_cluster(GetClusterRequest {}).await;
    Ok(cluster.is_ok_and(|cluster| cluster.get_ref().controller >= 0))
}

/// Connects to the admin API. `patience` is the longest time for a call; `None` is no limit.
pub async fn connect(admin: &Endpoint, patience: Option<Duration>) -> anyhow::Result<Channel> {
    let admin = admin.at(&address::complete(admin.address(), ADMIN_PORT)?);
    // Opens the first connection without tonic, whose error does not say whether the host name, the port or the node is the cause.
    let mut first = Some(admin.connect().await?);
    let scheme = if admin.protocol().has_tls() {
        "https"
    } else {
        "http"
    };
    let wrong = || format!("'{admin}' is not an address: write HOST:PORT");
    let mut settings = transport::Channel::from_shared(format!("http://{admin}"))
        .with_context(wrong)?
        .origin(format!("{scheme}://{admin}").parse().with_context(wrong)?)
        .connect_timeout(CONNECT)
        .max_frame_size(FRAME_BYTES_MAX);
    if let Some(patience) = patience {
        // The timeout ends with the first response. Pings find a node that is lost during a stream.
        settings = settings
            .timeout(patience)
            .http2_keep_alive_interval(PING_EVERY);
    }
    let endpoint = admin.clone();
    let connector = tower::service_fn(move |_| {
        let (first, endpoint) = (first.take(), endpoint.clone());
        async move {
            match first {
                Some(stream) => Ok(TokioIo::new(stream)),
                None => endpoint.connect().await.map(TokioIo::new),
            }
        }
    });
    let connected = settings.connect_with_connector(connector).await;
    let channel = match connected {
        Ok(channel) => Channel::new(channel, Authorization(admin.login().cloned())),
        Err(error) => {
            let error = anyhow::Error::new(error)
                .context(format!("cannot connect to the admin API at {admin}"));
            return Err(admin.diagnose_tls().await.unwrap_or(error));
        }
    };
    check(&admin, channel.clone()).await?;
    Ok(channel)
}

/// Fails unless the admin API answers and accepts the login. tonic connects to any open port, and reports "transport error" only at the
/// first call.
async fn check(admin: &Endpoint, channel: Channel) -> anyhow::Result<()> {
    let address = admin.address();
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
        Err(status) if status.code() == Code::Unauthenticated => {
            Err(admin.login_refused(status.message()))
        }
        // The node gives a reason with each of its errors, other servers do not.
        Err(status) if status.get_error_details().error_info().is_none() => {
            if let Some(cause) = admin.diagnose_tls().await {
                return Err(cause);
            }
            // The timeout of the channel can end first.
            if matches!(status.code(), Code::Cancelled | Code::DeadlineExceeded) {
                return Err(address::no_answer(address, FIRST_RESPONSE_TIMEOUT));
            }
            bail!(
                "{address} does not speak gRPC; --admin takes the address of grpc.listen, by default port {ADMIN_PORT}"
            )
        }
        _ => Ok(()),
    }
}

/// Returns the reason that the node gives for programs, for example `NOT_LEADER`.
pub fn reason(status: &Status) -> Option<String> {
    status.get_details_error_info().map(|info| info.reason)
}

/// Returns whether the connection failed or the node is not ready. The node gives a reason with all other errors.
pub fn is_lost(status: &Status) -> bool {
    let has_reason = status.get_error_details().error_info().is_some();
    match status.code() {
        Code::Unavailable => true,
        Code::Unknown | Code::Internal | Code::Cancelled => !has_reason,
        _ => false,
    }
}

/// Returns whether a call has failed because it would have had to wait longer for the end of a transaction.
pub fn is_undecided(status: &Status) -> bool {
    let details = status.get_error_details();
    (details.error_info()).is_some_and(|info| info.reason == "TRANSACTION_UNDECIDED")
}

/// An error of the node.
#[derive(Debug, thiserror::Error)]
#[error("{message} ({code:?}, {reason})")]
struct Refusal {
    message: String,
    code: Code,
    reason: String,
}

/// Returns whether an error of [`to_error`] has this reason.
pub fn has_reason(error: &anyhow::Error, reason: &str) -> bool {
    error
        .downcast_ref::<Refusal>()
        .is_some_and(|refusal| refusal.reason == reason)
}

/// Returns whether a node has answered that it cannot serve the call now.
pub fn is_unavailable(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<Refusal>()
        .is_some_and(|refusal| refusal.code == Code::Unavailable)
}

/// Returns the node's error message and its reason, without the text that tonic adds.
#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
pub fn to_error(status: Status) -> anyhow::Error {
    let message = status.message();
    let details = status.get_error_details();
    match details.error_info() {
        Some(info) => Refusal {
            message: message.to_owned(),
            code: status.code(),
            reason: info.reason.clone(),
        }
        .into(),
        None if status.source().is_some() => {
            let message = message.trim_end_matches("; is the node running?");
            anyhow::anyhow!("lost the connection to the node ({message}); is the node running?")
        }
        None if status.code() == Code::Unimplemented && message.is_empty() => {
            anyhow::anyhow!(
                "the release of the node does not have this call (Unimplemented); upgrade it"
            )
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
    use crate::command_config::Api;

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
            let why = connect(&Endpoint::plaintext(Api::Grpc, &address), None)
                .await
                .unwrap_err()
                .to_string();
            let expected = format!("{address} does not speak gRPC");
            assert!(why.starts_with(&expected), "{why}");
        }
    }
}

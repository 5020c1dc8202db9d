//! `chronosctl cluster ping`: asks whether a node responds, without a login or certificates. It is the health check of the container image.

use std::{process::ExitCode, time::Duration};

use admin_client::{
    address::{self, HTTP_PORT},
    target::Target,
};
use anyhow::{anyhow, ensure};
use output::Format;
use security::tls::{ClientTls, HandshakeError, Stream};
use serde::Serialize;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

const TIMEOUT: Duration = Duration::from_secs(4);
const OK: &[u8; 12] = b"HTTP/1.1 200";

#[derive(Serialize)]
struct PingRow {
    http: String,
    responds: bool,
}

pub(super) async fn run(target: &Target, format: Format, http: &str) -> anyhow::Result<ExitCode> {
    let http = address::complete(http, HTTP_PORT)?;
    if target.is_typed() {
        output::warn(&format!(
            "ping asks only {http}; for another node, write its HTTP address: chronosctl cluster ping HOST:PORT"
        ));
    }
    let answered = timeout(TIMEOUT, Box::pin(ping(&http))).await;
    answered.map_err(|_| address::no_answer(&http, TIMEOUT))??;
    let text = format!("{http} responds");
    output::row(
        format,
        &PingRow {
            http,
            responds: true,
        },
        &text,
    )?;
    Ok(ExitCode::SUCCESS)
}

/// Tries TLS first: a port with TLS logs each client that speaks plain text. The request has nothing secret, so any certificate will do.
async fn ping(http: &str) -> anyhow::Result<()> {
    let tls = ClientTls::for_channel_binding().map_err(anyhow::Error::msg)?;
    let status = match tls
        .connect(address::host(http), address::connect(http).await?)
        .await
    {
        Ok(stream) => status(stream).await,
        Err(HandshakeError::Closed(_) | HandshakeError::NotTls) => {
            status(Stream::Plain(address::connect(http).await?)).await
        }
        Err(refused) => Err(refused),
    };
    match status {
        Ok(status) => ensure!(
            &status == OK,
            "the node at {http} is starting, or this is not the address of http.listen"
        ),
        // A node that requires a client certificate has responded, too.
        Err(HandshakeError::Refused(_)) => {}
        Err(_) => {
            return Err(anyhow!(
                "{http} does not speak HTTP; give the address of http.listen"
            ));
        }
    }
    Ok(())
}

async fn status(mut stream: Stream) -> Result<[u8; OK.len()], HandshakeError> {
    stream
        .write_all(b"GET /version HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n")
        .await?;
    stream.flush().await?;
    let mut status = [0; OK.len()];
    stream.read_exact(&mut status).await?;
    Ok(status)
}

//! Lets two nodes agree on the leaders during a call that asks a node about all partitions that it leads.
//!
//! If two nodes disagree about a leader, both leave the partition out, or both count it. So the request and the response have the version of the
//! sender's metadata, and the receiver waits until it has that version, too. The caller then knows each change of leaders that a response reflects,
//! and [`moved`](super::divided::moved) finds it.

use std::{sync::Arc, time::Duration};

use data_plane::Broker;
use metadata::Image;
use tokio::{sync::watch, time::timeout};
use tonic::{Status, codegen::http};

use crate::{data::Body, errors::not_leader};

const VERSION: &str = "chronos-metadata-version";
/// How long a node waits for metadata that another node has already.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Sends a request with the version of this node, and returns the response when this node has the version of the other one.
pub(super) async fn call<B, F>(
    broker: &Broker,
    mut request: http::Request<B>,
    send: impl FnOnce(http::Request<B>) -> F,
) -> http::Response<Body>
where
    F: Future<Output = http::Response<Body>>,
{
    write(request.headers_mut(), broker);
    let response = send(request).await;
    match reach(read(response.headers()), broker.metadata.watch()).await {
        Ok(()) => response,
        Err(status) => status.into_http(),
    }
}

/// Responds to a request when this node has the version of the caller, and adds its own version.
pub(super) async fn respond<B, F>(
    broker: &Broker,
    request: http::Request<B>,
    respond: impl FnOnce(http::Request<B>) -> F,
) -> http::Response<Body>
where
    F: Future<Output = http::Response<Body>>,
{
    if let Err(status) = reach(read(request.headers()), broker.metadata.watch()).await {
        return status.into_http();
    }
    let has_version = request.headers().contains_key(VERSION);
    let mut response = respond(request).await;
    if has_version {
        write(response.headers_mut(), broker);
    }
    response
}

fn write(headers: &mut http::HeaderMap, broker: &Broker) {
    headers.insert(VERSION, broker.metadata.image().version.into());
}

/// Returns the version in the headers; without one, 0, which each node has.
fn read(headers: &http::HeaderMap) -> u64 {
    let text = headers.get(VERSION).and_then(|value| value.to_str().ok());
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

async fn reach(version: u64, mut images: watch::Receiver<Arc<Image>>) -> Result<(), Status> {
    let reached = images.wait_for(|image| image.version >= version);
    match timeout(TIMEOUT, reached).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(not_leader(
            "a node lacks the latest changes of leaders; try again",
        )),
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::errors::is_not_leader;

    fn image(version: u64) -> Arc<Image> {
        let mut image = Image::default();
        image.version = version;
        Arc::new(image)
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_with_older_metadata_waits_for_it_and_then_refuses() {
        let (sender, images) = watch::channel(image(6));
        let mut waiting = Box::pin(reach(7, images.clone()));
        assert!((&mut waiting).now_or_never().is_none());
        sender.send_replace(image(7));
        waiting.await.unwrap();
        assert!(is_not_leader(&reach(8, images).await.unwrap_err()));
    }
}

//! Lets the console call the API within the process. Its calls are logged in, authorized, audited and routed like those of a gRPC client.

use std::sync::Arc;

use bytes::Buf;
use data_plane::{Broker, auth::Connection};
use http_body_util::BodyExt;
use tonic::{body::Body, codegen::http};
use tower::ServiceExt;

use super::{
    routing::{Nodes, Router},
    server::Calls,
};

/// The services of this node, and its connections to the others.
#[derive(Debug)]
pub struct LocalApi {
    pub(super) calls: Calls,
    pub(super) nodes: Option<Arc<Nodes>>,
    pub(super) broker: Arc<Broker>,
}

impl LocalApi {
    /// Returns a channel for the client of an HTTP connection.
    pub fn channel(&self, connection: Connection) -> console::Channel {
        let router = Router::of_client(
            self.calls.clone(),
            self.nodes.clone(),
            &self.broker,
            connection,
        );
        let call = move |request: http::Request<Body>| {
            let response = router.clone().oneshot(request);
            async move {
                // The console does not ask for batches, so no data is in files.
                Ok(response.await?.map(|body| {
                    Body::new(body.map_frame(|frame| {
                        frame.map_data(|mut data| data.copy_to_bytes(data.remaining()))
                    }))
                }))
            }
        };
        console::Channel::new(tower::service_fn(call))
    }
}

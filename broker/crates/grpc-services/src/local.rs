//! Lets the console call the API within the process. Its calls are logged in, authorized, audited and routed like those of a gRPC client.

use std::sync::Arc;

use bytes::Buf;
use data_plane::{
    Broker,
    auth::{Caller, Connection},
};
use http_body_util::BodyExt;
use tonic::{body::Body, codegen::http};
use tower::ServiceExt;

use super::{
    access,
    names::API,
    routing::{Call, Nodes, Router},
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
        let broker = Arc::clone(&self.broker);
        let call = move |request: http::Request<Body>| {
            let (response, broker) = (router.clone().oneshot(request), Arc::clone(&broker));
            async move {
                let mut response = response.await?;
                let extensions = response.extensions_mut();
                if let Some(caller) = extensions.remove::<Caller>() {
                    extensions.insert(permissions(broker, caller));
                }
                // The console does not ask for batches, so no data is in files.
                Ok(response.map(|body| {
                    Body::new(body.map_frame(|frame| {
                        frame.map_data(|mut data| data.copy_to_bytes(data.remaining()))
                    }))
                }))
            }
        };
        console::Channel::new(tower::service_fn(call))
    }
}

/// Lets the console ask which calls a user may make.
fn permissions(broker: Arc<Broker>, caller: Caller) -> console::Permissions {
    console::Permissions::new(move |method, request| {
        Call::unsent(&format!("{API}{method}"), request.into())
            .is_some_and(|call| access::would_allow(&broker, &caller, &call))
    })
}

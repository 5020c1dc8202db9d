//! The clients of the gRPC services, with the credentials of one user.

use std::convert::Infallible;

use axum::http::{HeaderValue, Request, Response, header::AUTHORIZATION};
use proto::admin::v1::{
    cluster_service_client::ClusterServiceClient, forward_service_client::ForwardServiceClient,
    group_service_client::GroupServiceClient, replay_service_client::ReplayServiceClient,
    schedule_service_client::ScheduleServiceClient, topic_service_client::TopicServiceClient,
};
use tonic::body::Body;
use tower::{ServiceExt, util::BoxCloneSyncService};

/// Takes gRPC calls to the services of the node.
pub type Channel = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// The API, as one user sees it.
#[derive(Clone, Debug)]
pub(crate) struct Api(Channel);

macro_rules! clients {
    ($($name:ident: $client:ident),*) => {$(
        pub(crate) fn $name(&self) -> $client<Channel> {
            // The node limits its responses, except for a single large record.
            $client::new(self.0.clone()).max_decoding_message_size(usize::MAX)
        }
    )*};
}

impl Api {
    /// `credentials` is the value of the header `authorization`.
    pub(crate) fn new(channel: Channel, credentials: Option<HeaderValue>) -> Self {
        let Some(credentials) = credentials else {
            return Self(channel);
        };
        // Credentials that were set before stay, so that the outermost ones count.
        Self(Channel::new(channel.map_request(
            move |mut request: Request<Body>| {
                let header = request.headers_mut().entry(AUTHORIZATION);
                header.or_insert_with(|| credentials.clone());
                request
            },
        )))
    }

    /// Returns the API with other credentials.
    pub(crate) fn as_user(&self, credentials: HeaderValue) -> Self {
        Self::new(self.0.clone(), Some(credentials))
    }

    clients!(
        cluster: ClusterServiceClient,
        forward: ForwardServiceClient,
        groups: GroupServiceClient,
        replay: ReplayServiceClient,
        schedule: ScheduleServiceClient,
        topics: TopicServiceClient
    );
}

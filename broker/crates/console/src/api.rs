//! The clients of the gRPC services, with the credentials of one user.

use std::convert::Infallible;

use axum::http::{HeaderValue, Request, Response};
use proto::admin::v1::{
    StreamReplayRequest, StreamReplayResponse, cluster_service_client::ClusterServiceClient,
    forward_service_client::ForwardServiceClient, group_service_client::GroupServiceClient,
    maintenance_service_client::MaintenanceServiceClient,
    replay_service_client::ReplayServiceClient, schedule_service_client::ScheduleServiceClient,
    topic_service_client::TopicServiceClient,
};
use tonic::{Status, Streaming, body::Body};
use tower::{ServiceExt, util::BoxCloneSyncService};

/// Takes gRPC calls to the services of the node.
pub type Channel = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// The API, as one user sees it.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    channel: Channel,
    /// The text that follows each change in the audit log.
    tool: String,
}

macro_rules! clients {
    ($($name:ident: $client:ident),*) => {$(
        pub(crate) fn $name(&self) -> $client<Channel> {
            // The node limits its responses, except for a single large record.
            $client::new(self.channel.clone()).max_decoding_message_size(usize::MAX)
        }
    )*};
}

impl Api {
    /// `credentials` is the value of the header `authorization`.
    pub(crate) fn new(channel: Channel, credentials: Option<HeaderValue>) -> Self {
        let api = Self {
            channel,
            tool: "console".into(),
        };
        credentials.map_or_else(|| api.clone(), |credentials| api.as_user(credentials))
    }

    /// Adds a header to calls that lack it, so that the last value counts.
    fn with_header(&self, name: &'static str, value: HeaderValue) -> Self {
        let channel = self
            .channel
            .clone()
            .map_request(move |mut request: Request<Body>| {
                request
                    .headers_mut()
                    .entry(name)
                    .or_insert_with(|| value.clone());
                request
            });
        Self {
            channel: Channel::new(channel),
            tool: self.tool.clone(),
        }
    }

    /// Returns the API with other credentials.
    pub(crate) fn as_user(&self, credentials: HeaderValue) -> Self {
        self.with_header("authorization", credentials)
    }

    /// Returns the API whose changes have the console and a remark in the audit log.
    pub(crate) fn audited(&self, remark: &str) -> Self {
        let tool = format!("{}{remark}", self.tool);
        let value = HeaderValue::try_from(&tool).unwrap_or(HeaderValue::from_static("console"));
        Self {
            tool,
            ..self.with_header(proto::TOOL_HEADER, value)
        }
    }

    clients!(
        cluster: ClusterServiceClient,
        forward: ForwardServiceClient,
        groups: GroupServiceClient,
        maintenance: MaintenanceServiceClient,
        replay: ReplayServiceClient,
        schedule: ScheduleServiceClient,
        topics: TopicServiceClient
    );

    /// Starts a replay, and returns its responses.
    pub(crate) async fn stream_replay(
        &self,
        request: StreamReplayRequest,
    ) -> Result<Streaming<StreamReplayResponse>, Status> {
        Ok(self.replay().stream_replay(request).await?.into_inner())
    }
}

//! Keeps a worker connected to a node that answers.

use std::{convert::Infallible, time::Duration};

use admin_client::{
    grpc::{self, Channel},
    target::Target,
};
use proto::admin::v1::{
    GetClusterRequest, cluster_service_client::ClusterServiceClient,
    delivery_service_client::DeliveryServiceClient,
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::Status;
use tonic_types::StatusExt;

use super::warnings;

/// How long the node may take to begin a response.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the node is checked, and how long it may take to answer that.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The connection to the current node.
pub(super) struct Nodes {
    target: Target,
    current: watch::Sender<(String, Channel)>,
}

async fn connect(target: &Target, last: &str) -> anyhow::Result<(String, Channel)> {
    let admin = target.next_admin_address(last).await?;
    Ok((
        admin.address().to_owned(),
        grpc::connect(&admin, Some(CALL_TIMEOUT)).await?,
    ))
}

/// Returns whether a node answers and has a controller.
async fn works(channel: Channel) -> bool {
    match timeout(
        CHECK_INTERVAL,
        ClusterServiceClient::new(channel).get_cluster(GetClusterRequest {}),
    )
    .await
    {
        Ok(Ok(cluster)) => cluster.get_ref().controller >= 0,
        Ok(Err(status)) => !grpc::is_lost(&status),
        Err(_late) => false,
    }
}

impl Nodes {
    pub(super) async fn connect(target: &Target) -> anyhow::Result<Self> {
        Ok(Self {
            current: watch::Sender::new(connect(target, "").await?),
            target: target.clone(),
        })
    }

    /// Turns to another node whenever the current one does not work.
    pub(super) async fn supervise(&self) -> Infallible {
        loop {
            sleep(CHECK_INTERVAL).await;
            let (last, current) = self.current.borrow().clone();
            // A change costs the deliveries that are on their way a try, so a node that has recovered stays.
            if !works(current.clone()).await
                && let Ok((address, next)) = connect(&self.target, &last).await
                && works(next.clone()).await
                && !works(current).await
            {
                self.turn_to(address, next);
            }
        }
    }

    /// Turns to the next node if the current one cannot begin or continue a stream, for example without a link to a leader or coordinator.
    pub(super) async fn on_stream_error(&self, status: &Status) {
        let last = self.current.borrow().0.clone();
        if grpc::is_lost(status)
            && status.get_error_details().error_info().is_some()
            && let Ok((address, next)) = connect(&self.target, &last).await
            && address != last
        {
            self.turn_to(address, next);
        }
    }

    fn turn_to(&self, address: String, channel: Channel) {
        warnings::warn(&format!("continuing with the node at {address}"));
        self.current.send_replace((address, channel));
    }

    /// Runs `work` with the current node. Fails as if its connection were lost when the worker turns to another one.
    pub(super) async fn call<T, F: Future<Output = Result<T, Status>>>(
        &self,
        work: impl FnOnce(DeliveryServiceClient<Channel>) -> F,
    ) -> Result<T, Status> {
        let mut current = self.current.subscribe();
        let client = DeliveryServiceClient::new(current.borrow_and_update().1.clone())
            .max_decoding_message_size(usize::MAX);
        tokio::select! {
            result = work(client) => result,
            _ = current.changed() => Err(Status::unavailable("the node does not answer")),
        }
    }
}

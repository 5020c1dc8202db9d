//! Keeps a worker connected to a node that answers.

use std::{convert::Infallible, time::Duration};

use proto::admin::v1::{
    GetClusterRequest, cluster_service_client::ClusterServiceClient,
    delivery_service_client::DeliveryServiceClient,
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::Status;

use super::warnings;
use crate::{
    grpc::{self, Channel},
    target::Target,
};

/// How long the node may take to begin a response.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the node is checked, and how long it may take to answer that.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The connection to the current node.
pub(super) struct Nodes(watch::Sender<Channel>);

async fn connect(target: &Target) -> anyhow::Result<(String, Channel)> {
    let admin = target.admin().await?;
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
        Ok(Self(watch::Sender::new(connect(target).await?.1)))
    }

    /// Turns to another node whenever the current one does not work.
    pub(super) async fn supervise(&self, target: &Target) -> Infallible {
        loop {
            sleep(CHECK_INTERVAL).await;
            let current = self.0.borrow().clone();
            // A change costs the deliveries that are on their way a try, so a node that has recovered stays.
            if !works(current.clone()).await
                && let Ok((address, next)) = connect(target).await
                && works(next.clone()).await
                && !works(current).await
            {
                warnings::warn(&format!("continuing with the node at {address}"));
                self.0.send_replace(next);
            }
        }
    }

    /// Runs `work` with the current node. Fails as if its connection were lost when the worker turns to another one.
    pub(super) async fn call<T, F: Future<Output = Result<T, Status>>>(
        &self,
        work: impl FnOnce(DeliveryServiceClient<Channel>) -> F,
    ) -> Result<T, Status> {
        let mut current = self.0.subscribe();
        let client = DeliveryServiceClient::new(current.borrow_and_update().clone())
            .max_decoding_message_size(usize::MAX);
        tokio::select! {
            result = work(client) => result,
            _ = current.changed() => Err(Status::unavailable("the node does not answer")),
        }
    }
}

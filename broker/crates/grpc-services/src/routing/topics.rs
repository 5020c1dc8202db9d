//! Topics. All nodes know them, but only the leaders know the size of their partitions.

use common::units::NodeId;
use futures::future::join_all;
use metadata::Image;
use prost::Message;
use proto::admin::v1 as pb;
use tokio::time::timeout;
use tonic::{Status, codegen::http};

use super::{Cluster, TIMEOUT, call::Call, divided::moved, leader_of, response};
use crate::{data::Body, produce};

const GET_TOPIC: &str = "/chronos.admin.v1.TopicService/GetTopic";

impl Cluster {
    /// The controller creates topics, so that it recognizes a request that is repeated at another node.
    pub(super) async fn create_topic(&self, call: &Call) -> http::Response<Body> {
        let response = self.relay_to_controller(call).await;
        let request = call.decode::<pb::CreateTopicRequest>().unwrap_or_default();
        let is_created = Status::from_header_map(response.headers()).is_none();
        if is_created && !request.validate_only {
            let mut images = self.nodes.broker.metadata.watch();
            let known = images.wait_for(|image| image.topics.contains_key(&request.topic));
            // The topic may be deleted already.
            let _ = timeout(TIMEOUT, known).await;
        }
        response
    }

    /// Lets the leader of the record's partition respond.
    pub(super) async fn produce_record(&self, call: &Call) -> http::Response<Body> {
        let request = call.decode::<pb::ProduceRecordRequest>();
        self.relay(call, |image| {
            let request = request.as_ref()?;
            let topic = image.topics.get(&request.topic)?;
            leader_of(image, &request.topic, produce::partition_of(request, topic))
        })
        .await
    }

    pub(super) async fn get_topic(&self, call: &Call) -> http::Response<Body> {
        let Some(request) = call.decode::<pb::GetTopicRequest>() else {
            return self.respond_here(call).await;
        };
        let topic = self.topic(&request.topic).await;
        response(topic.map(|topic| pb::GetTopicResponse { topic: Some(topic) }))
    }

    /// Describes a topic, with the sizes of all partitions.
    async fn topic(&self, name: &str) -> Result<pb::Topic, Status> {
        let request = pb::GetTopicRequest {
            topic: name.to_owned(),
        };
        let found = self.ask(self.own_id(), GET_TOPIC, request.clone()).await;
        let found: pb::GetTopicResponse = found?;
        let mut topics: Vec<_> = found.topic.into_iter().collect();
        let topic_of = |found: pb::GetTopicResponse| found.topic.into_iter().collect();
        self.sum_sizes(&mut topics, GET_TOPIC, &request, topic_of)
            .await;
        Ok(topics.pop().unwrap_or_default())
    }

    pub(super) async fn list_topics(&self, call: &Call) -> http::Response<Body> {
        let Some(request) = call.decode::<pb::ListTopicsRequest>() else {
            return self.respond_here(call).await;
        };
        let page = self.ask(self.own_id(), call.path(), request.clone()).await;
        let mut page: pb::ListTopicsResponse = match page {
            Ok(page) => page,
            Err(status) => return status.into_http(),
        };
        let topics_of = |page: pb::ListTopicsResponse| page.topics;
        self.sum_sizes(&mut page.topics, call.path(), &request, topics_of)
            .await;
        response(Ok(page))
    }

    /// Sets the sizes of topics to the sums of what their leaders report. The leaders get the request with which this node has found the topics. They
    /// are asked again if leaders change meanwhile. A partition is unavailable if its leader does not respond, or keeps changing.
    async fn sum_sizes<Q, A>(
        &self,
        topics: &mut [pb::Topic],
        path: &str,
        request: &Q,
        topics_of: fn(A) -> Vec<pb::Topic>,
    ) where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let mut attempts = self.attempts();
        loop {
            let image = attempts.image();
            self.sum_once(topics, &image, path, request, topics_of)
                .await;
            let now = self.image();
            let mut has_moved = false;
            for topic in &mut *topics {
                let before = image.topics.get(&topic.name);
                let moved = before.map_or(0, |before| moved(before, &now));
                let unavailable = topic.unavailable_partitions.saturating_add(moved);
                topic.unavailable_partitions = unavailable.min(topic.partition_count);
                has_moved |= moved > 0;
            }
            if !has_moved || !attempts.again().await {
                return;
            }
        }
    }

    /// Sums the sizes that the leaders of `image` report.
    async fn sum_once<Q, A>(
        &self,
        topics: &mut [pb::Topic],
        image: &Image,
        path: &str,
        request: &Q,
        topics_of: fn(A) -> Vec<pb::Topic>,
    ) where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        for topic in &mut *topics {
            topic.bytes = 0;
            topic.held = 0;
            topic.rates = topic.rates.map(|_| pb::Rates::default());
            topic.unavailable_partitions = led_by(image, topic, NodeId::NONE);
        }
        let nodes = image.brokers.keys().copied();
        let nodes = nodes.filter(|id| topics.iter().any(|topic| led_by(image, topic, *id) > 0));
        let answers = nodes.map(async |id| (id, self.ask_leader(id, path, request.clone()).await));
        for (id, answer) in join_all(answers).await {
            let others = answer.map_or_default(topics_of);
            for topic in &mut *topics {
                match others.iter().find(|other| other.topic_id == topic.topic_id) {
                    Some(other) => {
                        topic.bytes += other.bytes;
                        topic.held += other.held;
                        topic.rates = topic.rates.zip(other.rates).map(|(a, b)| a + b);
                        topic.unavailable_partitions += other.unavailable_partitions;
                    }
                    None => topic.unavailable_partitions += led_by(image, topic, id),
                }
            }
        }
    }

    pub(super) async fn update_topic_config(&self, call: &Call) -> http::Response<Body> {
        let Some(request) = call.decode::<pb::UpdateTopicConfigRequest>() else {
            return self.respond_here(call).await;
        };
        let name = request.topic.clone();
        let change = self.ask(self.own_id(), call.path(), request);
        let changed = async {
            let _without_sizes: pb::UpdateTopicConfigResponse = change.await?;
            let topic = Some(self.topic(&name).await?);
            Ok(pb::UpdateTopicConfigResponse { topic })
        };
        response(changed.await)
    }

    pub(super) async fn add_partitions(&self, call: &Call) -> http::Response<Body> {
        let Some(request) = call.decode::<pb::AddPartitionsRequest>() else {
            return self.respond_here(call).await;
        };
        let name = request.topic.clone();
        let change = self.ask(self.own_id(), call.path(), request);
        let changed = async {
            let _without_sizes: pb::AddPartitionsResponse = change.await?;
            let topic = Some(self.topic(&name).await?);
            Ok(pb::AddPartitionsResponse { topic })
        };
        response(changed.await)
    }

    pub(super) async fn delete_topic(&self, call: &Call) -> http::Response<Body> {
        let Some(request) = call.decode::<pb::DeleteTopicRequest>() else {
            return self.respond_here(call).await;
        };
        let known = self.topic(&request.topic).await.ok();
        // The controller recognizes a request that is repeated at another node.
        let controller = self.nodes.broker.controller(&self.image());
        let deleted = self.ask(controller, call.path(), request).await;
        response(deleted.map(|deleted: pb::DeleteTopicResponse| {
            // A repeated request returns a topic that is gone.
            let id = deleted.topic.as_ref().map(|topic| &topic.topic_id);
            let known = known.filter(|known| Some(&known.topic_id) == id);
            let topic = known.or(deleted.topic);
            pb::DeleteTopicResponse {
                topic,
                discarded_work: deleted.discarded_work,
            }
        }))
    }

    pub(super) async fn list_partitions(&self, call: &Call) -> http::Response<Body> {
        let Some(request) = call.decode::<pb::ListPartitionsRequest>() else {
            return self.respond_here(call).await;
        };
        let page = self.ask(self.own_id(), call.path(), request.clone()).await;
        let mut page: pb::ListPartitionsResponse = match page {
            Ok(page) => page,
            Err(status) => return status.into_http(),
        };
        let mut leaders: Vec<_> = page.partitions.iter().map(|p| NodeId(p.leader)).collect();
        leaders.sort_unstable();
        leaders.dedup();
        leaders.retain(|id| *id != NodeId::NONE && *id != self.own_id());
        let answers = leaders.into_iter().map(async |id| {
            let answer = self.ask(id, call.path(), request.clone()).await;
            (id, answer.unwrap_or_default())
        });
        let answers: Vec<(NodeId, pb::ListPartitionsResponse)> = join_all(answers).await;
        // Without the answer of its leader, the offsets of a partition are unknown or outdated.
        let elsewhere = page
            .partitions
            .iter_mut()
            .filter(|p| p.leader != self.own_id().0);
        for partition in elsewhere.filter(|p| p.online) {
            partition.online = false;
            partition.offline_reason =
                format!("node {} does not respond as its leader", partition.leader);
        }
        for (id, answer) in answers {
            for found in answer.partitions {
                let mut own = page.partitions.iter_mut();
                let own = own.find(|p| p.partition == found.partition && p.leader == id.0);
                // If the node does not lead the partition any more, it knows no more than this one.
                if let Some(own) = own.filter(|_| found.leader == id.0) {
                    *own = found;
                }
            }
        }
        response(Ok(page))
    }
}

/// Returns how many partitions of a topic a node leads; -1 stands for no node.
fn led_by(image: &Image, topic: &pb::Topic, node: NodeId) -> i32 {
    let partitions = image.topics.get(&topic.name).map(|topic| &topic.partitions);
    let led = partitions
        .into_iter()
        .flatten()
        .filter(|p| p.leader_id() == node);
    i32::try_from(led.count()).unwrap_or(i32::MAX)
}

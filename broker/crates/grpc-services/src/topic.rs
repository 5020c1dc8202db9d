//! `TopicService`: manages topics. It calls the handlers of Kafka's requests in [`kafka_handlers`].

use std::sync::Arc;

use common::units::{PartitionKey, TopicId};
use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use diagnostics::health::why_no_leader;
use kafka_compat::protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, ListOffsetsRequest,
    TopicName,
    create_partitions_request::CreatePartitionsTopic,
    create_topics_request::{CreatableTopic, CreatableTopicConfig},
    delete_topics_request::DeleteTopicState,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
};
use kafka_handlers::delete_topics::HeldRecords;
use metadata::Topic;
use partition::Slot;
use prost::Message;
use proto::admin::v1::{self as pb, topic_service_server::TopicService};
use security::acl::{Operation, Resource};
use tonic::{Code, Request, Response, Status};

use super::{
    access::caller_of,
    conversions, discarded_work,
    errors::{invalid, is_not_leader, status, topic_not_found},
    idempotency::RequestCache,
    kafka::{self, only, text},
    lookup, pages, produce, settings, trim,
};
use crate::conversions::node_numbers;

/// The versions of the requests that are sent to the handlers.
const CREATE_TOPICS: i16 = 7;
const DELETE_TOPICS: i16 = 6;
const LIST_OFFSETS: i16 = 10;

/// The service.
#[derive(Clone, Debug)]
pub(super) struct Service {
    broker: Arc<Broker>,
    created: Arc<RequestCache<pb::CreateTopicResponse>>,
    deleted: Arc<RequestCache<pb::DeleteTopicResponse>>,
}

impl Service {
    pub(super) fn new(broker: Arc<Broker>) -> Self {
        Self {
            broker,
            created: Arc::default(),
            deleted: Arc::default(),
        }
    }

    fn find(&self, name: &str) -> Result<Arc<Topic>, Status> {
        let image = self.broker.metadata.image();
        let topic = image.topics.get(name).cloned();
        topic.ok_or_else(|| {
            let why = format!("there is no topic '{name}'");
            topic_not_found(why)
        })
    }

    /// Converts a topic, with all its settings.
    fn to_proto(&self, topic: &Topic) -> pb::Topic {
        self.with(topic, |_| true)
    }

    /// Converts a topic, with the settings that are set for the topic itself.
    fn listed(&self, topic: &Topic, with_rates: bool) -> pb::Topic {
        let rates = (0..count(topic)).filter_map(|index| match self.slot(topic, index)? {
            Slot::Online(partition) => Some(partition.metrics.rates()),
            _ => None,
        });
        pb::Topic {
            rates: with_rates.then(|| conversions::rates(rates.sum())),
            ..self.with(topic, |name| topic.configs.contains_key(name))
        }
    }

    fn with(&self, topic: &Topic, is_listed: impl Fn(&str) -> bool) -> pb::Topic {
        let all = kafka_handlers::describe_topic(&self.broker, topic).into_iter();
        let all = all.filter(|entry| is_listed(&entry.name));
        let mut message = pb::Topic {
            name: topic.name.clone(),
            topic_id: topic.id.to_string(),
            partition_count: count(topic),
            replication_factor: factor(topic),
            internal: topic.internal,
            settings: all.map(settings::topic_setting).collect(),
            ..pb::Topic::default()
        };
        for index in 0..count(topic) {
            match self.slot(topic, index) {
                // The leaders of the others are asked for these.
                _ if !self.leads(topic, index) => {}
                Some(Slot::Online(partition)) => {
                    message.unavailable_partitions +=
                        i32::from(partition.log().is_poisoned().is_some());
                    message.bytes += conversions::to_i64(partition.log().size_bytes());
                    message.held += conversions::to_i64(partition.held().size().records);
                }
                Some(Slot::Following(_) | Slot::Offline { .. }) | None => {
                    message.unavailable_partitions += 1;
                }
            }
        }
        message
    }

    /// Returns whether this node leads a partition. A node that runs alone leads all.
    fn leads(&self, topic: &Topic, index: i32) -> bool {
        let state = usize::try_from(index).ok();
        let state = state.and_then(|index| topic.partitions.get(index));
        self.broker.member.is_none() || state.is_some_and(|p| p.leader == Some(self.broker.node_id))
    }

    fn slot(&self, topic: &Topic, index: i32) -> Option<Slot> {
        let key = PartitionKey {
            topic: topic.id,
            index,
        };
        self.broker.registry.get(key)
    }

    fn partition(&self, topic: &Topic, index: i32) -> Option<pb::Partition> {
        let state = topic.partitions.get(usize::try_from(index).ok()?)?;
        let image = self.broker.metadata.image();
        let message = pb::Partition {
            online: state.leader.is_some(),
            offline_reason: match state.leader {
                Some(_) => String::new(),
                None => why_no_leader(state, &image.nodes(), None),
            },
            topic: topic.name.clone(),
            partition: index,
            leader: state.leader_id().0,
            leader_epoch: state.leader_epoch,
            replicas: node_numbers(&state.replicas),
            in_sync_replicas: node_numbers(image.live_isr(state)),
            ..pb::Partition::default()
        };
        Some(match self.slot(topic, index) {
            Some(Slot::Online(partition)) => {
                let log = partition.log();
                let unknown_end = || lookup::check_end(&partition).err();
                let problem = log
                    .is_poisoned()
                    .or_else(|| Some(unknown_end()?.message().to_owned()));
                let offsets = partition.offsets();
                pb::Partition {
                    online: problem.is_none(),
                    offline_reason: problem.unwrap_or_default(),
                    log_start_offset: offsets.log_start.0,
                    end_offset: offsets.visible_end.0,
                    high_watermark: offsets.high_watermark.0,
                    last_stable_offset: offsets.last_stable.0,
                    log_end_offset: offsets.log_end.0,
                    bytes: conversions::to_i64(log.size_bytes()),
                    held: conversions::to_i64(partition.held().size().records),
                    ..message
                }
            }
            Some(Slot::Offline { why, .. }) => pb::Partition {
                online: false,
                offline_reason: why.to_string(),
                ..message
            },
            Some(Slot::Following(_)) if self.leads(topic, index) => pb::Partition {
                online: false,
                offline_reason: "this node begins to lead the partition".into(),
                ..message
            },
            // The copy of this node is a little behind the leader's log.
            Some(Slot::Following(replica)) => {
                let offsets = replica.log.offsets();
                pb::Partition {
                    log_start_offset: offsets.log_start.0,
                    end_offset: offsets.visible_end.0,
                    high_watermark: offsets.high_watermark.0,
                    last_stable_offset: offsets.last_stable.0,
                    log_end_offset: offsets.log_end.0,
                    bytes: conversions::to_i64(replica.log.size_bytes()),
                    ..message
                }
            }
            None if !state.replicas.contains(&self.broker.node_id) => message,
            None => pb::Partition {
                online: false,
                offline_reason: "the partition is being opened".into(),
                ..message
            },
        })
    }

    async fn create(
        self,
        request: pb::CreateTopicRequest,
    ) -> Result<pb::CreateTopicResponse, Status> {
        let factor = match request.replication_factor {
            None => -1,
            Some(factor) => i16::try_from(factor)
                .ok()
                .filter(|factor| *factor >= 0)
                .ok_or_else(|| invalid("replication_factor", "must be 0 to 32767"))?,
        };
        if request.partition_count.is_some_and(|count| count < 0) {
            return Err(invalid("partition_count", "must not be negative"));
        }
        let settings = request.settings.iter().map(|(name, value)| {
            CreatableTopicConfig::default()
                .with_name(text(name))
                .with_value(Some(text(value)))
        });
        let asked = CreatableTopic::default()
            .with_name(TopicName(text(&request.topic)))
            .with_num_partitions(request.partition_count.unwrap_or(-1))
            .with_replication_factor(factor)
            .with_configs(settings.collect());
        let asked = CreateTopicsRequest::default()
            .with_topics(vec![asked])
            // The response describes the open partitions, so the call waits for them without a timeout.
            .with_timeout_ms(0)
            .with_validate_only(request.validate_only);
        let answer = kafka_handlers::create_topics::handle(
            &self.broker,
            &Caller::node(),
            CREATE_TOPICS,
            asked,
        )
        .await;
        let made = only(answer.topics)?;
        kafka::check(made.error_code, made.error_message.as_ref())?;
        let topic = if request.validate_only {
            pb::Topic {
                name: request.topic.clone(),
                partition_count: made.num_partitions,
                replication_factor: i32::from(made.replication_factor),
                ..pb::Topic::default()
            }
        } else {
            self.to_proto(&*self.find(&request.topic)?)
        };
        Ok(pb::CreateTopicResponse { topic: Some(topic) })
    }

    async fn delete(
        self,
        caller: Caller,
        request: pb::DeleteTopicRequest,
    ) -> Result<pb::DeleteTopicResponse, Status> {
        let topic = self.find(&request.topic)?;
        let id = request.topic_id.as_str();
        let wanted = if id.is_empty() {
            topic.id
        } else {
            let wanted = id.parse::<TopicId>();
            wanted.map_err(|_| invalid("topic_id", "must be a UUID"))?
        };
        if wanted != topic.id {
            let why = format!("topic '{}' has the id {}, not {id}", topic.name, topic.id);
            return Err(status(Code::Aborted, "TOPIC_ID_DIFFERS", why));
        }
        if topic.internal {
            return Err(invalid(
                "topic",
                "the topic is internal: only the node writes to it",
            ));
        }
        if !self.broker.config.get().delete_topic_enable {
            return Err(kafka::error_status(Kafka::TopicDeletionDisabled, None));
        }
        let deleted = self.to_proto(&topic);
        let mut discarded_work = Vec::new();
        if request.validate_only || request.with_held {
            discarded_work =
                Box::pin(discarded_work::of_topic(&self.broker, &caller, &topic)).await;
        }
        if !request.validate_only {
            let held = if request.with_held {
                HeldRecords::Discard
            } else {
                HeldRecords::Keep
            };
            let topic = DeleteTopicState::default()
                .with_name(None)
                .with_topic_id(topic.id);
            let asked = DeleteTopicsRequest::default().with_topics(vec![topic]);
            let answer = kafka_handlers::delete_topics::handle(
                &self.broker,
                &Caller::node(),
                DELETE_TOPICS,
                asked,
                held,
            )
            .await;
            let gone = only(answer.responses)?;
            kafka::check(gone.error_code, gone.error_message.as_ref())?;
        }
        Ok(pb::DeleteTopicResponse {
            topic: Some(deleted),
            discarded_work,
        })
    }
}

/// Leaves out the settings of a topic, unless the client may describe them.
fn shown(caller: &Caller, mut topic: pb::Topic) -> pb::Topic {
    if !caller.may(Operation::DescribeConfigs, Resource::topic(&topic.name)) {
        topic.settings.clear();
    }
    topic
}

fn count(topic: &Topic) -> i32 {
    i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)
}

fn factor(topic: &Topic) -> i32 {
    let first = topic.partitions.first();
    first.map_or(0, |p| i32::try_from(p.replicas.len()).unwrap_or(i32::MAX))
}

impl TopicService for Service {
    async fn create_topic(
        &self,
        request: Request<pb::CreateTopicRequest>,
    ) -> Result<Response<pb::CreateTopicResponse>, Status> {
        let caller = caller_of(&request);
        let create = |request| self.clone().create(request);
        let mut response = self
            .created
            .respond(request, |r| &r.request_id, create)
            .await?;
        let created = response.get_mut();
        created.topic = created.topic.take().map(|topic| shown(&caller, topic));
        Ok(response)
    }

    async fn get_topic(
        &self,
        request: Request<pb::GetTopicRequest>,
    ) -> Result<Response<pb::GetTopicResponse>, Status> {
        let caller = caller_of(&request);
        let request = request.into_inner();
        let topic = self.find(&request.topic)?;
        let topic = Some(self.to_proto(&topic));
        Ok(Response::new(pb::GetTopicResponse {
            topic: topic.map(|topic| shown(&caller, topic)),
        }))
    }

    async fn list_topics(
        &self,
        request: Request<pb::ListTopicsRequest>,
    ) -> Result<Response<pb::ListTopicsResponse>, Status> {
        let caller = caller_of(&request);
        let request = request.into_inner();
        let image = self.broker.metadata.image();
        let topics = image.topics.values().filter(|topic| {
            topic.name.starts_with(&request.prefix)
                && (request.include_internal || !topic.internal)
                && caller.sees_topic(&topic.name)
        });
        let asked = pb::ListTopicsRequest {
            page_size: 0,
            page_token: String::new(),
            // A token is valid with and without rates.
            with_rates: false,
            ..request.clone()
        };
        let (topics, next_page_token) = pages::page(
            topics,
            |topic| topic.name.clone(),
            |topic| shown(&caller, self.listed(topic, request.with_rates)),
            (request.page_size, &request.page_token),
            &asked.encode_to_vec(),
        )?;
        Ok(Response::new(pb::ListTopicsResponse {
            topics,
            next_page_token,
        }))
    }

    async fn update_topic_config(
        &self,
        request: Request<pb::UpdateTopicConfigRequest>,
    ) -> Result<Response<pb::UpdateTopicConfigResponse>, Status> {
        let caller = caller_of(&request);
        let request = request.into_inner();
        let set = request
            .set
            .iter()
            .map(|(name, value)| (name.as_str(), Some(value.as_str())));
        let changes = set.chain(request.reset.iter().map(|name| (name.as_str(), None)));
        let resource = (kafka::TOPIC, request.topic.as_str());
        kafka::alter_settings(
            &self.broker,
            resource,
            changes.collect(),
            request.validate_only,
        )
        .await?;
        let topic = Some(self.to_proto(&*self.find(&request.topic)?));
        Ok(Response::new(pb::UpdateTopicConfigResponse {
            topic: topic.map(|topic| shown(&caller, topic)),
        }))
    }

    async fn add_partitions(
        &self,
        request: Request<pb::AddPartitionsRequest>,
    ) -> Result<Response<pb::AddPartitionsResponse>, Status> {
        let caller = caller_of(&request);
        let request = request.into_inner();
        let topic = CreatePartitionsTopic::default()
            .with_name(TopicName(text(&request.topic)))
            .with_count(request.partition_count)
            .with_assignments(None);
        let asked = CreatePartitionsRequest::default()
            .with_topics(vec![topic])
            .with_validate_only(request.validate_only);
        let answer =
            kafka_handlers::create_partitions::handle(&self.broker, &Caller::node(), 0, asked)
                .await;
        let grown = only(answer.results)?;
        kafka::check(grown.error_code, grown.error_message.as_ref())?;
        let topic = Some(self.to_proto(&*self.find(&request.topic)?));
        Ok(Response::new(pb::AddPartitionsResponse {
            topic: topic.map(|topic| shown(&caller, topic)),
        }))
    }

    async fn delete_topic(
        &self,
        request: Request<pb::DeleteTopicRequest>,
    ) -> Result<Response<pb::DeleteTopicResponse>, Status> {
        let caller = caller_of(&request);
        let delete = |request| self.clone().delete(caller.clone(), request);
        let mut response = self
            .deleted
            .respond(request, |r| &r.request_id, delete)
            .await?;
        let deleted = response.get_mut();
        deleted.topic = deleted.topic.take().map(|topic| shown(&caller, topic));
        Ok(response)
    }

    async fn list_partitions(
        &self,
        request: Request<pb::ListPartitionsRequest>,
    ) -> Result<Response<pb::ListPartitionsResponse>, Status> {
        let request = request.into_inner();
        let topic = self.find(&request.topic)?;
        let (partitions, next_page_token) = pages::page(
            0..count(&topic),
            |index| *index,
            |index| self.partition(&topic, index).unwrap_or_default(),
            (request.page_size, &request.page_token),
            topic.name.as_bytes(),
        )?;
        Ok(Response::new(pb::ListPartitionsResponse {
            partitions,
            next_page_token,
        }))
    }

    async fn get_partition(
        &self,
        request: Request<pb::GetPartitionRequest>,
    ) -> Result<Response<pb::GetPartitionResponse>, Status> {
        let request = request.into_inner();
        let topic = self.find(&request.topic)?;
        let leader = self.broker.metadata.image().leader_of(PartitionKey {
            topic: topic.id,
            index: request.partition,
        });
        match lookup::partition(&self.broker, &request.topic, request.partition) {
            Ok(led) => lookup::check_end(&led)?,
            // Only the leader knows the offsets and the held records.
            Err(status) if leader.is_some() && is_not_leader(&status) => return Err(status),
            Err(_offline) => {}
        }
        let partition = self.partition(&topic, request.partition);
        let partition = partition.ok_or_else(|| {
            let why = format!(
                "topic '{}' has no partition {}",
                topic.name, request.partition
            );
            topic_not_found(why)
        })?;
        let partition = Some(partition);
        Ok(Response::new(pb::GetPartitionResponse { partition }))
    }

    async fn list_offsets_for_times(
        &self,
        request: Request<pb::ListOffsetsForTimesRequest>,
    ) -> Result<Response<pb::ListOffsetsForTimesResponse>, Status> {
        let request = request.into_inner();
        let time = request.time.as_ref();
        let time = time.ok_or_else(|| invalid("time", "this field is required"))?;
        let time = conversions::to_ms("time", time)?;
        let partitions = lookup::partitions(&self.broker, &request.topic, &request.partitions)?;
        let asked = partitions.iter().map(|partition| {
            ListOffsetsPartition::default()
                .with_partition_index(partition.key.index)
                .with_current_leader_epoch(-1)
                .with_timestamp(time)
        });
        let topic = ListOffsetsTopic::default()
            .with_name(TopicName(text(&request.topic)))
            .with_partitions(asked.collect());
        let asked = ListOffsetsRequest::default().with_topics(vec![topic]);
        let broker = Arc::clone(&self.broker);
        let find = move || {
            kafka_handlers::list_offsets::handle(&broker, &Caller::node(), LIST_OFFSETS, &asked)
        };
        let found = super::run_blocking(find).await?;
        let mut offsets = Vec::with_capacity(partitions.len());
        for partition in only(found.topics)?.partitions {
            kafka::check(partition.error_code, None)?;
            let is_there = partition.offset >= 0;
            offsets.push(pb::OffsetForTime {
                partition: partition.partition_index,
                offset: is_there.then_some(partition.offset),
                timestamp: is_there.then(|| conversions::timestamp(partition.timestamp)),
            });
        }
        Ok(Response::new(pb::ListOffsetsForTimesResponse { offsets }))
    }

    async fn produce_record(
        &self,
        request: Request<pb::ProduceRecordRequest>,
    ) -> Result<Response<pb::ProduceRecordResponse>, Status> {
        let request = request.into_inner();
        let topic = self.find(&request.topic)?;
        Ok(Response::new(
            produce::respond(&self.broker, &topic, request).await?,
        ))
    }

    async fn truncate_partition(
        &self,
        request: Request<pb::TruncatePartitionRequest>,
    ) -> Result<Response<pb::TruncatePartitionResponse>, Status> {
        let caller = caller_of(&request);
        let trimmed = trim::respond(&self.broker, &caller, request.into_inner()).await;
        trimmed.map(Response::new)
    }
}

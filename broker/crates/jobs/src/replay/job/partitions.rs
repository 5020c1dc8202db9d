//! The partitions of a job, whatever nodes lead them.

use std::{sync::Arc, time::Duration};

use common::units::{NodeId, PartitionKey, TopicId};
use metadata::{Image, Metadata, ProducerIds, ReplayJob};
use partition::{OffsetAndEpoch, Partition, Registry, Slot, firing::fire_loop::FireHandle};
use peers::Kind;
use scheduler::Clock;
use settings::LiveConfig;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    append::Sessions,
    calls::{
        AppendRequest, BeginRequest, Begun, Call, LiveProgress, ReadRequest, Request, Response,
        decode, encode,
    },
    error::JobError,
};
use crate::replay::replayed::Replayed;

/// How long records may take to be committed.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(8);
/// How long another node may take to respond. It reports itself that records are not committed.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long another node may take to report the progress of its jobs.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a call may continue when the node stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The parts of the broker that jobs use.
#[derive(Clone, Debug)]
pub struct JobContext {
    /// The metadata, which has all jobs and topics.
    pub metadata: Metadata,
    /// The partitions of this node.
    pub registry: Arc<Registry>,
    /// Starts the delivery of held records.
    pub fire: FireHandle,
    /// The producer ids for new jobs.
    pub producer_ids: Arc<ProducerIds>,
    /// The settings of the node.
    pub config: LiveConfig,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Becomes true when the node stops.
    pub stopped: CancellationToken,
}

/// The partitions of all nodes. All clones share the same state.
#[derive(Clone, Debug)]
pub(super) struct Partitions {
    pub(super) context: JobContext,
    pub(super) sessions: Arc<Sessions>,
}

impl Partitions {
    pub(super) fn new(context: JobContext) -> Self {
        let sessions = Arc::default();
        Self { context, sessions }
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.context.stopped.is_cancelled()
    }

    /// Returns the node that runs a job: the leader of its first source partition.
    pub(super) fn owner(&self, image: &Image, job: &ReplayJob) -> NodeId {
        let own = self.context.registry.node_id();
        if self.context.registry.is_member() {
            owner(image, job).unwrap_or(own)
        } else {
            own
        }
    }

    /// Returns whether this node runs a job.
    pub(super) fn owns(&self, image: &Image, job: &ReplayJob) -> bool {
        self.owner(image, job) == self.context.registry.node_id()
    }

    /// Returns the number of partitions of a topic. Fails if the topic was deleted or created again.
    pub(super) fn count(
        &self,
        topic: &str,
        id: TopicId,
        role: &'static str,
    ) -> Result<i32, JobError> {
        let image = self.context.metadata.image();
        let topic = image.topics.get(topic).filter(|topic| topic.id == id);
        let count = topic.ok_or(JobError::Gone(role))?.partitions.len();
        Ok(i32::try_from(count).unwrap_or(i32::MAX))
    }

    /// Returns the name of a partition for messages.
    pub(super) fn name(&self, key: PartitionKey) -> String {
        let image = self.context.metadata.image();
        let topic = image.topic_by_id(key.topic);
        format!(
            "{}-{}",
            topic.map_or("a deleted topic", |topic| topic.name.as_str()),
            key.index
        )
    }

    /// Reads the next records of a source partition. Returns them with the next offset, and whether the range is complete.
    pub(super) async fn read(
        &self,
        key: PartitionKey,
        request: ReadRequest,
    ) -> Result<(Vec<Replayed>, i64, bool), JobError> {
        match self.call(key, Request::Read(request), Vec::new()).await? {
            (Response::Read { next, is_over }, mut records) => {
                for replayed in &mut records {
                    replayed.partition = key.index;
                }
                Ok((records, next, is_over))
            }
            _ => Err(unexpected()),
        }
    }

    /// Begins to append to a target partition.
    pub(super) async fn begin(
        &self,
        key: PartitionKey,
        request: BeginRequest,
    ) -> Result<Begun, JobError> {
        match self.call(key, Request::Begin(request), Vec::new()).await? {
            (Response::Begun(begun), _) => Ok(begun),
            _ => Err(unexpected()),
        }
    }

    /// Appends records to a target partition, and waits until they are committed. Returns the end of the last one.
    pub(super) async fn append(
        &self,
        key: PartitionKey,
        request: AppendRequest,
        records: Vec<Replayed>,
    ) -> Result<i64, JobError> {
        match self.call(key, Request::Append(request), records).await? {
            (Response::Appended { end }, _) => Ok(end),
            _ => Err(unexpected()),
        }
    }

    /// Returns the progress of the jobs that another node runs.
    pub(super) async fn progress(&self, node: NodeId) -> Result<Vec<LiveProgress>, JobError> {
        let call: Call = (None, Request::Progress);
        match self.call_node(node, &call, &[], PROGRESS_TIMEOUT).await? {
            (Response::Progress(all), _) => Ok(all),
            _ => Err(unexpected()),
        }
    }

    /// Checks that a partition has a leader. If it is this node, checks that the partition is open.
    pub(super) fn check(&self, key: PartitionKey) -> Result<(), JobError> {
        if self.leader(key)? == self.context.registry.node_id() {
            self.led(key)?;
        }
        Ok(())
    }

    fn leader(&self, key: PartitionKey) -> Result<NodeId, JobError> {
        let registry = &self.context.registry;
        if !registry.is_member() {
            return Ok(registry.node_id());
        }
        let leader = self.context.metadata.image().leader_of(key);
        leader.ok_or_else(|| JobError::Passing(format!("{} has no leader", self.name(key))))
    }

    /// Calls the leader of a partition.
    async fn call(
        &self,
        key: PartitionKey,
        request: Request,
        records: Vec<Replayed>,
    ) -> Result<(Response, Vec<Replayed>), JobError> {
        let leader = self.leader(key)?;
        let stopped = self.context.stopped.clone();
        let stopping = async {
            stopped.cancelled().await;
            sleep(STOP_TIMEOUT).await;
        };
        let respond = async {
            if leader == self.context.registry.node_id() {
                self.respond(key, request, records).await
            } else {
                let call: Call = (Some(key), request);
                self.call_node(leader, &call, &records, TIMEOUT).await
            }
        };
        tokio::select! {
            biased;
            response = respond => response,
            () = stopping => Err(JobError::stopping()),
        }
    }

    async fn call_node(
        &self,
        node: NodeId,
        call: &Call,
        records: &[Replayed],
        patience: Duration,
    ) -> Result<(Response, Vec<Replayed>), JobError> {
        let payload = encode(call, records)?;
        let metadata = &self.context.metadata;
        let called = metadata.call_broker(node, Kind::ReplayJob, payload, patience);
        let failed = |error| JobError::Passing(format!("node {node} does not respond: {error}"));
        let response = called.await.map_err(failed)?;
        match decode(response).map_err(JobError::Passing)? {
            (Response::Failed { why, is_passing }, _) if is_passing => Err(JobError::Passing(why)),
            (Response::Failed { why, .. }, _) => Err(JobError::Elsewhere(why)),
            response => Ok(response),
        }
    }

    /// Responds to a request about a partition that this node leads.
    pub(super) async fn respond(
        &self,
        key: PartitionKey,
        request: Request,
        records: Vec<Replayed>,
    ) -> Result<(Response, Vec<Replayed>), JobError> {
        match request {
            Request::Read(request) => self.read_here(key, request).await,
            Request::Begin(request) => {
                let begun = self.begin_here(key, request).await?;
                Ok((Response::Begun(begun), Vec::new()))
            }
            Request::Append(request) => {
                let end = self.append_here(key, request, records).await?;
                Ok((Response::Appended { end }, Vec::new()))
            }
            Request::Progress => Err(unexpected()),
        }
    }

    /// Returns a partition that this node leads.
    pub(super) fn led(&self, key: PartitionKey) -> Result<Arc<Partition>, JobError> {
        self.check_lease()?;
        let why = match self.context.registry.get(key) {
            Some(Slot::Online(partition)) if partition.leads() => {
                match partition.log().is_poisoned() {
                    None => return Ok(partition),
                    Some(why) => why,
                }
            }
            Some(Slot::Online(_) | Slot::Following(_)) => "another node begins to lead it".into(),
            Some(Slot::Offline { why, .. }) => why.to_string(),
            None => "it is being opened".into(),
        };
        Err(JobError::Passing(format!("{}: {why}", self.name(key))))
    }

    /// Fails if the metadata of this node may be outdated: another node may own its jobs, and lead its partitions.
    pub(super) fn check_lease(&self) -> Result<(), JobError> {
        if self.context.registry.lease().is_valid() {
            return Ok(());
        }
        let why = "a node is cut off from its cluster";
        Err(JobError::Passing(why.to_owned()))
    }

    /// Waits until a partition that this node leads is committed up to an offset.
    pub(super) async fn committed(
        &self,
        partition: &Partition,
        at: OffsetAndEpoch,
    ) -> Result<(), JobError> {
        let committed = timeout(COMMIT_TIMEOUT, partition.committed(at)).await;
        let late = |_| {
            let name = self.name(partition.key);
            JobError::Passing(format!("{name}: too few replicas are in sync"))
        };
        Ok(committed.map_err(late)??)
    }
}

/// Returns the node that runs a job: the leader of its first source partition, or any live node if there is none.
fn owner(image: &Image, job: &ReplayJob) -> Option<NodeId> {
    let leader = job.spec.spans.first().and_then(|span| {
        image.leader_of(PartitionKey {
            topic: job.spec.source_id,
            index: span.partition,
        })
    });
    leader.or_else(|| image.live_brokers().map(|(id, _)| id).next())
}

fn unexpected() -> JobError {
    JobError::Passing("the other node runs another release".to_owned())
}

#[cfg(test)]
mod tests {
    use metadata::{Command, JobSpan, JobSpec};

    use super::*;

    #[test]
    fn the_leader_of_the_first_source_partition_runs_the_job() {
        let mut image = Image::default();
        for id in [1, 2] {
            image.apply(Command::RegisterBroker {
                id: NodeId(id),
                host: "h".into(),
                port: 9092,
                rack: None,
                listeners: std::collections::BTreeMap::new(),
            });
        }
        let source_id = TopicId::from_u128(1);
        image.apply(Command::CreateTopic {
            header_version: metadata::HeaderVersion::FIRST,
            name: "source".into(),
            topic_id: source_id,
            assignments: vec![vec![NodeId(1)], vec![NodeId(2)]],
            configs: std::collections::BTreeMap::new(),
        });
        let job = |source_id, partition| ReplayJob {
            spec: JobSpec {
                source_id,
                spans: vec![JobSpan {
                    partition,
                    ..JobSpan::default()
                }],
                ..JobSpec::default()
            },
            ..ReplayJob::default()
        };
        assert_eq!(owner(&image, &job(source_id, 0)), Some(NodeId(1)));
        assert_eq!(owner(&image, &job(source_id, 1)), Some(NodeId(2)));
        // Any node can find out that the topic was deleted.
        assert_eq!(owner(&image, &job(TopicId::nil(), 1)), Some(NodeId(1)));
    }
}

//! Calls every gRPC method without a login, without ACLs, and with the ACLs of its row.

use std::collections::BTreeSet;

use base64::{Engine, prelude::BASE64_STANDARD};
use compat_tests::cluster::Broker;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, ReflectMessage, Value};
use proto::{admin::v1 as pb, codec::Codec};
use tonic::{Code, Request, Status, client::Grpc, codec::Streaming, transport::Channel};

use super::{Files, PASSWORD, TIMEOUT};

/// The name of the topics, the group and the job begins with this.
const SECRET: &str = "secret";

/// The methods, by the ACLs that they need: pairs of an operation and the resource options of `chronosctl acl add`.
const ROWS: &[(&[&str], &str)] = &[
    (
        &[],
        "GetCluster GetVersion GetClock PreviewSchedule ListTopics ListGroups ListGroupLags ListReplayJobs",
    ),
    (
        &["describe --cluster"],
        "ListNodes GetNode GetHealth GetRaftStatus ListReassignments PlanMoves CheckStop GetBackup GetForwardJob ListForwardJobs",
    ),
    (
        &["alter --cluster"],
        "ReplicateTopics MovePartition Rebalance CancelReassignments DrainNode RemoveNode FinishUpgrade CreateForwardJob PauseForwardJob ResumeForwardJob SeekForwardJob RedriveForwardJob DeleteForwardJob CreateSupportBundle AdvanceClock CreateBackupPoint",
    ),
    (
        &["cluster-action --cluster"],
        "ReportForwardProgress GetPullState SavePullState ReportInboxRead",
    ),
    (&["describe-configs --cluster"], "GetConfig ListLogLevels"),
    (
        &["alter-configs --cluster"],
        "ReloadConfig SetLogLevel UpdateCluster",
    ),
    (
        &["describe --topic secret"],
        "GetTopic GetDeadLetterTopic ListPartitions GetPartition ListOffsetsForTimes ListPartitionLeaders GetDedupStats GetScheduleStats WatchSchedule",
    ),
    (
        &["read --topic secret"],
        "CheckMessageIds LookupMessageId StreamReplay EstimateReplay ListScheduledMessages SearchScheduledMessages GetScheduledMessage GetSchedule GetScheduleHistory ListSchedules",
    ),
    (
        &["write --topic secret"],
        "CancelScheduledMessages BatchCancelScheduledMessages UpsertSchedule ProduceRecord",
    ),
    (
        &["write --topic secret", "read --topic secret"],
        "CancelSchedule CopyScheduledMessages",
    ),
    (
        &["alter --topic secret", "read --topic secret"],
        "PauseSchedule ResumeSchedule TriggerSchedule",
    ),
    (
        &["alter --topic secret"],
        "ForgetMessageIds RescheduleScheduledMessage DeliverScheduledMessageNow AddPartitions",
    ),
    (&["alter-configs --topic secret"], "UpdateTopicConfig"),
    (&["create --topic secret"], "CreateTopic"),
    (
        &["describe --topic secret", "describe --topic secret-copy"],
        "GetReplayJob WatchReplayJob",
    ),
    (
        &["read --topic secret", "write --topic secret-copy"],
        "CreateReplayJob PauseReplayJob ResumeReplayJob CancelReplayJob DeleteReplayJob",
    ),
    (&["describe --group secret"], "GetGroup"),
    (
        &["describe --group secret", "describe --topic secret"],
        "ListUnfinishedRecords",
    ),
    (
        &["read --group secret", "read --topic secret"],
        "ResetGroupOffsets RedriveRecords RetryRecord Subscribe Ack Nack Reject Extend",
    ),
    (&["alter-configs --group secret"], "PauseGroup ResumeGroup"),
    (&["delete --group secret"], "DeleteGroup"),
    (&["delete --topic secret"], "TruncatePartition DeleteTopic"),
];

/// Sets the fields that name a resource, and the rule of a schedule.
fn name_resources(message: &mut DynamicMessage) {
    let text = |text: &str| Value::String(text.into());
    for field in message.descriptor().fields() {
        let value = match field.name() {
            "topic" | "group_id" | "job_id" => text(SECRET),
            "topics" => Value::List(vec![text(SECRET)]),
            "token" => text("secret/0/0/1/1/secret"),
            "target_topic" => text("secret-copy"),
            "name" => text("topics/secret/partitions/0/scheduledMessages/0"),
            "rule" => text("@daily"),
            "filter" | "recurrence" => {
                name_resources(message.get_field_mut(&field).as_message_mut().unwrap());
                continue;
            }
            _ => continue,
        };
        message.set_field(&field, value);
    }
}

async fn open<Q, A>(
    node: &Broker,
    user: Option<&str>,
    path: &str,
    message: Q,
) -> Result<Streaming<A>, Status>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    let channel = Channel::from_shared(format!("http://{}", node.grpc)).unwrap();
    let mut client = Grpc::new(channel.connect().await.unwrap());
    let mut request = Request::new(message);
    if let Some(user) = user {
        let login = format!(
            "Basic {}",
            BASE64_STANDARD.encode(format!("{user}:{PASSWORD}"))
        );
        request
            .metadata_mut()
            .insert("authorization", login.parse().unwrap());
    }
    client.ready().await.unwrap();
    let response =
        client.server_streaming(request, path.parse().unwrap(), Codec::<Q, A>::default());
    Ok(response.await?.into_inner())
}

/// A message that is already encoded.
#[derive(Debug, Default)]
struct Encoded(Vec<u8>);

impl Message for Encoded {
    fn encode_raw(&self, to: &mut impl bytes::BufMut) {
        to.put_slice(&self.0);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        kind: prost::encoding::WireType,
        from: &mut impl bytes::Buf,
        context: prost::encoding::DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        self.0.extend_from_slice(from.chunk());
        prost::encoding::skip_field(kind, tag, from, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

/// Calls a method about the secret resources. Returns whether its first response names one.
async fn call(node: &Broker, user: Option<&str>, method: &MethodDescriptor) -> Result<bool, Code> {
    let mut request = DynamicMessage::new(method.input());
    name_resources(&mut request);
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let response: Result<Streaming<Encoded>, _> = open(node, user, &path, request).await;
    let first = response.map_err(|status| status.code())?.message().await;
    let first = first.map_err(|status| status.code())?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&first.0).contains(SECRET))
}

/// Starts a node with the secret resources, and with users that have no ACL.
fn start(files: &Files, users: &[String]) -> Broker {
    let mut node = files.start();
    for user in users {
        files.add_user(&node.data_dir(), &[user]).unwrap();
    }
    node.stop().unwrap();
    node.restart().unwrap();
    for command in ["topic create secret", "topic create secret-copy"] {
        files.run(&node, "admin", command).unwrap();
    }
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn every_method_needs_the_permissions_of_its_row() {
    let pool = DescriptorPool::decode(proto::DESCRIPTORS).unwrap();
    let services: Vec<_> = pool.services().collect();
    let methods: Vec<_> = services
        .iter()
        .flat_map(prost_reflect::ServiceDescriptor::methods)
        .collect();
    let with_row: BTreeSet<&str> = ROWS
        .iter()
        .flat_map(|(_, names)| names.split(' '))
        .collect();
    assert_eq!(
        with_row,
        methods.iter().map(MethodDescriptor::name).collect()
    );
    let method = |name: &str| methods.iter().find(|method| method.name() == name).unwrap();

    let files = Files::new("SASL_PLAINTEXT", &[]);
    let users: Vec<String> = (0..ROWS.len()).map(|row| format!("user-{row}")).collect();
    let node = start(&files, &users);
    call(&node, Some("admin"), method("CreateReplayJob"))
        .await
        .unwrap();
    let reset = pb::ResetGroupOffsetsRequest {
        group_id: SECRET.into(),
        topics: vec![SECRET.into()],
        target: Some(pb::reset_group_offsets_request::Target::Offset(0)),
        ..Default::default()
    };
    let reset = || {
        open::<_, Encoded>(
            &node,
            Some("admin"),
            "/chronos.admin.v1.GroupService/ResetGroupOffsets",
            reset.clone(),
        )
    };
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    // The coordinator loads its groups first.
    while reset().await.is_err()
        || call(&node, Some("admin"), method("ListGroups")).await != Ok(true)
    {
        assert!(tokio::time::Instant::now() < deadline, "{}", node.log());
    }
    assert_eq!(
        call(&node, Some("stranger"), method("GetVersion")).await,
        Err(Code::Unauthenticated)
    );

    for ((acls, names), user) in ROWS.iter().zip(&users) {
        // The user is refused until it has the last ACL of the row.
        for acl in *acls {
            for name in names.split(' ') {
                // A user who may not describe the topics of a job does not learn that it exists.
                let is_hidden = name.ends_with("ReplayJob") && name != "CreateReplayJob";
                let refusal = if is_hidden {
                    Code::NotFound
                } else {
                    Code::PermissionDenied
                };
                assert_eq!(
                    call(&node, Some(user), method(name)).await,
                    Err(refusal),
                    "{name} without {acl}"
                );
            }
            files
                .run(
                    &node,
                    "admin",
                    &format!("acl add --user {user} --operation {acl}"),
                )
                .unwrap();
        }
        for name in names.split(' ') {
            assert_eq!(
                call(&node, None, method(name)).await,
                Err(Code::Unauthenticated),
                "{name}"
            );
            let response = call(&node, Some(user), method(name)).await;
            assert!(
                !matches!(
                    response,
                    Err(Code::PermissionDenied | Code::Unauthenticated | Code::Unimplemented)
                ),
                "{name}: {response:?}"
            );
            if acls.is_empty() {
                assert_eq!(
                    response,
                    Ok(false),
                    "{name} shows what the user may not see"
                );
                assert_eq!(
                    call(&node, Some("admin"), method(name)).await,
                    Ok(name.starts_with("List")),
                    "{name}"
                );
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_ends_when_its_user_loses_the_permission_or_is_deleted() {
    let files = Files::new("SASL_PLAINTEXT", &[]);
    let node = start(&files, &["app".into()]);
    let acl = "--user app --operation describe --topic secret";
    for (revoke, code) in [
        (format!("acl delete {acl}"), Code::PermissionDenied),
        ("user delete app".into(), Code::Unauthenticated),
    ] {
        files
            .run(&node, "admin", &format!("acl add {acl}"))
            .unwrap();
        let request = pb::WatchScheduleRequest {
            topic: SECRET.into(),
            ..Default::default()
        };
        let stream = open::<_, Encoded>(
            &node,
            Some("app"),
            "/chronos.admin.v1.ScheduleService/WatchSchedule",
            request,
        );
        let mut stream = stream.await.unwrap();
        stream.message().await.unwrap().unwrap();
        files.run(&node, "admin", &revoke).unwrap();
        let end = async {
            loop {
                match stream.message().await {
                    Ok(message) => assert!(message.is_some()),
                    Err(status) => return status.code(),
                }
            }
        };
        assert_eq!(tokio::time::timeout(TIMEOUT, end).await, Ok(code));
    }
}

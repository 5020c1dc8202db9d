//! Decides which buttons a user is offered. The node knows the permissions of each call; this file knows the calls behind each button.

use std::{fmt, sync::Arc};

use proto::admin::v1 as pb;

use crate::Link;

type Check = dyn Fn(&str, Vec<u8>) -> bool + Send + Sync;

/// The calls that a user may make. The responses of a [`crate::Channel`] have it as an extension, unless everybody may make all calls.
#[derive(Clone, Default)]
pub struct Permissions(Option<Arc<Check>>);

impl fmt::Debug for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Permissions").finish_non_exhaustive()
    }
}

impl Permissions {
    /// `check` gets a method, such as `TopicService/DeleteTopic`, and its encoded request. An empty name in that stands for any topic or group.
    pub fn new(check: impl Fn(&str, Vec<u8>) -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(check)))
    }

    /// Returns whether the user may make the calls of a link. If its form still asks for the topic, one permitted topic is enough.
    #[rustfmt::skip]
    #[expect(clippy::needless_update, reason = "some requests have no other fields")]
    pub(crate) fn allow(&self, link: &Link) -> bool {
        let Some(check) = &self.0 else { return true };
        macro_rules! may {
            ($method:literal, $request:ident { $($field:ident $(: $value:expr)?),* }) => {{
                let request = pb::$request { $($field $(: $value)?,)* ..Default::default() };
                check($method, prost::Message::encode_to_vec(&request))
            }};
        }
        let params = &link.params;
        let (topic, job_id) = (params.word("topic"), params.word("job"));
        let group_id = params.text("group").into_owned();
        // With a key, a request names its topic.
        let schedule_key = bytes::Bytes::from_static(b"any");
        let filter = Some(pb::ScheduleFilter {
            topic: topic.clone(),
            ..Default::default()
        });
        match link.path() {
            "held" => may!("ScheduleService/ListScheduledMessages", ListScheduledMessagesRequest { filter }),
            "history" => may!("ScheduleService/GetScheduleHistory", GetScheduleHistoryRequest { topic }),
            "produce" => may!("TopicService/ProduceRecord", ProduceRecordRequest { topic }),
            "cancel" => may!("ScheduleService/CancelScheduledMessages", CancelScheduledMessagesRequest { topic }),
            "move" => may!("ScheduleService/RescheduleScheduledMessage", RescheduleScheduledMessageRequest { topic, schedule_key }),
            "deliver" => may!("ScheduleService/DeliverScheduledMessageNow", DeliverScheduledMessageNowRequest { topic, schedule_key }),
            "undo" | "undo-cancels" => may!("ScheduleService/CopyScheduledMessages", CopyScheduledMessagesRequest { filter }),
            "pause" => may!("ScheduleService/PauseSchedule", PauseScheduleRequest { topic }),
            "resume" => may!("ScheduleService/ResumeSchedule", ResumeScheduleRequest { topic }),
            "trigger" => may!("ScheduleService/TriggerSchedule", TriggerScheduleRequest { topic }),
            "cancel-schedule" => may!("ScheduleService/CancelSchedule", CancelScheduleRequest { topic }),
            "create-topic" => may!("TopicService/CreateTopic", CreateTopicRequest { topic }),
            "delete-topic" => may!("TopicService/DeleteTopic", DeleteTopicRequest { topic }),
            "change-setting" => may!("TopicService/UpdateTopicConfig", UpdateTopicConfigRequest { topic }),
            "move-partition" => may!("ClusterService/MovePartition", MovePartitionRequest { topic }),
            "reset-offsets" => may!("GroupService/ResetGroupOffsets", ResetGroupOffsetsRequest { group_id }),
            "delete-group" => may!("GroupService/DeleteGroup", DeleteGroupRequest { group_id }),
            "pause-group" => may!("GroupService/PauseGroup", PauseGroupRequest { group_id }),
            "resume-group" => may!("GroupService/ResumeGroup", ResumeGroupRequest { group_id }),
            "retry" => may!("GroupService/RetryRecord", RetryRecordRequest { group_id, topic }),
            "redrive" => may!("GroupService/RedriveRecords", RedriveRecordsRequest { group_id, dead_letter_topic: topic }),
            // The form asks for the target.
            "replay" => may!("ReplayService/EstimateReplay", EstimateReplayRequest { topic }) && check("ReplayService/CreateReplayJob", Vec::new()),
            // All changes of a job need the same permissions.
            "replay-job" => may!("ReplayService/PauseReplayJob", PauseReplayJobRequest { job_id }),
            "forward-job" => may!("ForwardService/PauseForwardJob", PauseForwardJobRequest { job_id }),
            "back-up" => check("MaintenanceService/CreateBackupPoint", Vec::new()),
            _ => true,
        }
    }
}

//! Describes a share group for `GroupService`.

use proto::admin::v1 as pb;
use tonic::Status;

use super::kafka::error_status;
use crate::Broker;

/// Kafka's name of the type of these groups.
pub(super) const KIND: &str = "share";

/// Returns the members and the progress of a group. Its start offsets stand for committed offsets.
pub(super) async fn describe(broker: &Broker, id: &str) -> Result<pb::Group, Status> {
    let group = broker
        .groups
        .share_describe(id)
        .map_err(|refused| error_status(refused.code, refused.why.as_deref()))?;
    let members = group.members.into_iter().map(|member| {
        let topics = member.assignment.topic_partitions.into_iter();
        let assignment = topics.map(|topic| pb::AssignedPartitions {
            topic: topic.topic_name.to_string(),
            partitions: topic.partitions,
        });
        pb::GroupMember {
            member_id: member.member_id.to_string(),
            instance_id: None,
            client_id: member.client_id.to_string(),
            client_host: member.client_host.to_string(),
            assignment: assignment.collect(),
        }
    });
    let lags = broker
        .share_state
        .lag(id)
        .await
        .map_err(|code| error_status(code, None))?;
    let image = broker.metadata.image();
    let offsets = lags.into_iter().filter_map(|(key, at)| {
        Some(pb::GroupOffset {
            topic: image.topic_by_id(key.topic)?.name.clone(),
            partition: key.index,
            committed_offset: at.start?,
            end_offset: at.end,
            lag: at.lag,
            metadata: String::new(),
        })
    });
    Ok(pb::Group {
        assignor: group.assignor_name.to_string(),
        epoch: group.group_epoch,
        members: members.collect(),
        offsets: offsets.collect(),
        ..pb::Group::default()
    })
}

//! Checks the fields of a heartbeat. Source: Apache Kafka, `GroupCoordinatorService.throwIfConsumerGroupHeartbeatRequestIsInvalid`.

use kafka_compat::protocol::error::ResponseError as Kafka;
use settings::{Assignor, ConsumerConfig};

use super::{
    ConsumerHeartbeatRequest, Refused,
    member::{LEAVES, LEAVES_FOR_A_WHILE},
};

/// The first version in which clients create their own member ids (KIP-1082).
const OWN_ID_FROM: i16 = 1;

/// Refuses a request that no group can accept.
///
/// # Errors
/// `INVALID_REQUEST` or `UNSUPPORTED_ASSIGNOR`, with Kafka's message.
pub fn validate(
    request: &ConsumerHeartbeatRequest,
    version: i16,
    config: &ConsumerConfig,
) -> Result<(), Refused> {
    let epoch = request.epoch;
    if version >= OWN_ID_FROM || epoch > 0 || epoch == LEAVES {
        refuse_blank(Some(&request.member), "MemberId can't be empty.")?;
    }
    refuse_blank(Some(&request.group), "GroupId can't be empty.")?;
    refuse_blank(request.instance.as_ref(), "InstanceId can't be empty.")?;
    refuse_blank(request.rack.as_ref(), "RackId can't be empty.")?;
    match epoch {
        0 => refuse_half_a_join(request)?,
        LEAVES_FOR_A_WHILE if request.instance.is_none() => {
            return invalid("InstanceId can't be null.");
        }
        ..LEAVES_FOR_A_WHILE => return invalid("MemberEpoch is invalid."),
        _ => {}
    }
    let allowed = || config.assignors.iter().map(Assignor::name);
    match &request.assignor {
        Some(assignor) if !allowed().any(|name| name == assignor) => {
            let why = format!(
                "ServerAssignor {assignor} is not supported. Supported assignors: {}.",
                allowed().collect::<Vec<_>>().join(", ")
            );
            Err(Refused::new(Kafka::UnsupportedAssignor, why))
        }
        _ => Ok(()),
    }
}

/// Refuses a join that lacks fields, or in which the member owns partitions.
fn refuse_half_a_join(request: &ConsumerHeartbeatRequest) -> Result<(), Refused> {
    if request.rebalance_timeout_ms == -1 {
        return invalid("RebalanceTimeoutMs must be provided in first request.");
    }
    if request.owned.as_ref().is_none_or(|owned| !owned.is_empty()) {
        return invalid("TopicPartitions must be empty when (re-)joining.");
    }
    if request.names.is_none() && request.regex.is_none() {
        return invalid(
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
        );
    }
    Ok(())
}

/// Refuses a text that Java takes as blank: only spaces and control characters.
pub(in crate::group) fn refuse_blank(text: Option<&String>, why: &str) -> Result<(), Refused> {
    match text {
        Some(text) if text.chars().all(|c| c <= ' ') => invalid(why),
        _ => Ok(()),
    }
}

/// Refuses a request as invalid.
pub(in crate::group) fn invalid(why: &str) -> Result<(), Refused> {
    Err(Refused::new(Kafka::InvalidRequest, why.to_owned()))
}

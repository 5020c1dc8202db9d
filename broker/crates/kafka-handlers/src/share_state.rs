//! The common part of the requests that change the progress of a share group.

use std::collections::BTreeSet;

use common::units::TopicId;
use coordinators::group::Refused;
use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use delivery::StateChange;
use kafka_compat::protocol::protocol::StrBytes;
use metadata::Command;
use security::acl::{Operation, Resource};

use super::{authorized, group_id, internal_topics, work_queue};

/// Changes the progress of a group without members, if the client may. Returns the topics whose progress was deleted.
pub(super) async fn change(
    broker: &Broker,
    caller: &Caller,
    group: &str,
    change: StateChange,
) -> Result<BTreeSet<TopicId>, Refused> {
    let operation = match change {
        StateChange::Reset(_) => Operation::Read,
        StateChange::DeleteTopics(_) | StateChange::DeleteAll => Operation::Delete,
    };
    caller.check(operation, Resource::group(group))?;
    group_id::refuse_empty(group)?;
    internal_topics::ensure_share_state(broker).await?;
    broker
        .share_state()
        .change(&broker.groups, group, change)
        .await
}

/// Deletes a group without members. Its progress goes first, so that a new group of that name never finds it.
pub(super) async fn delete_group(
    broker: &Broker,
    caller: &Caller,
    group: &str,
) -> Result<(), Refused> {
    change(broker, caller, group, StateChange::DeleteAll).await?;
    let changes = work_queue::changes_at_deletion(&broker.metadata.image(), group);
    if !changes.is_empty() {
        let group = group.to_owned();
        let changed = broker.change_metadata(Command::AlterGroupConfig { group, changes });
        changed.await.map_err(|_| Kafka::CoordinatorNotAvailable)?;
    }
    broker.groups.remove_share_group(group).await
}

/// Returns the message of a refusal, or else that of its code.
pub(super) fn message(refused: impl Into<Refused>) -> StrBytes {
    let Refused { code, why } = refused.into();
    StrBytes::from_string(why.unwrap_or_else(|| authorized::refused(code).1))
}

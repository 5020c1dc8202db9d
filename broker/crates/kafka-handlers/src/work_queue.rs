//! Gives a new share group the settings with which it loses no job, if `chronosctl group setup` or a gRPC client begins it (ADR 46).
//!
//! A group is new if it has neither settings nor progress. A group that only Kafka clients use keeps the defaults of Kafka.

use std::time::Duration;

use common::{Retry, units::TopicId};
use data_plane::{
    Broker,
    api::error_code::{self, Kafka},
    auth::Caller,
};
use delivery::DEAD_LETTER_OWNER;
use metadata::{Command, Image};
use security::acl::{Operation, Resource};
use settings::share_groups::{
    DEAD_LETTER_ENABLE, DEAD_LETTER_PREFIX, DEAD_LETTER_TOPIC, DELETED, OF_NEW_QUEUES,
    OFFSET_RESET, PAUSED, is_paused,
};
use tracing::warn;

use super::{
    authorized,
    auto_create::{self, NewTopics, Refused, Wish},
    config_change::{Changes, Target},
    topic_changes::Deadline,
    topic_name::NAME_LEN_MAX,
};

/// The pauses while a shard of `__share_group_state` loads.
const RETRY_EVERY: Duration = Duration::from_millis(100);
const SHARD_TIMEOUT: Duration = Duration::from_secs(10);

fn has_settings(broker: &Broker, group: &str) -> bool {
    broker.metadata.image().group_configs.contains_key(group)
}

fn is_deleted(broker: &Broker, group: &str) -> bool {
    let image = broker.metadata.image();
    (image.group_configs.get(group)).is_some_and(|own| own.contains_key(DELETED))
}

/// Repeats a question to the shards of share groups until they answer.
async fn ask_shards<F: Future<Output = Result<bool, Kafka>>>(
    ask: impl Fn() -> F,
) -> Result<bool, Refused> {
    let mut retry = Retry::every(RETRY_EVERY).within(SHARD_TIMEOUT);
    loop {
        match ask().await {
            Ok(answer) => return Ok(answer),
            Err(_) if retry.pause().await => {}
            Err(code) => {
                let why = "cannot find out whether the group is new, because a partition of __share_group_state does not answer; try again, or run chronosctl group setup with --from";
                return Err((code, why.into()));
            }
        }
    }
}

async fn has_progress(broker: &Broker, group: &str) -> Result<bool, Refused> {
    ask_shards(|| broker.share_state().has_progress(group)).await
}

/// Returns whether a group has neither settings nor progress.
pub(super) async fn is_new(broker: &Broker, group: &str) -> Result<bool, Refused> {
    Ok(!has_settings(broker, group) && !has_progress(broker, group).await?)
}

/// Returns the changes to the settings of a group that is deleted. The others stay, as in Kafka.
pub(super) fn changes_at_deletion(image: &Image, group: &str) -> Changes {
    let own = image.group_configs.get(group);
    let start = own.and_then(|own| own.get(OFFSET_RESET));
    let would_repeat = start.is_some_and(|start| !start.trim().eq_ignore_ascii_case("latest"));
    let mut changes = Changes::new();
    if is_paused(own) {
        // The pause would keep all records from the next group of that name.
        changes.insert(PAUSED.to_owned(), None);
    }
    if would_repeat && image.is_upgraded() {
        changes.insert(DELETED.to_owned(), Some("true".to_owned()));
    }
    changes
}

/// Returns whether a subscription begins a new group. Fails if it would repeat finished jobs, as a renamed or a deleted group would.
pub async fn begins_group(broker: &Broker, group: &str, topic: TopicId) -> Result<bool, Refused> {
    let needs_start = |cause: &str| {
        let group = group.escape_debug();
        let why = format!(
            "{cause}; say where it begins with chronosctl group setup {group} --from earliest, or --from latest"
        );
        Err((Kafka::PolicyViolation, why))
    };
    if is_deleted(broker, group) && !has_progress(broker, group).await? {
        broker.catch_up().await;
        if is_deleted(broker, group) {
            return needs_start("the group was deleted, and would repeat its jobs");
        }
    }
    if !is_new(broker, group).await? {
        return Ok(false);
    }
    let has_reader = ask_shards(|| broker.shares.context.has_reader(topic)).await?;
    // The reader can be this group, which another worker has begun meanwhile.
    broker.catch_up().await;
    if has_settings(broker, group) {
        return Ok(false);
    }
    if has_reader {
        return needs_start("the group is new, and another share group has read the topic");
    }
    Ok(true)
}

/// Stores the settings of the group that a subscription begins. The caller needs no permission to change settings.
pub async fn set_up(broker: &Broker, caller: &Caller, group: &str) -> Result<(), Refused> {
    let _locked = broker.metadata.lock_settings().await;
    if has_settings(broker, group) {
        return Ok(());
    }
    let mut changes = Changes::new();
    add_defaults(broker, caller, group, &mut changes, false).await?;
    let command = Command::AlterGroupConfig {
        group: group.to_owned(),
        changes,
    };
    let stored = broker.change_metadata(command).await;
    stored.map_err(|error| (error_code::of_metadata(&error), error.to_string()))?;
    caller.audit(&format!("settings of {group:?}: those of a new work queue"));
    Ok(())
}

/// Adds the settings of a new work queue that `changes` does not name, and creates its dead-letter topic if the caller may. Without that topic,
/// given-up records wait.
pub(super) async fn add_defaults(
    broker: &Broker,
    caller: &Caller,
    group: &str,
    changes: &mut Changes,
    validate_only: bool,
) -> Result<(), Refused> {
    for (name, value) in OF_NEW_QUEUES {
        changes
            .entry(name.to_owned())
            .or_insert_with(|| Some(value.to_owned()));
    }
    let prefix = broker.config.get().text(DEAD_LETTER_PREFIX).0.to_owned();
    let topic =
        (!changes.contains_key(DEAD_LETTER_TOPIC)).then(|| dead_letter_topic(&prefix, group));
    if let Some(topic) = &topic {
        changes.insert(DEAD_LETTER_TOPIC.to_owned(), Some(topic.clone()));
        changes.insert(
            DEAD_LETTER_OWNER.to_owned(),
            serde_json::to_string(caller.session()).ok(),
        );
    }
    Target::Group(group.to_owned()).check_growth(broker, changes)?;
    if let Some(topic) = topic.filter(|_| !validate_only) {
        match create(broker, caller, &topic).await {
            Ok(()) | Err((Kafka::TopicAlreadyExists, _)) => {}
            Err((_, why)) => warn!(
                group,
                topic,
                why,
                "cannot create the dead-letter topic of a new share group; its dead letters wait for that topic"
            ),
        }
    }
    Ok(())
}

/// Returns the name of a group's dead-letter topic. The id of a group can have characters that the name of a topic cannot.
fn dead_letter_topic(prefix: &str, group: &str) -> String {
    let prefix = if prefix.is_empty() { "dlq." } else { prefix };
    let name = prefix.chars().chain(group.chars()).take(NAME_LEN_MAX);
    name.map(|c| if common::is_name_char(c) { c } else { '-' })
        .collect()
}

async fn create(broker: &Broker, caller: &Caller, name: &str) -> Result<(), Refused> {
    let topic = Resource::topic(name);
    let may_create =
        caller.may(Operation::Create, topic) || caller.may(Operation::Create, Resource::CLUSTER);
    if !may_create || !caller.may(Operation::Write, topic) {
        return Err((
            Kafka::TopicAuthorizationFailed,
            "the user lacks Create or Write on it".into(),
        ));
    }
    let configs = [(DEAD_LETTER_ENABLE, "true"), ("cleanup.policy", "delete")];
    let wish = Wish {
        name: name.to_owned(),
        partitions: broker.config.get().num_partitions,
        replication_factor: auto_create::default_factor(broker),
        configs: configs
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        assignments: None,
    };
    let mut topics = NewTopics::new(broker);
    topics.add(wish, |partitions| {
        caller
            .mutate_partitions(partitions, true)
            .map_err(authorized::refused)
    })?;
    topics.create(Deadline::NONE).await.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use settings::share_groups::{KEYS, refuse};

    use super::*;
    use crate::topic_name;

    #[test]
    fn the_defaults_are_valid_for_each_group() {
        assert_eq!(dead_letter_topic("dlq.", "mailers"), "dlq.mailers");
        assert_eq!(dead_letter_topic("", "shop:büro"), "dlq.shop-b-ro");
        assert_eq!(
            topic_name::refuse(&dead_letter_topic("dlq.", &"g ".repeat(500))),
            None
        );
        for (name, value) in OF_NEW_QUEUES {
            let key = KEYS.iter().find(|key| key.name == name).unwrap();
            assert_eq!(refuse(key, value), None);
        }
    }
}

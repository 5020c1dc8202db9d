//! Decides whether a topic may get the dead letters of a group.

use std::sync::Arc;

use metadata::{Image, Topic};
use partition::TopicConfig;
use security::{Session, acl::Operation};
use settings::{
    Config,
    share_groups::{DEAD_LETTER_ENABLE, DEAD_LETTER_TOPIC, dead_letter_topic},
};

use crate::context::DeliveryContext;

/// The entry in the settings of a group that has the login of the user who has set its dead-letter topic, as JSON. Clients neither see nor set it.
pub const DEAD_LETTER_OWNER: &str = "chronos.share.dead.letter.owner";

/// Returns whether a topic is enabled for dead letters.
pub(crate) fn takes_dead_letters(topic: &Topic) -> bool {
    topic
        .configs
        .get(DEAD_LETTER_ENABLE)
        .is_some_and(|flag| flag.trim().eq_ignore_ascii_case("true"))
}

/// Returns a topic, or why it takes no dead letters.
pub fn check_dead_letter_topic<'a>(
    name: &str,
    image: &'a Image,
    config: &Config,
) -> Result<&'a Arc<Topic>, String> {
    let refuse = |why: &str| Err(format!("the dead-letter topic {name} {why}"));
    let Some(topic) = image.topics.get(name) else {
        return refuse(&format!(
            "does not exist; create it with {DEAD_LETTER_ENABLE}=true"
        ));
    };
    if !takes_dead_letters(topic) {
        return refuse(&format!(
            "is not enabled; set {DEAD_LETTER_ENABLE}=true for it"
        ));
    }
    if TopicConfig::resolve(&topic.configs, config)
        .compaction
        .is_some()
    {
        return refuse(
            "is compacted, so it would lose records with equal keys; set cleanup.policy=delete for it",
        );
    }
    Ok(topic)
}

/// Returns the topic that gets a group's dead letters from `source`; `None` if the group names none. Fails if it may not get them.
pub(super) fn topic_for(
    context: &DeliveryContext,
    group: &str,
    source: &str,
) -> Result<Option<Arc<Topic>>, String> {
    let image = context.store.metadata.image();
    let own = image.group_configs.get(group);
    let Some(name) = dead_letter_topic(own) else {
        return Ok(None);
    };
    if name == source {
        return Err(format!(
            "the group reads its own dead-letter topic {name}; set {DEAD_LETTER_TOPIC} to another one"
        ));
    }
    let set_up = format!(
        "chronosctl group setup {} --dead-letter-topic {name}",
        group.escape_debug()
    );
    if !image.topics.contains_key(name) {
        return Err(format!(
            "the dead-letter topic {name} does not exist; run {set_up}"
        ));
    }
    let owner =
        own.and_then(|own| serde_json::from_str::<Session>(own.get(DEAD_LETTER_OWNER)?).ok());
    for (operation, topic) in [(Operation::Write, name), (Operation::Read, source)] {
        if !owner
            .as_ref()
            .is_some_and(|owner| context.host.allows(owner, operation, topic))
        {
            return Err(format!(
                "the user who set {DEAD_LETTER_TOPIC} lacks {operation:?} on the topic {topic}; allow it, or let another user run {set_up}"
            ));
        }
    }
    check_dead_letter_topic(name, &image, &context.config.get())
        .cloned()
        .map(Some)
}

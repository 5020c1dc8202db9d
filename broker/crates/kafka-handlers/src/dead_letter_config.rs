//! Checks the settings `errors.deadletterqueue.*` of groups and topics (KIP-1191).

use std::collections::BTreeMap;

use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use delivery::{DEAD_LETTER_OWNER, check_dead_letter_topic};
use metadata::alter;
use security::acl::{Operation, Resource};
use settings::share_groups::{DEAD_LETTER_PREFIX, dead_letter_topic};

use super::{auto_create::Refused, topic_name};

/// Checks changes of the dead letters of a group that has these settings. Adds the caller, whose permissions apply to them from now on.
pub(super) async fn check_and_set_owner(
    broker: &Broker,
    caller: &Caller,
    (group, own): (&str, &BTreeMap<String, String>),
    changes: &mut BTreeMap<String, Option<String>>,
) -> Result<(), Refused> {
    if changes.remove(DEAD_LETTER_OWNER).flatten().is_some() {
        return Err((
            Kafka::InvalidConfig,
            format!("Unknown group config name: {DEAD_LETTER_OWNER}"),
        ));
    }
    if !changes
        .keys()
        .any(|name| name.starts_with("errors.deadletterqueue."))
    {
        return Ok(());
    }
    let mut after = own.clone();
    alter(&mut after, changes.clone());
    let mut owner = None;
    if let Some(topic) = dead_letter_topic(Some(&after)) {
        check_topic(broker, caller, group, topic).await?;
        owner = serde_json::to_string(caller.session()).ok();
    }
    changes.insert(DEAD_LETTER_OWNER.to_owned(), owner);
    Ok(())
}

async fn check_topic(
    broker: &Broker,
    caller: &Caller,
    group: &str,
    name: &str,
) -> Result<(), Refused> {
    let invalid = |why| Err((Kafka::InvalidConfig, why));
    let (config, image) = (broker.config.get(), broker.metadata.image());
    let prefix = config.text(DEAD_LETTER_PREFIX).0;
    if let Some(why) = topic_name::refuse(name) {
        return invalid(why);
    }
    if name.starts_with("__") || !name.starts_with(prefix) {
        return invalid(format!(
            "the name of a dead-letter topic must begin with '{prefix}' ({DEAD_LETTER_PREFIX}), and not with '__'"
        ));
    }
    let allowed = caller.check(Operation::Write, Resource::topic(name));
    allowed.map_err(|code| {
        (
            code,
            format!("setting the dead-letter topic {name} needs the permission Write on it"),
        )
    })?;
    match check_dead_letter_topic(name, &image, &config) {
        Ok(topic) if broker.share_state().is_known_to_read(group, topic.id).await => {
            invalid(format!(
                "the group reads the topic {name}, so it cannot get its dead letters; name another topic"
            ))
        }
        Ok(_) => Ok(()),
        Err(why) => invalid(why),
    }
}

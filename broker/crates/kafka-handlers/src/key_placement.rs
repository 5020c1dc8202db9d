//! Refuses the changes of a topic after which a cancel, a replacement or a resend would miss its record: more partitions, and another partitioner (ADR 37).

use std::collections::BTreeMap;

use common::{
    key_use::KeyUse,
    partitioner::{
        LEARNED_SETTING, PARTITIONER_SETTING, Partitioner, PartitionerSetting, Partitioners,
    },
    units::TopicId,
};
use data_plane::{
    Broker,
    api::error_code::{self, Kafka},
    key_placements::leaders::{self, InUse},
};
use metadata::{
    Command, KEY_PLACEMENT_LEVEL, MetadataError, Outcome, PlacementChange, Seal, Topic, alter,
};
use partition::held::KeysInUse;
use settings::topic_config::{self, PARTITION_CHECK};

use super::auto_create::Refused;

fn not_changed(error: &MetadataError) -> Refused {
    (error_code::of_metadata(error), error.to_string())
}

fn not_known(why: &str) -> Refused {
    let why = format!(
        "Cannot find out whether the topic has schedule keys or message ids ({why}). Try again when all its partitions are online."
    );
    (Kafka::RequestTimedOut, why)
}

/// Returns the kinds of schedule keys that a topic has.
fn kinds_of(keys: KeysInUse) -> Vec<&'static str> {
    let kinds = [
        (keys.has_held, "held records with schedule keys"),
        (keys.has_ended, "ended schedules"),
        (
            keys.has_undecided,
            "cancels or schedule keys in open transactions",
        ),
    ];
    kinds
        .into_iter()
        .filter_map(|(has, kind)| has.then_some(kind))
        .collect()
}

async fn propose(
    broker: &Broker,
    topic_id: TopicId,
    change: PlacementChange,
) -> Result<Outcome, Refused> {
    let proposed = broker
        .metadata
        .propose(Command::PlaceKeys { topic_id, change });
    proposed.await.map_err(|error| not_changed(&error))
}

/// Returns what a topic has in use. If `is_free` accepts that, also returns a seal which the topic keeps until its next schedule key or message id. A `dry_run`
/// seals nothing.
async fn survey(
    broker: &Broker,
    topic: TopicId,
    is_free: impl Fn(InUse) -> bool,
    dry_run: bool,
) -> Result<(InUse, Option<Seal>), Refused> {
    loop {
        let image = broker.metadata.image();
        let found = image.topic_by_id(topic).ok_or_else(|| {
            (
                Kafka::UnknownTopicOrPartition,
                "The topic was deleted.".to_owned(),
            )
        })?;
        let seal = found.key_placement.seal;
        let in_use = leaders::in_use(broker, topic)
            .await
            .map_err(|why| not_known(&why))?;
        if seal.is_some() || dry_run || !is_free(in_use) {
            return Ok((in_use, seal));
        }
        propose(broker, topic, PlacementChange::Seal).await?;
    }
}

/// Fails if more partitions would break a schedule key or a message id. Returns the seal that the topic must still have when it grows.
pub(super) async fn check_growth(
    broker: &Broker,
    topic: &Topic,
    dry_run: bool,
) -> Result<Option<Seal>, Refused> {
    if !topic_config::is_true(PARTITION_CHECK, &topic.configs, &broker.config.get()) {
        return Ok(None);
    }
    let broken = |in_use: InUse| {
        let mut kinds = kinds_of(in_use.keys);
        kinds.extend(in_use.has_message_ids.then_some("message ids of producers"));
        kinds
    };
    let (kinds, seal) = if broker.metadata.image().learns_partitioners() {
        let (in_use, seal) = survey(
            broker,
            topic.id,
            |in_use| broken(in_use).is_empty(),
            dry_run,
        )
        .await?;
        (broken(in_use), seal)
    } else {
        let has_schedules = leaders::has_schedules(broker, topic.id)
            .await
            .map_err(|why| not_known(&why))?;
        (
            Vec::from_iter(has_schedules.then_some("recurring schedules")),
            None,
        )
    };
    if kinds.is_empty() {
        return Ok(seal);
    }
    let why = format!(
        "The topic has {}. With more partitions, their keys would go to other partitions: cancels would miss, and replacements and resends would be delivered twice. Create a new topic, and move the held records with chronosctl schedule export and schedule import. To accept that risk instead, set {PARTITION_CHECK}=false.",
        kinds.join(", and ")
    );
    Err((Kafka::InvalidPartitions, why))
}

/// Fails if nodes of the last release would not understand these settings of a topic.
pub(super) fn check_level(broker: &Broker, own: &BTreeMap<String, String>) -> Result<(), Refused> {
    let image = broker.metadata.image();
    let is_new = |(name, value): &(&String, &String)| match name.as_str() {
        PARTITIONER_SETTING => !matches!(
            PartitionerSetting::of(value),
            PartitionerSetting::Any | PartitionerSetting::Named(Partitioner::Java)
        ),
        name => name == LEARNED_SETTING,
    };
    match own
        .iter()
        .find(is_new)
        .filter(|_| !image.learns_partitioners())
    {
        Some((name, value)) => (image
            .level
            .require(KEY_PLACEMENT_LEVEL, format_args!("{name}={value}")))
        .map_err(|error| (Kafka::InvalidConfig, error.to_string())),
        None => Ok(()),
    }
}

/// Lets the learned partitioners of a topic follow the `changes` of its settings, and takes their own change out of these. Fails if the topic holds keys that would
/// then lie in wrong partitions.
pub(super) async fn follow_settings(
    broker: &Broker,
    topic: &Topic,
    changes: &mut BTreeMap<String, Option<String>>,
    dry_run: bool,
) -> Result<(), Refused> {
    let wanted = changes.remove(LEARNED_SETTING);
    let wanted = wanted.map(|names| Partitioners::listed(&names.unwrap_or_default()));
    // Some tools send all values back that they have read.
    let wanted = wanted.filter(|wanted| *wanted != topic.key_placement.learned);
    let mut after = topic.clone();
    alter(&mut after.configs, changes.clone());
    let mut own = after.configs.clone();
    own.extend(wanted.map(|wanted| (LEARNED_SETTING.to_owned(), wanted.join(","))));
    check_level(broker, &own)?;
    let setting = after.partitioner_setting();
    let takes_partitioner = setting != topic.partitioner_setting()
        && setting != PartitionerSetting::Any
        && topic.partitions.len() > 1
        && broker.metadata.image().learns_partitioners();
    if wanted.is_none() && !takes_partitioner {
        return Ok(());
    }
    loop {
        let (in_use, seal) = survey(
            broker,
            topic.id,
            |in_use| kinds_of(in_use.keys).is_empty(),
            dry_run,
        )
        .await?;
        let kinds = kinds_of(in_use.keys);
        if !kinds.is_empty() {
            if wanted.is_some() {
                let why = format!(
                    "The topic has {}, which another partitioner would miss. Change {LEARNED_SETTING} when they are delivered or cancelled.",
                    kinds.join(", and ")
                );
                return Err((Kafka::InvalidConfig, why));
            }
            return learn_from_held(broker, &after, in_use.keys.partitioners, dry_run).await;
        }
        let Some(seal) = seal.filter(|_| !dry_run) else {
            return Ok(());
        };
        let learned = wanted.unwrap_or(Partitioners::ALL);
        if propose(broker, topic.id, PlacementChange::Reset { seal, learned }).await?
            != Outcome::Unsealed
        {
            return Ok(());
        }
    }
}

/// Teaches a topic with new settings the partitioners `of_held` keys. Fails if it would have none of them.
async fn learn_from_held(
    broker: &Broker,
    topic: &Topic,
    of_held: Partitioners,
    dry_run: bool,
) -> Result<(), Refused> {
    let is_checked = topic_config::is_true(PARTITION_CHECK, &topic.configs, &broker.config.get());
    if is_checked && (of_held & topic.partitioners()).non_empty().is_none() {
        let fit = of_held
            .non_empty()
            .map_or("no stock partitioner".to_owned(), |set| {
                format!("the partitioner {set}")
            });
        let why = format!(
            "The held schedule keys fit {fit}, so producers with the partitioner {} would miss them. Change {PARTITIONER_SETTING} when they are delivered or cancelled. To accept that risk instead, set {PARTITION_CHECK}=false.",
            topic.partitioners()
        );
        return Err((Kafka::InvalidConfig, why));
    }
    if dry_run {
        return Ok(());
    }
    let used = KeyUse {
        partitioners: of_held,
        ..KeyUse::NEUTRAL
    };
    let noted = broker
        .metadata
        .note_key_use((topic.id, topic.partitions.len()), used);
    noted.await.map_err(|error| not_changed(&error))
}

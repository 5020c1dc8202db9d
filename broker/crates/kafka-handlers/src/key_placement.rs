//! Refuses the changes of a topic after which a cancel, a replacement or a resend would miss its record: more partitions, and another partitioner (ADR 37).

use std::collections::BTreeMap;

use common::{
    partitioner::{
        LEARNED_SETTING, PARTITIONER_SETTING, Partitioner, PartitionerSetting, Partitioners,
    },
    record_defaults::TOMBSTONES_SETTING,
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

/// Returns the error for a change that has lost its seal.
pub(super) fn busy() -> Refused {
    let why = "Producers have sent schedule keys or message ids during the change. Stop them, and try again.";
    (Kafka::PolicyViolation, why.to_owned())
}

async fn in_use(broker: &Broker, topic: TopicId) -> Result<InUse, Refused> {
    let in_use = leaders::in_use(broker, topic).await;
    in_use.map_err(|why| not_known(&why))
}

/// Fails if `check` refuses what a topic has in use. Returns a seal which proves that result for as long as the topic keeps it. A `dry_run` seals nothing.
async fn check_and_seal(
    broker: &Broker,
    topic: TopicId,
    check: impl Fn(InUse) -> Result<(), Refused>,
    dry_run: bool,
) -> Result<Option<Seal>, Refused> {
    let seal = || {
        broker
            .metadata
            .image()
            .topic_by_id(topic)?
            .key_placement
            .seal
    };
    let before = seal();
    check(in_use(broker, topic).await?)?;
    if before.is_some() || dry_run {
        return Ok(before);
    }
    if propose(broker, topic, PlacementChange::Seal).await? == Outcome::NoSuchTopic {
        return Ok(None);
    }
    let sealed = seal().ok_or_else(busy)?;
    check(in_use(broker, topic).await?)?;
    Ok(Some(sealed))
}

/// Fails if more partitions would break a schedule key or a message id. Returns the seal that the topic must still have when it grows.
pub(super) async fn check_growth(
    broker: &Broker,
    topic: &Topic,
    dry_run: bool,
) -> Result<Option<Seal>, Refused> {
    // The topic of a pull job must follow its inbox.
    let is_pulled = broker.metadata.image().is_pulled(&topic.name);
    if is_pulled || !topic_config::is_true(PARTITION_CHECK, &topic.configs, &broker.config.get()) {
        return Ok(None);
    }
    if !broker.metadata.image().learns_partitioners() {
        let has_schedules = leaders::has_schedules(broker, topic.id).await;
        let has_schedules = has_schedules.map_err(|why| not_known(&why))?;
        return refuse_growth(has_schedules.then_some("recurring schedules").as_slice())
            .map(|()| None);
    }
    let check = |in_use: InUse| {
        let mut kinds = kinds_of(in_use.keys);
        kinds.extend(
            in_use
                .has_message_ids
                .then_some("message ids of producers within chronos.dedup.window.ms"),
        );
        refuse_growth(&kinds)
    };
    check_and_seal(broker, topic.id, check, dry_run).await
}

/// Fails if a topic has any of these kinds of names.
fn refuse_growth(kinds: &[&str]) -> Result<(), Refused> {
    if kinds.is_empty() {
        return Ok(());
    }
    let why = format!(
        "The topic has {}. With more partitions, their keys would go to other partitions: cancels would miss, and replacements and resends would be delivered twice. Wait until they are gone, or create a new topic, and move any held records with chronosctl schedule export and schedule import, whose option --partitioner names that of your producers. To accept that risk instead, set {PARTITION_CHECK}=false.",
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
        TOMBSTONES_SETTING => value.trim() == "store",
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
    let placement = topic.key_placement;
    let wanted = wanted.and_then(|names| {
        let is_reset_after_growth = names.is_none() && placement.earlier_partitions > 0;
        let wanted = Partitioners::listed(&names.unwrap_or_default());
        // Some tools send all values back that they have read.
        (is_reset_after_growth || wanted != placement.learned).then_some(wanted)
    });
    let mut after = topic.clone();
    alter(&mut after.configs, changes.clone());
    let mut own = after.configs.clone();
    own.extend(wanted.map(|wanted| (LEARNED_SETTING.to_owned(), wanted.join(","))));
    check_level(broker, &own)?;
    let setting = after.partitioner_setting();
    if let Some(learned) = wanted {
        return reset(broker, topic.id, learned, dry_run).await;
    }
    let takes_partitioner =
        setting != topic.partitioner_setting() && setting != PartitionerSetting::Any;
    if takes_partitioner
        && topic.partitions.len() > 1
        && broker.metadata.image().learns_partitioners()
    {
        learn_from_held(broker, (topic, &after), dry_run).await?;
    }
    Ok(())
}

/// Gives a topic other learned partitioners. Fails if it has schedule keys.
async fn reset(
    broker: &Broker,
    topic: TopicId,
    learned: Partitioners,
    dry_run: bool,
) -> Result<(), Refused> {
    let check = |in_use: InUse| match kinds_of(in_use.keys).join(", and ") {
        kinds if kinds.is_empty() => Ok(()),
        kinds => Err((
            Kafka::InvalidConfig,
            format!(
                "The topic has {kinds}, which another partitioner would miss. Change {LEARNED_SETTING} when they are delivered or cancelled."
            ),
        )),
    };
    let seal = check_and_seal(broker, topic, check, dry_run).await?;
    if !dry_run
        && propose(broker, topic, PlacementChange::Reset { seal, learned }).await?
            == Outcome::Unsealed
    {
        return Err(busy());
    }
    Ok(())
}

/// Lets a topic with a new partitioner setting learn anew from its held keys. Fails if they do not fit that setting.
async fn learn_from_held(
    broker: &Broker,
    (before, topic): (&Topic, &Topic),
    dry_run: bool,
) -> Result<(), Refused> {
    let keys = in_use(broker, topic.id).await?.keys;
    let mut of_held = keys.partitioners;
    // The sample lacks the keys of open transactions, and a few keys rule out less than the topic has required so far.
    if keys.has_undecided
        || (keys != KeysInUse::NONE && before.partitioner_setting() != PartitionerSetting::Any)
    {
        of_held = (of_held & before.partitioners())
            .non_empty()
            .unwrap_or(of_held);
    }
    let wanted = topic.partitioner_setting().partitioners(Partitioners::ALL);
    let fitting = (of_held & wanted).non_empty();
    if fitting.is_none()
        && topic_config::is_true(PARTITION_CHECK, &topic.configs, &broker.config.get())
    {
        let fit = of_held
            .non_empty()
            .map_or("no single stock partitioner".to_owned(), |set| {
                format!("the partitioner {set}")
            });
        let why = format!(
            "The held schedule keys fit {fit}, so producers would miss them. Change {PARTITIONER_SETTING} when they are delivered or cancelled. To accept that risk instead, set {PARTITION_CHECK}=false."
        );
        return Err((Kafka::InvalidConfig, why));
    }
    if let Some(learned) =
        fitting.filter(|learned| !dry_run && *learned != topic.key_placement.learned)
    {
        propose(
            broker,
            topic.id,
            PlacementChange::Reset {
                seal: None,
                learned,
            },
        )
        .await?;
    }
    Ok(())
}

//! Changes settings: the common part of AlterConfigs and IncrementalAlterConfigs. Source: Apache Kafka,
//! `ConfigurationControlManager`, `ConfigAdminManager`, `DynamicBrokerConfig`.

use std::{collections::BTreeMap, sync::Arc};

use common::work_queue::QUEUE_DEFAULTS;
use data_plane::{
    Broker,
    api::error_code::{self, Kafka},
    auth::Caller,
};
use kafka_compat::protocol::protocol::StrBytes;
use metadata::{Command, Outcome, Topic, alter};
use security::acl::{Operation, Resource};
use settings::{
    Config, Kind, find_key, nearest,
    share_groups::{DELETED, OFFSET_RESET},
    topic_config,
};

use super::{
    authorized, auto_create::Refused, broker_logger, client_metrics_config, dead_letter_config,
    group_config, key_placement, repeated::repeated, topic_name, work_queue,
};

/// Resource types of Kafka's protocol.
pub(super) const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;
pub(super) const BROKER_LOGGER: i8 = 8;
pub(super) const CLIENT_METRICS: i8 = 16;
pub(super) const GROUP: i8 = 32;

/// The most bytes of the settings of one topic, broker, group or subscription. Each node keeps them in its memory.
pub const SETTINGS_BYTES_MAX: usize = 64 << 10;
/// The most bytes of the names and settings of all groups, and of all subscriptions. They need not exist, so nothing else limits their number.
pub const ALL_SETTINGS_BYTES_MAX: usize = 4 << 20;

fn size(settings: &BTreeMap<String, String>) -> usize {
    settings
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum()
}

/// Fails if the settings of a resource are too large for the metadata.
pub(super) fn check_size(settings: &BTreeMap<String, String>) -> Result<(), Refused> {
    match size(settings) {
        ..=SETTINGS_BYTES_MAX => Ok(()),
        bytes => Err((
            Kafka::InvalidConfig,
            format!(
                "The configs of a resource may have {SETTINGS_BYTES_MAX} bytes together, but they have {bytes}."
            ),
        )),
    }
}

/// New values by key; `None` restores the default.
pub(super) type Changes = BTreeMap<String, Option<String>>;

/// Checks whether the client may describe or alter the settings of a resource. Those of brokers, loggers and client metrics belong to the
/// cluster.
pub(super) fn authorize(
    caller: &Caller,
    operation: Operation,
    resource_type: i8,
    name: &str,
) -> Result<(), Refused> {
    let resource = match resource_type {
        TOPIC => Resource::topic(name),
        GROUP => Resource::group(name),
        _ => Resource::CLUSTER,
    };
    caller
        .check(operation, resource)
        .map_err(authorized::refused)
}

/// Checks whether the client may control forward jobs, if it changes a setting of a broker that defines one. Such a job can send all topics and
/// the files of the node to any address.
fn authorize_forward_job(
    caller: &Caller,
    before: &BTreeMap<String, String>,
    changes: &Changes,
) -> Result<(), Refused> {
    let defines_job =
        |key: &str| key.starts_with("forward.") && !key.starts_with("forward.retention.");
    // AlterConfigs has to repeat the settings that it keeps.
    let mut changed = changes
        .iter()
        .filter(|(key, new)| before.get(*key) != new.as_ref());
    let Some((key, _)) = changed.find(|(key, _)| defines_job(key)) else {
        return Ok(());
    };
    let allowed = caller.check(Operation::Alter, Resource::CLUSTER);
    allowed.map_err(|code| {
        let why = format!(
            "Cluster authorization failed: {key} defines a forward job, so setting or deleting it needs the permission Alter on the cluster."
        );
        (code, why)
    })
}

/// A resource whose settings are changed.
pub(super) enum Target {
    /// A topic.
    Topic(Arc<Topic>),
    /// A broker, or all brokers if the name is empty.
    Broker(String),
    /// A group, which need not exist.
    Group(String),
    /// A client metrics subscription, which exists while it has settings.
    ClientMetrics(String),
    /// This node's loggers.
    Loggers,
}

impl Target {
    /// Finds the resource that a request names.
    pub(super) fn find(broker: &Broker, resource_type: i8, name: &str) -> Result<Self, Refused> {
        let is_this = name.parse() == Ok(broker.node_id);
        match resource_type {
            TOPIC if name.is_empty() => Err((
                Kafka::InvalidRequest,
                "Default topic resources are not allowed.".to_owned(),
            )),
            TOPIC => {
                if let Some(why) = topic_name::refuse(name) {
                    return Err((Kafka::InvalidTopicException, why));
                }
                let image = broker.metadata.image();
                let topic = image.topics.get(name).cloned();
                topic.map(Self::Topic).ok_or_else(|| {
                    let why = format!("The topic '{name}' does not exist.");
                    (Kafka::UnknownTopicOrPartition, why)
                })
            }
            BROKER if name.is_empty() || is_this => Ok(Self::Broker(name.to_owned())),
            BROKER_LOGGER if is_this => Ok(Self::Loggers),
            BROKER | BROKER_LOGGER => Err((
                Kafka::InvalidRequest,
                format!(
                    "Unexpected broker id, expected {}, but received {name}",
                    broker.node_id
                ),
            )),
            GROUP if name.is_empty() => Err((
                Kafka::InvalidRequest,
                "Default group resources are not allowed.".to_owned(),
            )),
            GROUP => Ok(Self::Group(name.to_owned())),
            CLIENT_METRICS if name.is_empty() => Err((
                Kafka::InvalidRequest,
                "Subscription name can't be empty".to_owned(),
            )),
            CLIENT_METRICS => Ok(Self::ClientMetrics(name.to_owned())),
            other => Err((
                Kafka::InvalidRequest,
                format!("Unexpected resource type {other}"),
            )),
        }
    }

    /// Returns the settings that are set for the resource itself.
    pub(super) fn own(&self, broker: &Broker) -> BTreeMap<String, String> {
        let image = broker.metadata.image();
        let own = match self {
            Self::Topic(topic) => Some(&topic.configs),
            Self::Broker(name) => image.broker_configs.get(name),
            Self::Group(name) => image.group_configs.get(name),
            Self::ClientMetrics(name) => image.client_metrics_configs.get(name),
            Self::Loggers => None,
        };
        own.cloned().unwrap_or_default()
    }

    /// Returns the resource's own settings after the changes.
    fn own_after(&self, broker: &Broker, changes: &Changes) -> BTreeMap<String, String> {
        let mut own = self.own(broker);
        alter(&mut own, changes.clone());
        own
    }

    /// Returns the value of a setting that is a list; `None` for other settings.
    pub(super) fn list_value(&self, key: &str, config: &Config) -> Option<String> {
        match self {
            Self::Topic(topic) => topic_config::list_value(key, &topic.configs, config),
            Self::Broker(_) => {
                let row = find_key(key)?;
                matches!(row.kind, Kind::ListOf(_)).then(|| config.text(key).0.to_owned())
            }
            // As in Kafka, this includes client metrics settings that are lists.
            Self::Group(_) | Self::ClientMetrics(_) | Self::Loggers => None,
        }
    }

    /// Fails if the changes make the metadata too large. Settings above a limit can always shrink.
    pub(super) fn check_growth(&self, broker: &Broker, changes: &Changes) -> Result<(), Refused> {
        let after = self.own_after(broker, changes);
        if size(&after) <= size(&self.own(broker)) {
            return Ok(());
        }
        check_size(&after)?;
        let image = broker.metadata.image();
        let (all, kind) = match self {
            Self::Group(_) => (&image.group_configs, "groups"),
            Self::ClientMetrics(_) => (&image.client_metrics_configs, "subscriptions"),
            Self::Topic(_) | Self::Broker(_) | Self::Loggers => return Ok(()),
        };
        let bytes: usize = all.iter().map(|(name, own)| name.len() + size(own)).sum();
        if bytes < ALL_SETTINGS_BYTES_MAX {
            return Ok(());
        }
        let why = format!(
            "The names and configs of all {kind} may have {ALL_SETTINGS_BYTES_MAX} bytes together; delete some."
        );
        Err((Kafka::PolicyViolation, why))
    }

    fn check(&self, broker: &Broker, changes: &Changes) -> Result<(), Refused> {
        self.check_growth(broker, changes)?;
        match self {
            Self::Topic(_) => {
                let after = self.own_after(broker, changes);
                let is_changed = |name: &str| changes.contains_key(name);
                topic_config::validate_changed(&after, is_changed, &broker.config.get())
                    .map_err(|why| (Kafka::InvalidConfig, why))
            }
            Self::Broker(name) => {
                check_broker(changes)?;
                // A value that conflicts with other settings would keep the node from applying any setting.
                let mut changed = broker.metadata.image().broker_configs.clone();
                changed.insert(name.clone(), self.own_after(broker, changes));
                let names: Vec<&str> = changes.keys().map(String::as_str).collect();
                let holds = broker.config.check(&changed, &names);
                holds.map_err(|why| (Kafka::InvalidRequest, why.to_string()))
            }
            Self::Group(_) => {
                group_config::check(&self.own_after(broker, changes), &broker.config.get())
            }
            Self::ClientMetrics(_) => {
                client_metrics_config::check(&self.own_after(broker, changes))
            }
            Self::Loggers => broker_logger::check(changes),
        }
    }
}

fn check_broker(changes: &Changes) -> Result<(), Refused> {
    let (mut fixed, mut invalid) = (Vec::new(), None);
    for (name, value) in changes {
        // Any setting may be deleted, even one that does not exist.
        let Some(value) = value else { continue };
        let Some(key) = find_key(name) else {
            let hint = nearest(name).map(|key| format!("; did you mean {key}?"));
            let why = format!(
                "Unknown broker config name: {name}{}",
                hint.unwrap_or_default()
            );
            return Err((Kafka::InvalidRequest, why));
        };
        if !key.dynamic {
            fixed.push(name.as_str());
            continue;
        }
        let refused = key.refuse_change(value);
        let in_words =
            |why: String| format!("Invalid value {value} for configuration {name}: {why}");
        invalid = invalid.or_else(|| refused.map(in_words));
    }
    if !fixed.is_empty() {
        let fixed = fixed.join(", ");
        invalid = Some(format!(
            "Cannot update these configs dynamically: [{fixed}]"
        ));
    }
    invalid.map_or(Ok(()), |why| Err((Kafka::InvalidRequest, why)))
}

/// Changes the resources of a request. `name` returns the type and the name of a resource; `decide` returns the changes, from the
/// resource's part of the request and its present state.
///
/// Returns an error code, 0 for success, and a message for each resource.
pub(super) async fn change_all<R>(
    broker: &Broker,
    caller: &Caller,
    resources: &[R],
    name: fn(&R) -> (i8, &str),
    validate_only: bool,
    decide: impl Fn(&R, &Target) -> Result<Changes, Refused>,
) -> Vec<(i16, Option<StrBytes>)> {
    // APPEND, SUBTRACT and the checks start from the current values, which another node may have changed a moment ago.
    if resources.iter().any(|r| name(r).0 != BROKER_LOGGER) {
        broker.catch_up().await;
    }
    let repeated = repeated(resources.iter().map(name));
    let mut results = Vec::with_capacity(resources.len());
    for resource in resources {
        let name = name(resource);
        let changed = if repeated.contains(&name) {
            let why = "Each resource must appear at most once.".to_owned();
            Err((Kafka::InvalidRequest, why))
        } else {
            let decide = |target: &Target| decide(resource, target);
            loop {
                let changed = change(broker, caller, name, validate_only, &decide).await;
                // A topic that another node has deleted and created again has a new id.
                let is_unknown = matches!(changed, Err((Kafka::UnknownTopicOrPartition, _)));
                if !is_unknown || !broker.metadata.image().topics.contains_key(name.1) {
                    break changed;
                }
            }
        };
        results.push(match changed {
            Ok(()) => (0, None),
            Err((code, why)) => (code.code(), Some(StrBytes::from_string(why))),
        });
    }
    results
}

async fn change(
    broker: &Broker,
    caller: &Caller,
    (resource_type, name): (i8, &str),
    validate_only: bool,
    decide: impl FnOnce(&Target) -> Result<Changes, Refused>,
) -> Result<(), Refused> {
    authorize(caller, Operation::AlterConfigs, resource_type, name)?;
    let _locked = broker.metadata.lock_settings().await;
    let target = Target::find(broker, resource_type, name)?;
    let mut changes = decide(&target)?;
    let before = target.own(broker);
    if matches!(target, Target::Broker(_)) {
        authorize_forward_job(caller, &before, &changes)?;
    }
    let is_group = matches!(target, Target::Group(_));
    let wants_defaults = is_group
        && changes
            .remove(QUEUE_DEFAULTS)
            .flatten()
            .is_some_and(|flag| flag == "true");
    target.check(broker, &changes)?;
    if is_group {
        dead_letter_config::check_and_set_owner(broker, caller, (name, &before), &mut changes)
            .await?;
    }
    if is_group && before.contains_key(DELETED) && changes.contains_key(OFFSET_RESET) {
        changes.insert(DELETED.to_owned(), None);
    }
    if wants_defaults && work_queue::is_new(broker, name).await? {
        Box::pin(work_queue::add_defaults(
            broker,
            caller,
            name,
            &mut changes,
            validate_only,
        ))
        .await?;
    }
    let described = changes.iter().map(|(key, new)| {
        let is_secret = find_key(key).is_some_and(|key| matches!(key.kind, Kind::Secret));
        let shown = |value: Option<&String>| {
            value
                .map_or(
                    "default",
                    |value| if is_secret { "[hidden]" } else { value },
                )
                .to_owned()
        };
        format!(
            "{key}: {} -> {}",
            shown(before.get(key)),
            shown(new.as_ref())
        )
    });
    let described = format!(
        "settings of {name:?}: {}",
        described.collect::<Vec<_>>().join(", ")
    );
    if let Target::Topic(topic) = &target {
        key_placement::follow_settings(broker, topic, &mut changes, validate_only).await?;
    }
    if validate_only {
        return Ok(());
    }
    let command = match target {
        Target::Topic(topic) => Command::AlterTopicConfig {
            topic_id: topic.id,
            changes,
        },
        Target::Broker(broker) => Command::AlterBrokerConfig { broker, changes },
        Target::Group(group) => Command::AlterGroupConfig { group, changes },
        Target::ClientMetrics(subscription) => Command::AlterClientMetricsConfig {
            subscription,
            changes,
        },
        Target::Loggers => {
            // The change may turn off the audit log.
            caller.audit(&described);
            return broker_logger::set(&broker.loggers, &changes);
        }
    };
    match broker.change_metadata(command).await {
        Ok(Outcome::NoSuchTopic) => Err((
            Kafka::UnknownTopicOrPartition,
            format!("The topic '{name}' does not exist."),
        )),
        Ok(_) => {
            caller.audit(&described);
            Ok(())
        }
        Err(error) => Err((error_code::of_metadata(&error), error.to_string())),
    }
}

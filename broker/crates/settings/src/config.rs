//! The settings of the node, typed.

use std::{collections::BTreeMap, path::PathBuf, str::FromStr, sync::Arc, time::Duration};

use common::{header_aliases::Alias, units::NodeId};
use recurrence::Zones;
use security::secret::Secret;

use crate::{
    AccessConfig, BackupConfig, CleanerConfig, ClusterConfig, ConfigEntry, ConfigError,
    ConsoleConfig, DELIVERIES_PAUSED, ForwardConfig, GroupConfig, Key, Kind, Layer, Listeners,
    Loaded, Overrides, Synonym, TransactionConfig, find_key, keys,
    shared_names::{DEFAULT_REPLICAS, NUM_PARTITIONS, RETENTION_MS, ROLL_MS, SettingValues},
    source,
    throttles::CopyRates,
};

/// The settings of the node, parsed and checked. The comment of each field names the setting.
#[derive(Clone, Debug)]
pub struct Config {
    /// `listeners`, `grpc.listen`, `http.listen`, and their protection.
    pub listeners: Listeners,
    /// `console.*`; `None` if the console is turned off.
    pub console: Option<ConsoleConfig>,
    /// `schema.registry.url`
    pub schema_registry_url: Option<String>,
    /// `schema.registry.basic.auth.user.info`
    pub schema_registry_login: Option<Secret>,
    /// ACLs, quotas and the first user.
    pub access: AccessConfig,
    /// `log.cleaner.*`
    pub cleaner: CleanerConfig,
    /// `cluster.*`; `None` if the node runs alone.
    pub cluster: Option<ClusterConfig>,
    /// `broker.rack`
    pub rack: Option<String>,
    /// The limits of copies to and from this node.
    pub copy_rates: CopyRates,
    /// [`DELIVERIES_PAUSED`]
    pub deliveries_paused: bool,
    /// `backup.*`
    pub backup: BackupConfig,
    /// `forward.*`
    pub forward: ForwardConfig,
    /// The job that `pull.*` defines: its id and its options.
    pub pull_job: Option<(String, crate::ForwardOptions)>,
    /// `group.*`, `offset.*`, `offsets.*`
    pub groups: GroupConfig,
    /// `transaction.*`, `transactional.*`
    pub transactions: TransactionConfig,
    /// `node.id`
    pub node_id: NodeId,
    /// `log.dirs`
    pub data_dir: PathBuf,
    /// `num.partitions`
    pub num_partitions: i32,
    /// `default.replication.factor`
    pub default_replication_factor: i16,
    /// `auto.create.topics.enable`
    pub auto_create_topics_enable: bool,
    /// `delete.topic.enable`
    pub delete_topic_enable: bool,
    /// `socket.request.max.bytes`
    pub socket_request_max_bytes: usize,
    /// `max.connections`
    pub max_connections: usize,
    /// `max.connections.per.ip`
    pub max_connections_per_ip: usize,
    /// `max.connections.per.ip.overrides`
    pub max_connections_overrides: Overrides,
    /// `queued.max.request.bytes`; `None` if the memory of the node decides.
    pub queued_max_request_bytes: Option<usize>,
    /// `socket.listen.backlog.size`
    pub listen_backlog: u32,
    /// `max.incremental.fetch.session.cache.slots`
    pub fetch_session_slots: usize,
    /// `connections.max.idle.ms`
    pub connections_max_idle: Duration,
    /// `fetch.max.bytes`
    pub fetch_max_bytes: usize,
    /// `max.request.partition.size.limit`
    pub max_request_partition_size_limit: usize,
    /// `log.roll.ms`, or `log.roll.hours` if it is unset.
    pub segment_ms: i64,
    /// `log.retention.ms`, or `log.retention.minutes` if it is unset, or `log.retention.hours`; -1 for no limit.
    pub retention_ms: i64,
    /// `log.retention.check.interval.ms`
    pub retention_check_interval: Duration,
    /// `producer.id.expiration.ms`
    pub producer_id_expiration_ms: i64,
    /// `flush.interval.ms`
    pub flush_interval: Duration,
    /// `flush.journal.bytes`
    pub flush_journal_bytes: u64,
    /// `log.flush.offset.checkpoint.interval.ms`
    pub checkpoint_interval: Duration,
    /// `dedup.index.interval.ms`
    pub dedup_index_interval: Duration,
    /// `log.scrub.interval.ms`
    pub scrub_interval: Duration,
    /// `log.scrub.bytes.per.second`
    pub scrub_bytes_per_second: u64,
    /// `schedule.max.delay.ms`
    pub schedule_max_delay_ms: i64,
    /// `schedule.header.aliases`
    pub schedule_header_aliases: Arc<[Alias]>,
    /// `schedule.zoneinfo.dir`
    pub zones: Zones,
    loaded: Loaded,
    /// The agreed values of the cluster that differ from those of this node.
    agreed: SettingValues,
}

impl Config {
    /// Parses the settings and checks whether they contradict each other.
    pub fn new(loaded: Loaded) -> Result<Self, ConfigError> {
        let l = &loaded;
        let node_id = l.number("node.id")?;
        let listeners = Listeners::read(l)?;
        Ok(Self {
            node_id,
            console: ConsoleConfig::read(l, &listeners)?,
            schema_registry_url: crate::console::origin(l, "schema.registry.url")?
                .map(|_| l.text("schema.registry.url").into()),
            schema_registry_login: l
                .given("schema.registry.basic.auth.user.info")
                .map(Secret::new),
            listeners,
            access: AccessConfig::read(l)?,
            data_dir: l.folder("log.dirs")?,
            num_partitions: l.number("num.partitions")?,
            default_replication_factor: l.number("default.replication.factor")?,
            auto_create_topics_enable: l.flag("auto.create.topics.enable")?,
            delete_topic_enable: l.flag("delete.topic.enable")?,
            socket_request_max_bytes: l.number("socket.request.max.bytes")?,
            max_connections: l.number("max.connections")?,
            max_connections_per_ip: l.number("max.connections.per.ip")?,
            max_connections_overrides: overrides(l)?,
            queued_max_request_bytes: l.number::<i64>("queued.max.request.bytes")?.try_into().ok(),
            listen_backlog: l.number("socket.listen.backlog.size")?,
            fetch_session_slots: l.number("max.incremental.fetch.session.cache.slots")?,
            connections_max_idle: l.millis("connections.max.idle.ms")?,
            fetch_max_bytes: l.number("fetch.max.bytes")?,
            max_request_partition_size_limit: l.number("max.request.partition.size.limit")?,
            segment_ms: match l.optional("log.roll.ms")? {
                Some(ms) => ms,
                None => l.number::<i64>("log.roll.hours")?.saturating_mul(HOUR_MS),
            },
            retention_ms: retention(l)?,
            retention_check_interval: l.millis("log.retention.check.interval.ms")?,
            producer_id_expiration_ms: l.number("producer.id.expiration.ms")?,
            flush_interval: l.millis("flush.interval.ms")?,
            flush_journal_bytes: journal_bytes(l)?,
            dedup_index_interval: l.millis("dedup.index.interval.ms")?,
            checkpoint_interval: l.millis("log.flush.offset.checkpoint.interval.ms")?,
            scrub_interval: l.millis("log.scrub.interval.ms")?,
            scrub_bytes_per_second: l.number("log.scrub.bytes.per.second")?,
            schedule_max_delay_ms: l.number("schedule.max.delay.ms")?,
            schedule_header_aliases: aliases(l)?,
            zones: zones(l)?,
            groups: GroupConfig::read(l)?,
            transactions: TransactionConfig::read(l)?,
            cleaner: CleanerConfig::read(l)?,
            forward: ForwardConfig::read(l)?,
            pull_job: crate::pull::job(l)?,
            cluster: ClusterConfig::read(l)?,
            rack: Some(l.text("broker.rack").to_owned()).filter(|rack| !rack.is_empty()),
            copy_rates: CopyRates::read(l)?,
            deliveries_paused: l.flag(DELIVERIES_PAUSED)?,
            backup: BackupConfig::read(l)?,
            loaded,
            agreed: SettingValues::new(),
        })
    }

    /// Returns the value and the source of each setting.
    pub fn effective(&self) -> &Loaded {
        &self.loaded
    }

    /// Returns these settings with the changes by clients, for `all` nodes and for `this` one.
    pub fn with_dynamic(
        &self,
        all: &BTreeMap<String, String>,
        this: &BTreeMap<String, String>,
    ) -> Result<Self, ConfigError> {
        Self::new(self.loaded.with_dynamic(all, this))
    }

    /// Returns these settings with the `agreed` values of the cluster in place of those of the node's `file`.
    pub(super) fn with_agreed(mut self, file: &Self, agreed: &SettingValues) -> Self {
        let own = file.shared_values();
        self.agreed.clone_from(agreed);
        self.agreed
            .retain(|name, value| own.get(name).is_some_and(|own| own != value));
        self.retention_ms = self.parsed(RETENTION_MS).unwrap_or(self.retention_ms);
        self.segment_ms = self.parsed(ROLL_MS).unwrap_or(self.segment_ms);
        self.num_partitions = self.parsed(NUM_PARTITIONS).unwrap_or(self.num_partitions);
        self.default_replication_factor = self
            .parsed(DEFAULT_REPLICAS)
            .unwrap_or(self.default_replication_factor);
        self
    }

    fn parsed<T: FromStr>(&self, key: &str) -> Option<T> {
        self.text(key).0.parse().ok()
    }

    /// Returns all values of a setting as they were given. The first one is in force.
    fn layers(&self, key: &str) -> Vec<(&str, Layer)> {
        let mut layers: Vec<_> = self.loaded.layers(key).collect();
        if let Some(agreed) = self.agreed.get(key) {
            layers.retain(|(_, layer)| !matches!(layer, Layer::File | Layer::Env | Layer::Flag));
            let is_list = find_key(key).is_some_and(|key| matches!(key.kind, Kind::ListOf(_)));
            if is_list || !agreed.is_empty() {
                let above_default = layers.len().saturating_sub(1);
                layers.insert(above_default, (agreed.as_str(), Layer::File));
            }
        }
        layers
    }

    /// Returns whether all settings have the same values.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.loaded.iter().eq(other.loaded.iter()) && self.agreed == other.agreed
    }

    /// Returns all settings for DescribeConfigs.
    pub fn describe(&self) -> Vec<ConfigEntry> {
        let of_listeners = self
            .loaded
            .of_listeners()
            .filter_map(|(name, _)| Some((name, find_key(name)?)));
        let all = keys().map(|key| (key.name, key)).chain(of_listeners);
        all.map(|(name, key)| self.entry(name, key)).collect()
    }

    fn entry(&self, name: &str, key: &Key) -> ConfigEntry {
        // As in Kafka, secrets have no value.
        let sensitive = self.loaded.is_secret(name);
        let shown = |value: &str| {
            let unset = value.is_empty() && matches!(key.kind, Kind::LongOrUnset(..));
            (!unset && !sensitive).then(|| value.to_owned())
        };
        let (value, layer) = self.text(name);
        let synonyms = self.layers(name).into_iter().filter_map(|(value, layer)| {
            shown(value).map(|value| Synonym {
                name: name.to_owned(),
                value: Some(value),
                source: source_of(layer),
            })
        });
        ConfigEntry {
            name: name.to_owned(),
            value: shown(value),
            read_only: !key.dynamic,
            source: source_of(layer),
            sensitive,
            synonyms: synonyms.collect(),
            kind: key.kind,
            doc: key.doc.to_owned(),
        }
    }

    /// Returns all values of a setting for DescribeConfigs. The first one is in force.
    pub fn synonyms(&self, name: &str) -> Vec<Synonym> {
        find_key(name).map_or_else(Vec::new, |key| self.entry(name, key).synonyms)
    }

    /// Returns the value in force of a setting as text, and its source.
    pub fn text(&self, key: &str) -> (&str, Layer) {
        let own = self.loaded.get(key);
        if own.1 >= Layer::DynamicDefault || !self.agreed.contains_key(key) {
            return own;
        }
        self.layers(key).first().copied().unwrap_or(own)
    }
}

const HOUR_MS: i64 = 3_600_000;
const MINUTE_MS: i64 = 60_000;

/// Returns Kafka's number for a source of values.
fn source_of(layer: Layer) -> i8 {
    match layer {
        Layer::Default => source::DEFAULT,
        Layer::File | Layer::Env | Layer::Flag => source::STATIC_BROKER,
        Layer::DynamicDefault => source::DYNAMIC_DEFAULT_BROKER,
        Layer::DynamicBroker => source::DYNAMIC_BROKER,
    }
}

/// Returns `flush.journal.bytes`. A journal that is smaller than a few group commits would always be full.
fn journal_bytes(l: &Loaded) -> Result<u64, ConfigError> {
    const LEAST: u64 = 8 << 20;
    let bytes = l.number("flush.journal.bytes")?;
    if bytes > 0 && bytes < LEAST {
        let allowed = format!("expected 0, or at least {LEAST}");
        return Err(l.invalid("flush.journal.bytes", &allowed));
    }
    Ok(bytes)
}

fn retention(l: &Loaded) -> Result<i64, ConfigError> {
    let in_ms = |n: i64, unit: i64| if n < 0 { -1 } else { n.saturating_mul(unit) };
    if let Some(ms) = l.optional("log.retention.ms")? {
        return Ok(ms);
    }
    if let Some(minutes) = l.optional("log.retention.minutes")? {
        return Ok(in_ms(minutes, MINUTE_MS));
    }
    Ok(in_ms(l.number("log.retention.hours")?, HOUR_MS))
}

fn aliases(l: &Loaded) -> Result<Arc<[Alias]>, ConfigError> {
    let key = "schedule.header.aliases";
    let list = Alias::list(l.text(key)).map_err(|why| l.invalid(key, &why))?;
    Ok(list.into())
}

fn zones(l: &Loaded) -> Result<Zones, ConfigError> {
    let key = "schedule.zoneinfo.dir";
    match l.text(key) {
        "" => Ok(Zones::bundled()),
        dir => Zones::from_dir(dir.as_ref()).map_err(|why| l.invalid(key, &why)),
    }
}

fn overrides(l: &Loaded) -> Result<Overrides, ConfigError> {
    let key = "max.connections.per.ip.overrides";
    Overrides::parse(l.text(key))
        .ok_or_else(|| l.invalid(key, "expected a comma-separated list of HOST:COUNT"))
}

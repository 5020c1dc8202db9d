//! `chronosctl group setup`: changes and shows the settings of a share group.

use std::{process::ExitCode, time::Duration};

use admin_client::{
    key_value::{key_value, refuse_repeated},
    time,
    wire::{self, Cluster, Code, create_topic},
};
use anyhow::{Context, ensure};
use clap::{Args, builder::NonEmptyStringValueParser};
use common::work_queue::QUEUE_DEFAULTS;
use jiff::{SignedDuration, Span, Timestamp, tz::TimeZone};
use kafka_protocol::{
    error::ResponseError as Kafka,
    messages::{
        IncrementalAlterConfigsRequest,
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
    },
};
use output::{Format, escape};
use security::acl::{Operation, Resource};

use super::{
    Target, described,
    seek::{self, Goal},
    waits,
};
use crate::commands::settings::{self, SettingRow};

const OFFSET_RESET: &str = "share.auto.offset.reset";
pub(super) const PAUSED: &str = "chronos.share.paused";
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The prefixes of the settings that apply to share groups.
const PREFIXES: [&str; 3] = ["share.", "chronos.share.", "errors."];
/// Operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// The options of `chronosctl group setup`.
#[derive(Debug, Args)]
pub struct SetupArgs {
    /// The share group. If you set anything, a new one begins at the first record, reads committed records, backs off from 1s on, and gets the dead-letter topic dlq.GROUP
    pub group: String,
    /// A topic whose records the group gets, even those from before its first fetch: from the first record on, unless --from says otherwise; may be given several times
    #[arg(short, long)]
    pub topic: Vec<String>,
    /// How many records of one key are processed at the same time: 1 keeps their order, 0 is no limit
    #[arg(long, value_name = "N")]
    pub per_key: Option<u32>,
    /// Most records that a Kafka client gets in one fetch; it must finish all of them within the time of --lock
    #[arg(long, value_name = "N")]
    pub per_fetch: Option<u32>,
    /// Where the group begins in a topic that it has not read yet: earliest, latest, or an age such as 1h
    #[arg(long, value_name = "PLACE", value_parser = offset_reset)]
    pub from: Option<String>,
    /// Hand out no records of open or aborted transactions
    #[arg(long)]
    pub read_committed: bool,
    /// Wait before the second try of a released record, such as 1s; 0s turns the back-off off
    #[arg(long, value_name = "SPAN", value_parser = time::span)]
    pub backoff: Option<Duration>,
    /// Longest wait between two tries, unless --backoff is longer
    #[arg(long, value_name = "SPAN", value_parser = time::span)]
    pub max_backoff: Option<Duration>,
    /// Factor by which each further wait is longer
    #[arg(long, value_name = "X")]
    pub multiplier: Option<f64>,
    /// Random part of a wait, from 0 to 1
    #[arg(long, value_name = "X")]
    pub jitter: Option<f64>,
    /// Number of tries after which a record is given up
    #[arg(long, value_name = "N")]
    pub tries: Option<u32>,
    /// How long a record is locked for a member
    #[arg(long, value_name = "SPAN", value_parser = time::span)]
    pub lock: Option<Duration>,
    /// Topic for the records that are given up; created if it does not exist
    #[arg(long, value_name = "TOPIC", value_parser = NonEmptyStringValueParser::new())]
    pub dead_letter_topic: Option<String>,
    /// New value of a setting; may be given several times
    #[arg(long, value_name = "NAME=VALUE", value_parser = key_value)]
    pub set: Vec<(String, String)>,
    /// Setting to reset to its default; may be given several times
    #[arg(long, value_name = "NAME")]
    pub reset: Vec<String>,
}

/// The name and the new value of a setting; `None` restores the default.
type Change = (String, Option<String>);

impl SetupArgs {
    fn changes(&self) -> anyhow::Result<Vec<Change>> {
        let ms = |span: Duration| span.as_millis().to_string();
        let number = |number: f64| number.to_string();
        let options = [
            (
                "chronos.share.key.concurrency",
                self.per_key.map(|n| n.to_string()),
            ),
            (
                "chronos.share.fetch.max.records",
                self.per_fetch.map(|n| n.to_string()),
            ),
            (OFFSET_RESET, self.from.clone()),
            (
                "share.isolation.level",
                self.read_committed.then(|| "read_committed".into()),
            ),
            ("chronos.share.retry.backoff.ms", self.backoff.map(ms)),
            (
                "chronos.share.retry.backoff.max.ms",
                self.max_backoff.map(ms),
            ),
            (
                "chronos.share.retry.backoff.multiplier",
                self.multiplier.map(number),
            ),
            (
                "chronos.share.retry.backoff.jitter",
                self.jitter.map(number),
            ),
            (
                "share.delivery.count.limit",
                self.tries.map(|tries| tries.to_string()),
            ),
            ("share.record.lock.duration.ms", self.lock.map(ms)),
            (DEAD_LETTER_TOPIC, self.dead_letter_topic.clone()),
        ];
        let changes: Vec<Change> = options
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .chain(self.set.iter().cloned())
            .map(|(name, value)| (name, Some(value)))
            .chain(self.reset.iter().map(|name| (name.clone(), None)))
            .collect();
        refuse_repeated(changes.iter().map(|(name, _)| name))?;
        Ok(changes)
    }
}

/// Converts `--from` to a value of `share.auto.offset.reset`.
fn offset_reset(text: &str) -> anyhow::Result<String> {
    if matches!(text, "earliest" | "latest") {
        return Ok(text.to_owned());
    }
    let age = time::span(text).context("allowed values: earliest, latest, or an age such as 1h")?;
    Ok(format!("by_duration:{}", SignedDuration::try_from(age)?))
}

pub(super) async fn run(
    cluster: &mut Cluster,
    format: Format,
    args: &SetupArgs,
) -> anyhow::Result<ExitCode> {
    let group = &args.group;
    let mut changes = args.changes()?;
    let mut rows = settings::read(cluster, wire::GROUP, group).await?;
    ensure!(
        rows.iter().any(|row| row.setting == OFFSET_RESET),
        "the controller has no share groups"
    );
    // The broker ignores the reset of an unknown setting, so a misspelled name would seem to work.
    for name in &args.reset {
        ensure!(
            rows.iter().any(|row| row.setting == *name),
            "there is no setting {}; chronosctl group setup without options lists the settings",
            escape::line(name)
        );
    }
    if !args.topic.is_empty() {
        let changed = changes.iter().map(|(name, value)| (name, value));
        let mut values = changed.chain(rows.iter().map(|row| (&row.setting, &row.value)));
        let letters = values
            .find(|(name, _)| *name == DEAD_LETTER_TOPIC)
            .and_then(|(_, value)| value.as_ref());
        ensure!(
            letters.is_none_or(|topic| !args.topic.contains(topic)),
            "a group cannot read its own dead-letter topic; name another --topic"
        );
        seek::partitions_of(cluster, &args.topic).await?;
    }
    // The settings need no permission to describe the group, so an error is ignored.
    let found = described::one(cluster, group).await;
    let is_of_consumers = matches!(&found, Ok(Some(other)) if other.commits());
    let may_be_new = !is_of_consumers && rows.iter().all(|row| row.source != "group");
    if may_be_new && !(changes.is_empty() && args.topic.is_empty()) {
        add_request_for_defaults(cluster, group, &mut changes).await?;
    }
    if !changes.is_empty() {
        let applied = apply(cluster, format, group, &changes).await;
        applied.with_context(|| format!("cannot set up group {}", escape::line(group)))?;
        rows = settings::read(cluster, wire::GROUP, group).await?;
    }
    match found {
        Ok(Some(other)) if other.commits() => output::warn(&format!(
            "{} is a consumer group, which ignores these settings; choose another id, or use chronosctl group delete",
            escape::line(group)
        )),
        Ok(Some(_)) if args.from.is_some() || !args.topic.is_empty() => output::note(
            format,
            "the group exists, so --topic and --from apply only to topics that it has not read; chronosctl group seek moves it",
        ),
        _ => {}
    }
    if !args.topic.is_empty() {
        seek::begin(cluster, group, &args.topic, start(&rows)?).await?;
    }
    if args.per_key > Some(0) {
        output::note(
            format,
            "the order holds within a partition: added partitions move keys, and compaction can remove records that wait for their key",
        );
    }
    rows.retain(is_of_share_groups);
    output::rows(format, &rows)?;
    waits::print(format, &rows);
    Ok(ExitCode::SUCCESS)
}

/// Lets the broker give a new group the defaults of a work queue, unless it refuses that request as Apache Kafka does.
async fn add_request_for_defaults(
    cluster: &mut Cluster,
    group: &str,
    changes: &mut Vec<Change>,
) -> anyhow::Result<()> {
    let request = (QUEUE_DEFAULTS.to_owned(), Some("true".to_owned()));
    let (code, _) = alter(cluster, group, std::slice::from_ref(&request), true).await?;
    if code.error() == Some(Kafka::InvalidConfig) {
        output::warn(
            "this broker has no defaults for work queues, so a new group gets only the settings that you name",
        );
    } else {
        changes.push(request);
    }
    Ok(())
}

/// Returns where a group with these settings begins in a `--topic`.
fn start(rows: &[SettingRow]) -> anyhow::Result<Goal> {
    let own = rows
        .iter()
        .find(|row| row.setting == OFFSET_RESET && row.source == "group");
    let value = own
        .and_then(|row| row.value.as_deref())
        .unwrap_or_default()
        .trim();
    Ok(match value.strip_prefix("by_duration:") {
        Some(age) => Goal::Time(
            Timestamp::now()
                .to_zoned_datetime(TimeZone::UTC)
                .saturating_sub(age.parse::<Span>()?)
                .timestamp()
                .as_millisecond(),
        ),
        None if value == "latest" => Goal::To(Target::Latest),
        None => Goal::To(Target::Earliest),
    })
}

/// Returns whether a group is known to be paused.
pub(super) async fn is_paused(cluster: &mut Cluster, group: &str) -> anyhow::Result<bool> {
    let rows = settings::of_group(cluster, group).await?;
    Ok(rows.iter().any(|row| {
        row.setting == PAUSED
            && row
                .value
                .as_ref()
                .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }))
}

fn is_of_share_groups(row: &SettingRow) -> bool {
    let mut prefixes = PREFIXES.iter();
    prefixes.any(|prefix| row.setting.starts_with(prefix))
}

/// Returns whether a group was `found` as a share group, or is new and has the settings of one.
pub(super) async fn is_share_group(
    cluster: &mut Cluster,
    group: &str,
    found: Option<&described::Group>,
) -> anyhow::Result<bool> {
    if let Some(found) = found {
        return Ok(found.is_share_group());
    }
    let rows = settings::of_group(cluster, group).await?;
    let is_own = |row: &SettingRow| row.source == "group" && is_of_share_groups(row);
    Ok(rows.iter().any(is_own))
}

/// Changes the settings. Creates a missing dead-letter topic only if the broker accepts everything else: it checks the topic last.
pub(super) async fn apply(
    cluster: &mut Cluster,
    format: Format,
    group: &str,
    changes: &[Change],
) -> anyhow::Result<()> {
    if let Some((_, Some(topic))) = changes.iter().find(|(name, _)| name == DEAD_LETTER_TOPIC)
        && let (code, Err(error)) = alter(cluster, group, changes, true).await?
    {
        if code.error() != Some(Kafka::InvalidConfig)
            || !error.to_string().contains("does not exist")
        {
            return Err(error);
        }
        let config = [
            (settings::DEAD_LETTER_ENABLE, "true"),
            ("cleanup.policy", "delete"),
        ];
        let config = config.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let (code, created) = create_topic(cluster, topic, (-1, -1), &config).await?;
        // Several workers can run the same setup at once.
        if code.error() != Some(Kafka::TopicAlreadyExists) {
            created.with_context(|| format!("cannot create topic {}", escape::line(topic)))?;
            output::note(format, &format!("created topic {topic}"));
        }
    }
    alter(cluster, group, changes, false).await?.1
}

/// Sends IncrementalAlterConfigs. Returns the error code, and the result with the broker's message.
async fn alter(
    cluster: &mut Cluster,
    group: &str,
    changes: &[Change],
    validate_only: bool,
) -> anyhow::Result<(Code, anyhow::Result<()>)> {
    let configs = changes.iter().map(|(name, value)| {
        AlterableConfig::default()
            .with_name(wire::text(name))
            .with_config_operation(if value.is_some() { SET } else { DELETE })
            .with_value(value.as_deref().map(wire::text))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(wire::GROUP)
        .with_resource_name(wire::text(group))
        .with_configs(configs.collect());
    let request = IncrementalAlterConfigsRequest::default()
        .with_resources(vec![resource])
        .with_validate_only(validate_only);
    let answer = cluster.controller().await?.ask(&request).await?;
    let altered = answer
        .responses
        .first()
        .context("the broker returned no group")?;
    let (code, message) = (Code(altered.error_code), altered.error_message.as_ref());
    // Only the broker's message says for which topic a permission is missing.
    let result = if code.error() == Some(Kafka::TopicAuthorizationFailed) {
        code.ok_or_message(message).map_err(anyhow::Error::msg)
    } else {
        code.check(message, Operation::AlterConfigs, Resource::group(group))
    };
    Ok((code, result))
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;

    fn changes(line: &str) -> anyhow::Result<Vec<Change>> {
        let command = SetupArgs::augment_args(clap::Command::new("setup"));
        SetupArgs::from_arg_matches(&command.try_get_matches_from(line.split(' '))?)?.changes()
    }

    #[test]
    fn only_named_settings_change() {
        assert!(changes("setup g").unwrap().is_empty());
        let expected = [
            ("share.auto.offset.reset", Some("by_duration:PT24H")),
            ("chronos.share.retry.backoff.ms", Some("60000")),
            ("a", Some("b")),
            ("c", None),
        ];
        assert_eq!(
            changes("setup g --from 1d --backoff 1m --set a=b --reset c").unwrap(),
            expected.map(|(name, value)| (name.to_owned(), value.map(str::to_owned)))
        );
        assert!(changes("setup g --from first").is_err());
        assert!(changes("setup g --tries 3 --reset share.delivery.count.limit").is_err());
    }
}

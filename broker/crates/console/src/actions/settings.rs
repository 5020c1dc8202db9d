//! Changes a setting of a topic.

use maud::{Markup, html};
use proto::admin::v1 as pb;

use super::{
    plan::{Done, Plan},
    topics::records_before,
};
use crate::{
    Result, Visit,
    command::Command,
    view::{
        form,
        numbers::counted,
        parts::{setting_value, topic_link},
        payload::name,
    },
};

/// Returns what a value does to records, if that can surprise.
fn warning(setting: &str, value: &str, replicas: i32) -> Option<&'static str> {
    Some(match (setting, value.to_ascii_lowercase().as_str()) {
        ("chronos.schedule.enable", "false") => {
            "Each new record is delivered at once, whatever its due time."
        }
        ("chronos.dedup.window.ms", "0") => "Duplicates are stored, and cancels cannot be undone.",
        ("unclean.leader.election.enable", "true") => {
            "A replica that lacks acked records may lead, which loses them."
        }
        ("flush.policy", "os" | "interval") => "A power loss can take acked records.",
        ("min.insync.replicas", "1") if replicas > 1 => "An acked record can be on one disk only.",
        ("min.insync.replicas", least) if least.parse::<i32>().ok()? > replicas => {
            "The topic has fewer replicas, so it needs all that it has. This adds none."
        }
        ("min.insync.replicas", least) if least.parse() == Ok(replicas) && replicas > 1 => {
            "Producers and held records wait whenever one replica is away."
        }
        _ => return None,
    })
}

pub(super) fn form(visit: &Visit) -> Markup {
    let params = &visit.params;
    html! {
        p { code { (name(&params.word("name"))) } " of " (topic_link(&params.word("topic"))) }
        (form::text(visit, "value", "Value (empty: the default; a time can be like 7d)", ""))
    }
}

pub(super) async fn change(visit: &Visit) -> Result<Plan> {
    let (params, mut client) = (&visit.params, visit.api.topics());
    let (topic, setting, value) = (
        params.required("topic")?,
        params.required("name")?,
        params.word("value"),
    );
    let span = output::time::span(&value)
        .ok()
        .filter(|_| setting.rsplit('.').next() == Some("ms") && value.parse::<i64>().is_err());
    let value = span.map_or(value, |span| span.as_millis().to_string());
    let mut request = pb::UpdateTopicConfigRequest {
        topic: topic.clone(),
        ..Default::default()
    };
    let command = Command::new("topic alter").argument(&topic);
    let command = if value.is_empty() {
        request.reset.push(setting.clone());
        command.option("reset", &setting)
    } else {
        request.set.insert(setting.clone(), value.clone());
        command.option("config", format!("{setting}={value}"))
    };
    let checked = client
        .update_topic_config(pb::UpdateTopicConfigRequest {
            validate_only: true,
            ..request.clone()
        })
        .await?;
    let pb::Topic {
        settings,
        replication_factor,
        ..
    } = checked.into_inner().topic.unwrap_or_default();
    let known = settings.iter().find(|known| known.name == setting);
    let is_same = known.is_some_and(|known| {
        known.value() == value || value.is_empty() && known.source() != pb::SettingSource::Topic
    });
    let (before, warning) = (
        known.map(pb::Setting::value),
        warning(&setting, &value, replication_factor),
    );
    let grows = before
        .and_then(|before| before.parse::<u64>().ok())
        .zip(value.parse().ok())
        .is_some_and(|(before, after)| before <= after);
    let removes = (setting.starts_with("retention.") || setting == "cleanup.policy")
        && value != "-1"
        && !is_same
        && !grows;
    let kept_from = value
        .parse::<i64>()
        .ok()
        .filter(|_| setting == "retention.ms")
        .map(|ms| visit.times.now.saturating_sub(ms).max(0));
    let touched = if removes && !value.is_empty() {
        records_before(visit, &topic, kept_from).await
    } else {
        None
    };
    let summary = html! {
        p {
            "This changes " code { (setting) } " of " (topic_link(&topic))
            @if let Some(before) = before { " from " (setting_value(&setting, before)) }
            " to " @if value.is_empty() { "its default" } @else { (setting_value(&setting, &value)) } "."
        }
        @if is_same { p { "The value in force stays the same." } }
        @if let Some(warning) = warning { p.notice.warning { (warning) } }
        @if removes {
            p.notice.warning {
                "This setting decides which records are removed for good"
                @if let Some(touched) = touched { ": up to " (counted(touched, "record")) " now" } "."
            }
        }
    };
    let plan = Plan::new(summary, command, "Change the setting", async move {
        client.update_topic_config(request).await?;
        Ok(Done::new(format!("The setting {setting} is changed.")))
    });
    Ok(plan.destructive(removes || warning.is_some()))
}

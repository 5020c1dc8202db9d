//! `chronosctl schedule apply`: makes the recurring schedules of a topic equal to those of a file, and prints the difference.
//!
//! All lines are checked and compared before the first change. [`wanted`] decides about each schedule.

mod wanted;

use std::{
    collections::{HashMap, HashSet},
    ffi::OsString,
    os::unix::ffi::OsStringExt,
    process::ExitCode,
};

use admin_client::{
    grpc::{self, Channel},
    record_headers::SCHEDULE_KEY,
};
use anyhow::{Context, ensure};
use bytes::Bytes;
use clap::Args;
use common::effect::Effect;
use futures::{StreamExt, TryStreamExt, stream};
use output::Format;
use proto::admin::v1 as pb;
use serde::Serialize;

use self::wanted::{Action, Plan, Wanted};
use super::{
    Client,
    file::{BadLines, FileArgs},
    place,
    request_id::{new_request_id, undo_hint},
    retry::call_retried,
    shown::{base64, text},
};

/// So many calls run at the same time.
const CALLS_AT_ONCE: usize = 16;
/// The most bytes of a file's schedules, which are kept in memory.
const BYTES_MAX: usize = 256 << 20;

/// The options of `chronosctl schedule apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// The topic
    #[arg(short, long)]
    topic: String,
    #[command(flatten)]
    file: FileArgs,
    /// The text with which each schedule key of the file must begin; --prune cancels only schedules with this prefix
    #[arg(long, value_name = "TEXT")]
    prefix: Option<OsString>,
    /// Cancel the schedules that have the prefix and are not in the file
    #[arg(long, requires = "prefix")]
    prune: bool,
    /// Print the difference, and change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
struct Row {
    schedule_key: String,
    result: &'static str,
    changes: Vec<String>,
    dry_run: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule_key_base64: Option<String>,
}

/// The result for one schedule. In a dry run, it is the planned result.
struct Outcome {
    key: Bytes,
    action: Action,
    changes: Vec<String>,
}

struct Apply {
    client: Client,
    topic: pb::Topic,
    prefix: Vec<u8>,
}

pub(super) async fn run(
    client: Client,
    channel: &Channel,
    format: Format,
    args: ApplyArgs,
) -> anyhow::Result<ExitCode> {
    let apply = Apply {
        client,
        topic: place::topic(channel, &args.topic).await?,
        prefix: args.prefix.unwrap_or_default().into_vec(),
    };
    ensure!(
        !args.prune || !apply.prefix.is_empty(),
        "--prune with an empty prefix would cancel the schedules of all other programs; set --prefix"
    );
    let (wanted, mut bad) = apply.read(&args.file)?;
    let plans = apply.plan(wanted, &mut bad).await?;
    bad.check()?;
    ensure!(
        !plans.is_empty(),
        "nothing is changed, because the file has no schedules; to end them, use chronosctl schedule cancel"
    );
    let extra = if args.prune {
        apply.keys_besides(&plans).await?
    } else {
        Vec::new()
    };
    let outcomes = if args.dry_run {
        let cancelled = extra
            .into_iter()
            .map(|key| Outcome::of(key, Action::Cancelled));
        plans
            .into_iter()
            .map(Outcome::of_plan)
            .chain(cancelled)
            .collect()
    } else {
        apply.change(plans, extra).await
    };
    report(format, outcomes, args.dry_run)
}

impl Outcome {
    fn of(key: Bytes, action: Action) -> Self {
        Self {
            key,
            action,
            changes: Vec::new(),
        }
    }

    fn of_plan(plan: Plan) -> Self {
        Self {
            key: plan.upsert.schedule_key,
            action: plan.action,
            changes: plan.changes,
        }
    }

    fn failed(key: Bytes, error: &anyhow::Error) -> Self {
        Self {
            key,
            action: Action::Failed,
            changes: vec![format!("{error:#}")],
        }
    }
}

impl Apply {
    fn read(&self, file: &FileArgs) -> anyhow::Result<(Vec<Wanted>, BadLines)> {
        let mut all = Vec::new();
        let mut lines = HashMap::new();
        let mut bytes = 0;
        let bad = file.read(|timer| {
            bytes += prost::Message::encoded_len(&timer.record);
            ensure!(
                bytes <= BYTES_MAX,
                "the file has more than 256 MiB of schedules; split it"
            );
            Ok(Wanted::new(&self.topic.name, timer).and_then(|wanted| {
                let key = &wanted.upsert.schedule_key;
                if !key.starts_with(&self.prefix) {
                    let (key, prefix) = (text(key), text(&self.prefix));
                    return Err(format!(
                        "the schedule key '{key}' does not begin with '{prefix}'"
                    ));
                }
                if let Some(first) = lines.insert(key.clone(), wanted.line) {
                    return Err(format!(
                        "line {first} has the same schedule key; remove one line"
                    ));
                }
                all.push(wanted);
                Ok(())
            }))
        })?;
        Ok((all, bad))
    }

    /// Lets the node check each rule, and compares the schedules with those of the topic.
    async fn plan(&self, all: Vec<Wanted>, bad: &mut BadLines) -> anyhow::Result<Vec<Plan>> {
        let plan = async |wanted: Wanted| {
            let line = wanted.line;
            let preview = match call_retried!(self.client, preview_schedule, wanted.preview()).await
            {
                Err(error) if grpc::has_reason(&error, "INVALID_ARGUMENT") => {
                    return Ok(Err((line, error.to_string())));
                }
                preview => preview?,
            };
            let stored = call_retried!(self.client, get_schedule, wanted.lookup()).await?;
            let is_over = preview.next_times.is_empty();
            let plan = wanted.plan(&stored.schedules, is_over, self.topic.partition_count);
            anyhow::Ok(plan.map_err(|why| (line, why)))
        };
        let planned = stream::iter(all).map(plan).buffered(CALLS_AT_ONCE);
        let planned: Vec<_> = planned.try_collect().await.context("nothing is changed")?;
        let mut plans = Vec::new();
        for plan in planned {
            match plan {
                Ok(plan) => plans.push(plan),
                Err((line, why)) => bad.report(line, &why),
            }
        }
        Ok(plans)
    }

    /// Returns the keys with the prefix whose recurring schedules are not in the file.
    async fn keys_besides(&self, plans: &[Plan]) -> anyhow::Result<Vec<Bytes>> {
        let wanted = plans.iter().map(|plan| &plan.upsert.schedule_key);
        let wanted: HashSet<_> = wanted.collect();
        let mut request = pb::ListSchedulesRequest {
            filter: Some(self.schedules()),
            page_size: 1_000,
            page_token: String::new(),
        };
        let mut keys = Vec::new();
        loop {
            let page = call_retried!(self.client, list_schedules, request).await;
            let page = page.context("nothing is changed")?;
            let listed = page.schedules.into_iter().map(|held| held.schedule_key);
            keys.extend(
                listed.filter(|key| key.starts_with(&self.prefix) && !wanted.contains(key)),
            );
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                keys.dedup();
                return Ok(keys);
            }
        }
    }

    fn schedules(&self) -> pb::ScheduleFilter {
        pb::ScheduleFilter {
            topic: self.topic.name.clone(),
            recurring: true,
            ..pb::ScheduleFilter::default()
        }
    }

    /// Sends the upserts. If all succeed, cancels the schedules with the `extra` keys: one of the new ones may take their place.
    async fn change(&self, plans: Vec<Plan>, extra: Vec<Bytes>) -> Vec<Outcome> {
        let upserts = stream::iter(plans).map(|plan| self.upsert(plan));
        let mut outcomes: Vec<_> = upserts.buffered(CALLS_AT_ONCE).collect().await;
        if extra.is_empty() {
            return outcomes;
        }
        if outcomes.iter().any(|done| done.action == Action::Failed) {
            output::warn("nothing is pruned, because a schedule has failed");
            return outcomes;
        }
        let request_id = new_request_id();
        output::warn(&undo_hint("the cancels", &self.topic.name, &request_id));
        let cancels = stream::iter(extra).map(|key| self.cancel(key, &request_id));
        outcomes.extend(cancels.buffered(CALLS_AT_ONCE).collect::<Vec<_>>().await);
        outcomes
    }

    async fn upsert(&self, mut plan: Plan) -> Outcome {
        if plan.needs_upsert {
            match call_retried!(self.client, upsert_schedule, plan.upsert).await {
                Ok(done) if done.effect == Effect::Ended.name() => plan.action = Action::Ended,
                Ok(_) => {}
                Err(error) => return Outcome::failed(plan.upsert.schedule_key, &error),
            }
        }
        Outcome::of_plan(plan)
    }

    /// Cancels by a filter, so that a one-time record stays if it has taken the key meanwhile.
    async fn cancel(&self, key: Bytes, request_id: &str) -> Outcome {
        let request = pb::BatchCancelScheduledMessagesRequest {
            filter: Some(pb::ScheduleFilter {
                header: Some(pb::Header {
                    key: SCHEDULE_KEY.into(),
                    value: Some(key.clone()),
                }),
                ..self.schedules()
            }),
            request_id: request_id.to_owned(),
            dry_run: false,
        };
        let cancel = async {
            let done = call_retried!(self.client, batch_cancel_scheduled_messages, request).await?;
            anyhow::Ok(done.cancelled > 0 || self.was_cancelled(&key, request_id).await?)
        };
        match cancel.await {
            Ok(true) => Outcome::of(key, Action::Cancelled),
            Ok(false) => Outcome::of(key, Action::Gone),
            Err(error) => Outcome::failed(key, &error),
        }
    }

    /// Returns whether an attempt without a response has cancelled a schedule.
    async fn was_cancelled(&self, key: &Bytes, request_id: &str) -> anyhow::Result<bool> {
        let request = pb::GetScheduleHistoryRequest {
            topic: self.topic.name.clone(),
            schedule_key: key.clone(),
            ..Default::default()
        };
        let history = call_retried!(self.client, get_schedule_history, request).await?;
        Ok((history.events.iter()).any(|event| event.request_id == request_id))
    }
}

/// Prints the outcomes. People get only a count of the unchanged schedules.
fn report(format: Format, outcomes: Vec<Outcome>, dry_run: bool) -> anyhow::Result<ExitCode> {
    let has_failed = outcomes.iter().any(|done| done.action == Action::Failed);
    let is_hidden = |done: &Outcome| format.is_for_people() && done.action == Action::Unchanged;
    let (hidden, shown): (Vec<_>, Vec<_>) = outcomes.into_iter().partition(is_hidden);
    let rows = shown.into_iter().map(|done| Row {
        schedule_key: text(&done.key),
        result: done.action.into(),
        changes: done.changes,
        dry_run,
        schedule_key_base64: base64(format, Some(&done.key)),
    });
    let rows: Vec<_> = rows.collect();
    if !rows.is_empty() {
        output::rows(format, &rows)?;
    }
    output::note(format, &format!("unchanged schedules: {}", hidden.len()));
    Ok(if has_failed {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

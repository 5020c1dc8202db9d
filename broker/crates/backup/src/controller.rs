//! Decides which generations get rounds, and which are deleted.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use anyhow::ensure;
use peers::{Restore, level::Level};
use storage::units::TimestampMs;
use tracing::{info, warn};

use crate::{
    bucket::Bucket,
    cuts::Node,
    format::GenerationName,
    generation::{self, Generation},
    round,
};

/// A generation is replaced when it has this many times the size of the logs. That limits the time of a restore.
const GROWTH_MAX: u64 = 4;
/// Smaller logs count as this large.
const LOG_BYTES_MIN: u64 = 256 << 20;
/// Operators can ask for so many full copies a day. The bucket keeps each for the whole retention.
const FULL_REQUESTS_MAX: usize = 10;
const DAY_MS: i64 = 24 * 3_600_000;
/// A full copy that takes longer is late.
const FULL_COPY_MS_MAX: i64 = 2 * DAY_MS;

/// The state of the backup.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The time of the newest complete point.
    pub point: Option<TimestampMs>,
    /// Its age; without one, the time since the first attempt.
    pub age: Duration,
    /// Whether an operator should act.
    pub is_late: bool,
    /// Why the last round gave no complete point.
    pub problem: Option<String>,
    /// The generations of the cluster.
    pub generations: Vec<String>,
    /// Those from before a restore.
    pub earlier_generations: Vec<String>,
}

/// The controller's knowledge of the bucket.
#[derive(Debug, Default)]
pub(crate) struct Controller {
    /// The newest generation with a complete point, and a later one without. Empty if they must be read.
    open: Vec<Generation>,
    /// The times of the last points of earlier generations.
    ended: BTreeMap<GenerationName, TimestampMs>,
    /// Whether an operator has asked for a new generation.
    wants_full: bool,
    /// The times of such requests within the last day.
    full_requests: Vec<TimestampMs>,
    pub(crate) status: Status,
}

fn can_continue(generation: &Generation) -> bool {
    if let Some(why) = &generation.damage {
        warn!(why, "a generation of the backup cannot be continued");
    }
    generation.damage.is_none()
}

fn problem_with_progress(generation: &Generation) -> Option<String> {
    let (why, done, total) = (
        generation.problem()?,
        generation.bytes >> 20,
        generation.log_bytes() >> 20,
    );
    Some(if generation.is_complete() || done >= total {
        why.clone()
    } else {
        format!("the full copy has {done} of {total} MiB: {why}")
    })
}

/// Reads the generations that can get further points.
async fn read_open(bucket: &Bucket, names: &[GenerationName]) -> anyhow::Result<Vec<Generation>> {
    let mut open = Vec::new();
    for name in names.iter().rev() {
        let generation = Generation::read(bucket, name.clone()).await?;
        if !can_continue(&generation) || bucket.has(&name.loss_note()).await? {
            break;
        }
        if generation.is_complete() {
            open.insert(0, generation);
            break;
        }
        if open.is_empty() {
            open.push(generation);
        }
    }
    Ok(open)
}

/// Returns the time of a generation's last point. An unreadable one counts as written `now`.
async fn end_of(
    bucket: &Bucket,
    name: &GenerationName,
    now: TimestampMs,
) -> anyhow::Result<TimestampMs> {
    let Some(last) = generation::next_number(bucket, &name.points())
        .await?
        .checked_sub(1)
    else {
        return Ok(name.began);
    };
    Ok(generation::read_point(bucket, name.point(last))
        .await?
        .map_or(now, |(point, _)| point.time))
}

impl Controller {
    /// Lets the next round begin a full copy, unless one is under way.
    pub(crate) fn request_full(&mut self, now: TimestampMs) -> Result<(), String> {
        if self.wants_full || self.open.last().is_some_and(|last| !last.is_complete()) {
            return Ok(());
        }
        self.full_requests.retain(|at| now.0 - at.0 < DAY_MS);
        if self.full_requests.len() >= FULL_REQUESTS_MAX {
            return Err(format!(
                "the limit is {FULL_REQUESTS_MAX} requested full copies a day; a point needs none"
            ));
        }
        self.full_requests.push(now);
        self.wants_full = true;
        Ok(())
    }

    /// Adds a point to each open generation, and deletes old ones. Returns whether there is more to upload.
    pub(crate) async fn back_up(&mut self, node: &Arc<Node>) -> bool {
        let result = self.try_back_up(node).await;
        let problem = match &result {
            Ok(_) => self.open.iter().find_map(problem_with_progress),
            Err(error) => Some(format!("{error:#}")),
        };
        let is_behind = result.unwrap_or(false);
        match (&problem, &self.status.problem) {
            (Some(why), _) if is_behind => info!(why, "the backup is not complete yet"),
            (Some(why), before) if before.as_ref() != Some(why) => {
                warn!(why, "a round of the backup has failed");
            }
            (None, Some(_)) => info!("the backup has a new complete point"),
            _ => {}
        }
        self.status.problem = problem;
        is_behind
    }

    async fn try_back_up(&mut self, node: &Arc<Node>) -> anyhow::Result<bool> {
        let (image, config, now) = (
            node.metadata.image(),
            node.config.get(),
            node.registry.now(),
        );
        ensure!(
            !config.backup.restore_pending,
            "backups wait for chronosctl cluster resume-deliveries after a restore"
        );
        if image.has_members() {
            image
                .level
                .require(Level::BACKUPS, format_args!("a backup"))?;
        }
        let bucket = node.bucket().await?;
        let life = if let Some(Restore::Life(life)) = image.restore {
            life
        } else {
            0
        };
        let names = generation::names(&bucket, &image.cluster_id).await?;
        let (mut own, earlier): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| name.life == life);
        self.status.earlier_generations = earlier.iter().map(ToString::to_string).collect();
        // A restore prefers the latest generation, also if a replaced controller has begun it.
        let is_latest = own.last() <= self.open.last().map(|open| &open.name);
        if !is_latest || !self.is_current(&bucket).await? {
            bucket.check_conditional_writes(&image.cluster_id).await?;
            self.open = read_open(&bucket, &own).await?;
        }
        for generation in &mut self.open {
            generation.damage = generation.find_loss(&bucket).await?;
            if let Some(why) = &generation.damage {
                // A bucket that refuses all reads has lost nothing.
                bucket.check_conditional_writes(&image.cluster_id).await?;
                // The next controller reads only the points.
                bucket
                    .put(&generation.name.loss_note(), why.clone().into())
                    .await?;
            }
        }
        self.open.retain(can_continue);
        self.note_point();
        if let Some(why) = self.why_full_copy(now, config.backup.full_interval_ms) {
            // The order of the names must not depend on the clock.
            let began =
                TimestampMs(own.last().map_or(0, |last| last.began.0.saturating_add(1))).max(now);
            let name = GenerationName {
                cluster: image.cluster_id.clone(),
                began,
                life,
            };
            info!(generation = %name, why, "the backup begins a full copy");
            own.push(name.clone());
            self.open.push(Generation::new(name));
        }
        let mut is_behind = false;
        for generation in &mut self.open {
            // A full copy gets only the time that the generation before it leaves.
            is_behind = is_behind || round::add_point(node, &bucket, generation).await?;
        }
        if self.open.last().is_some_and(Generation::is_complete) {
            self.open.drain(..self.open.len() - 1);
        }
        self.note_point();
        self.status.is_late = self
            .open
            .get(1)
            .is_some_and(|next| now.0 - next.name.began.0 > FULL_COPY_MS_MAX);
        let retention_ms = match node.registry.expiry_time() {
            Some(_) => config.backup.retention_ms,
            None => i64::MAX,
        };
        let kept = self.delete_old(&bucket, own, now, retention_ms).await?;
        self.status.generations = kept.iter().map(ToString::to_string).collect();
        Ok(is_behind)
    }

    /// Returns whether the bucket has the known points. Another controller may have added one, and a rule of the bucket may have deleted the oldest.
    async fn is_current(&self, bucket: &Bucket) -> anyhow::Result<bool> {
        for Generation { name, points, .. } in &self.open {
            let has_ends = points.is_empty()
                || bucket.has(&name.point(0)).await?
                    && bucket.has(&name.point(points.len() - 1)).await?;
            if !has_ends || bucket.has(&name.point(points.len())).await? {
                return Ok(false);
            }
        }
        Ok(!self.open.is_empty())
    }

    fn note_point(&mut self) {
        self.status.point = self
            .open
            .first()
            .and_then(|open| open.complete_points().next_back());
    }

    fn why_full_copy(&mut self, now: TimestampMs, interval_ms: i64) -> Option<&'static str> {
        let is_wanted = mem::take(&mut self.wants_full);
        match self.open.last() {
            None => Some("there is no generation to continue"),
            Some(last) if !last.is_complete() => None,
            Some(_) if is_wanted => Some("an operator has asked for it"),
            Some(last) if now.0 - last.name.began.0 >= interval_ms => {
                Some("backup.full.interval.ms has passed")
            }
            Some(last) => (last.bytes / GROWTH_MAX > last.log_bytes().max(LOG_BYTES_MIN))
                .then_some("most records of the generation are removed from the logs"),
        }
    }

    /// Deletes the expired generations before the newest complete one. Returns the others.
    async fn delete_old(
        &mut self,
        bucket: &Bucket,
        names: Vec<GenerationName>,
        now: TimestampMs,
        retention_ms: i64,
    ) -> anyhow::Result<Vec<GenerationName>> {
        let Some(newest) = self.open.first().filter(|open| open.is_complete()) else {
            return Ok(names);
        };
        let mut kept = Vec::new();
        for name in names {
            if name < newest.name && !self.ended.contains_key(&name) {
                self.ended
                    .insert(name.clone(), end_of(bucket, &name, now).await?);
            }
            if name >= newest.name
                || self
                    .ended
                    .get(&name)
                    .is_none_or(|end| now.0 - end.0 < retention_ms)
            {
                kept.push(name);
                continue;
            }
            info!(generation = %name, "deleting an expired generation of the backup");
            bucket.delete_all(&name.points()).await?;
            bucket.delete_all(&name.packs()).await?;
            self.ended.remove(&name);
        }
        Ok(kept)
    }
}

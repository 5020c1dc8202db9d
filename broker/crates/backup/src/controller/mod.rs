//! Decides which generations get rounds, when a full copy begins, and when [`expiry`] may delete old ones.

mod expiry;

use std::{mem, time::Duration};

use anyhow::{bail, ensure};
use common::units::TimestampMs;
use metadata::KnownGeneration;
use tracing::{info, warn};

use self::expiry::Expiry;
use crate::{
    bucket::Bucket,
    format::GenerationName,
    generation::{self, Generation},
    scrub::Scrub,
};

/// A generation is replaced when it has this many times the size of the logs. That limits the time of a restore.
const GROWTH_MAX: u64 = 4;
/// Smaller logs count as this large.
const LOG_BYTES_MIN: u64 = 256 << 20;
/// Operators can ask for so many full copies a day, and damage can cause as many. The bucket keeps each for the whole retention.
pub const FULL_COPIES_MAX: usize = 10;
const DAY_MS: i64 = 24 * 3_600_000;
/// A full copy that takes longer is late.
pub const FULL_COPY_MS_MAX: i64 = 2 * DAY_MS;

/// The state of the backup.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The time of the newest complete point.
    pub point: Option<TimestampMs>,
    /// Its age; without one, the time since the first attempt.
    pub age: Duration,
    /// Whether an operator should act.
    pub is_late: bool,
    /// Why it is late, or why the last round gave no complete point.
    pub problem: Option<String>,
    /// The generations of the cluster.
    pub generations: Vec<String>,
    /// Those from before a restore.
    pub earlier_generations: Vec<String>,
}

/// The state of a cluster and its settings at the start of a round.
#[derive(Clone, Debug)]
pub(crate) struct Facts {
    pub(crate) cluster_id: String,
    /// See [`GenerationName::life`].
    pub(crate) life: u32,
    pub(crate) now: TimestampMs,
    pub(crate) known: Option<KnownGeneration>,
    pub(crate) full_interval_ms: i64,
    pub(crate) retention_ms: i64,
    pub(crate) bytes_per_second: u64,
}

/// The cluster that is backed up.
pub(crate) trait Cluster: Sync {
    /// Opens the bucket. Fails if the cluster makes no backups now.
    fn prepare(&self) -> impl Future<Output = anyhow::Result<(Facts, Bucket)>> + Send;

    /// Adds a point to a generation. Returns whether there is more to upload.
    fn add_point(
        &self,
        bucket: &Bucket,
        generation: &mut Generation,
    ) -> impl Future<Output = anyhow::Result<bool>> + Send;

    /// Stores the value of [`Facts::known`].
    fn note(&self, known: KnownGeneration) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// The controller's knowledge of the bucket.
#[derive(Debug, Default)]
pub(crate) struct Controller {
    /// The newest generation with a complete point, and a later one without. Empty if they must be read.
    open: Vec<Generation>,
    /// It reads the first of them, if that is complete.
    scrub: Option<Scrub>,
    /// The bucket of the last round, if that has succeeded.
    bucket: Option<Bucket>,
    expiry: Expiry,
    /// Whether an operator has asked for a new generation.
    wants_full: bool,
    /// The times of such requests within the last day.
    full_requests: Vec<TimestampMs>,
    /// The times at which damage has ended a generation within the last day.
    losses: Vec<TimestampMs>,
    /// The generation that the cluster knows, if the bucket lacks it.
    vanished: Option<String>,
    /// Whether an operator has given it up, by asking for a full copy.
    accepts_vanished: bool,
    /// Why the last round gave no complete point.
    pub(crate) failure: Option<String>,
    status: Status,
}

fn problem_with_progress(generation: &Generation) -> Option<String> {
    let why = generation.problem()?;
    let done = generation.bytes >> 20;
    let total = generation.log_bytes() >> 20;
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
        let mut generation = Generation::read(bucket, name.clone()).await?;
        if bucket.has(&name.loss_note()).await? {
            generation
                .loss
                .get_or_insert_with(|| format!("{} notes a loss", name.loss_note()));
        }
        if let Some(why) = &generation.damage {
            warn!(why, "a generation of the backup cannot be continued");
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

impl Controller {
    /// Lets the next round begin a full copy, unless one is under way.
    pub(crate) fn request_full(&mut self, now: TimestampMs) -> Result<(), String> {
        self.accepts_vanished = true;
        if self.wants_full || self.open.last().is_some_and(|last| !last.is_complete()) {
            return Ok(());
        }
        self.full_requests.retain(|at| now.0 - at.0 < DAY_MS);
        if self.full_requests.len() >= FULL_COPIES_MAX {
            return Err(format!(
                "the limit is {FULL_COPIES_MAX} requested full copies a day; a point needs none"
            ));
        }
        self.full_requests.push(now);
        self.wants_full = true;
        Ok(())
    }

    /// Returns the state after the last round, without its age.
    pub(crate) fn status(&self) -> Status {
        let vanished = self.vanished.as_ref().map(|name| {
            format!(
                "the generation {name} has vanished from backup.url; mount the folder or return its objects, or give it up with chronosctl backup now --full"
            )
        });
        let stuck = self.scrub.as_ref().and_then(|scrub| scrub.stuck.as_ref());
        let problems = vanished
            .iter()
            .chain(stuck)
            .chain(&self.failure)
            .map(String::as_str)
            .collect::<Vec<_>>();
        Status {
            is_late: self.status.is_late || vanished.is_some() || stuck.is_some(),
            problem: (!problems.is_empty()).then(|| problems.join("; ")),
            ..self.status.clone()
        }
    }

    /// Adds a point to each open generation, and deletes old ones. Returns whether there is more to upload.
    pub(crate) async fn back_up(&mut self, cluster: &impl Cluster) -> bool {
        self.bucket = None;
        let result = async {
            let (facts, bucket) = cluster.prepare().await?;
            let is_behind = self.round(cluster, &facts, &bucket).await?;
            self.bucket = Some(bucket);
            anyhow::Ok(is_behind)
        };
        let result = result.await;
        let failure = match &result {
            Ok(_) => self.open.iter().find_map(problem_with_progress),
            Err(error) => Some(format!("{error:#}")),
        };
        let is_behind = result.unwrap_or(false);
        match (&failure, &self.failure) {
            (Some(why), _) if is_behind => info!(why, "the backup is not complete yet"),
            (Some(why), before) if before.as_ref() != Some(why) => {
                warn!(why, "a round of the backup has failed");
            }
            (None, Some(_)) => info!("the backup has a new complete point"),
            _ => {}
        }
        self.failure = failure;
        is_behind
    }

    /// Continues the scrub between two rounds. Returns whether it has found damage, so that a round should begin a full copy.
    pub(crate) async fn scrub_between_rounds(&mut self, now: TimestampMs) -> bool {
        let Some(bucket) = self.bucket.take() else {
            return false;
        };
        match self.scrub_step(&bucket, now).await {
            Ok(loss) => {
                self.bucket = Some(bucket);
                loss.is_some()
            }
            Err(error) => {
                info!(
                    why = format!("{error:#}"),
                    "the backup is read again after the next round"
                );
                false
            }
        }
    }

    async fn round(
        &mut self,
        cluster: &impl Cluster,
        facts: &Facts,
        bucket: &Bucket,
    ) -> anyhow::Result<bool> {
        let names = generation::names(bucket, &facts.cluster_id).await?;
        let (mut own, earlier): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| name.life == facts.life);
        self.status.earlier_generations = earlier.iter().map(ToString::to_string).collect();
        // A restore prefers the latest generation, also if a replaced controller has begun it.
        let is_latest = own.last() <= self.open.last().map(|open| &open.name);
        if !is_latest || !self.is_current(bucket).await? {
            bucket.check_writes(&facts.cluster_id).await?;
            self.open = read_open(bucket, &own).await?;
        }
        self.look_for_known(facts, bucket, &own).await?;
        self.grant_scrub(facts);
        self.scrub_step(bucket, facts.now).await?;
        self.note_point();
        if let Some(name) = self.begin_full_copy(facts, own.last())? {
            own.push(name);
        }
        let was_complete = self.open.last().is_some_and(Generation::is_complete);
        let mut is_behind = false;
        for generation in &mut self.open {
            // A full copy gets only the time that the generation before it leaves.
            is_behind = is_behind || cluster.add_point(bucket, generation).await?;
        }
        if !was_complete && self.open.last().is_some_and(Generation::is_complete) {
            self.open.drain(..self.open.len() - 1);
            self.grant_scrub(facts);
            self.hurry_scrub(facts, bucket).await?;
        }
        self.note_point();
        self.status.is_late = (self.open.get(1))
            .is_some_and(|next| facts.now.0 - next.name.began.0 > FULL_COPY_MS_MAX);
        if self.make_known(cluster, facts, bucket).await {
            let deleted = self.delete_old(facts, bucket, &own).await?;
            own.retain(|name| !deleted.contains(name));
        }
        self.status.generations = own.iter().map(ToString::to_string).collect();
        Ok(is_behind)
    }

    /// Returns the newest generation with a complete point, unless it has lost an object.
    fn newest_complete(&self) -> Option<&Generation> {
        self.open
            .first()
            .filter(|open| open.is_complete() && open.loss.is_none())
    }

    /// Notes whether the bucket lacks the generation that the cluster knows.
    async fn look_for_known(
        &mut self,
        facts: &Facts,
        bucket: &Bucket,
        own: &[GenerationName],
    ) -> anyhow::Result<()> {
        let known = (facts.known.as_ref()).filter(|known| known.url == bucket.url.to_string());
        let mut vanished = known.map(|known| known.name.clone());
        if let Some(name) = own.iter().find(|name| Some(name.to_string()) == vanished)
            && (self.open.iter().any(|open| open.name == *name)
                || generation::next_number(bucket, &name.points()).await? > 0)
        {
            vanished = None;
        }
        if vanished.is_some() && self.vanished.is_none() {
            warn!(generation = vanished, url = %bucket.url, "the backup has vanished; is its folder mounted?");
        }
        self.accepts_vanished &= vanished.is_some();
        self.vanished = vanished;
        Ok(())
    }

    /// Lets the cluster know the newest complete generation. Returns whether older ones may be deleted.
    async fn make_known(&mut self, cluster: &impl Cluster, facts: &Facts, bucket: &Bucket) -> bool {
        let Some(newest) = self.newest_complete() else {
            return false;
        };
        let known = KnownGeneration {
            url: bucket.url.to_string(),
            name: newest.name.to_string(),
        };
        if facts.known.as_ref() == Some(&known) || self.vanished.is_some() && !self.accepts_vanished
        {
            return true;
        }
        match cluster.note(known).await {
            Ok(()) => {
                self.vanished = None;
                true
            }
            // A backup must work while the disk of the metadata is full.
            Err(error) => {
                warn!(
                    why = format!("{error:#}"),
                    "cannot note the newest generation of the backup, so older ones stay"
                );
                false
            }
        }
    }

    fn grant_scrub(&mut self, facts: &Facts) {
        let before = self.scrub.take();
        self.scrub = self.newest_complete().map(|newest| {
            let same = before.filter(|scrub| scrub.generation == newest.name);
            let mut scrub =
                same.unwrap_or_else(|| Scrub::new(newest.name.clone(), facts.bytes_per_second));
            scrub.grant(newest);
            scrub
        });
    }

    /// Reads a part of the newest complete generation, and notes if an object is lost. Returns why.
    async fn scrub_step(
        &mut self,
        bucket: &Bucket,
        now: TimestampMs,
    ) -> anyhow::Result<Option<String>> {
        let (Some(scrub), Some(newest)) = (&mut self.scrub, self.open.first_mut()) else {
            return Ok(None);
        };
        let Some(why) = scrub.step(bucket, newest).await? else {
            return Ok(None);
        };
        // A bucket that refuses all reads has lost nothing.
        bucket.check_writes(&newest.name.cluster).await?;
        // The next controller reads only the points. A folder without any is not mounted.
        if generation::next_number(bucket, &newest.name.points()).await? > 0 {
            bucket
                .put(&newest.name.loss_note(), why.clone().into())
                .await?;
            // Until its successor is complete, it has the newest records of the other partitions.
            newest.loss = Some(why.clone());
        } else {
            self.open.remove(0);
        }
        warn!(why, "a generation of the backup is damaged");
        self.scrub = None;
        self.losses.push(now);
        self.note_point();
        Ok(Some(why))
    }

    /// Lets the scrub verify the newest complete generation as fast as it may. Returns whether that is done.
    async fn hurry_scrub(&mut self, facts: &Facts, bucket: &Bucket) -> anyhow::Result<bool> {
        if let Some(scrub) = self.scrub.as_mut().filter(|scrub| !scrub.is_verified) {
            scrub.is_hurried = true;
            if let Some(why) = self.scrub_step(bucket, facts.now).await? {
                bail!("{why}; the next round begins a full copy");
            }
        }
        Ok(self.scrub.as_ref().is_some_and(|scrub| scrub.is_verified))
    }

    /// Opens a new generation if one is due, and returns its name.
    fn begin_full_copy(
        &mut self,
        facts: &Facts,
        last: Option<&GenerationName>,
    ) -> anyhow::Result<Option<GenerationName>> {
        let is_wanted = mem::take(&mut self.wants_full);
        let Some(why) = self.why_full_copy(facts, is_wanted) else {
            return Ok(None);
        };
        self.losses.retain(|at| facts.now.0 - at.0 < DAY_MS);
        ensure!(
            self.losses.len() < FULL_COPIES_MAX || is_wanted,
            "{FULL_COPIES_MAX} generations were damaged within a day, as the log shows; repair the bucket, and run chronosctl backup now --full"
        );
        let name = GenerationName {
            cluster: facts.cluster_id.clone(),
            // The order of the names must not depend on the clock.
            began: TimestampMs(last.map_or(0, |last| last.began.0.saturating_add(1)))
                .max(facts.now),
            life: facts.life,
        };
        info!(generation = %name, why, "the backup begins a full copy");
        self.open.push(Generation::new(name.clone()));
        Ok(Some(name))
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
        let newest = self.newest_complete();
        self.status.point = newest.and_then(|open| open.complete_points().next_back());
    }

    fn why_full_copy(&self, facts: &Facts, is_wanted: bool) -> Option<&'static str> {
        match self.open.last() {
            None => Some("there is no generation to continue"),
            Some(last) if !last.is_complete() => None,
            Some(last) if last.loss.is_some() => Some("the generation is damaged"),
            Some(_) if is_wanted => Some("an operator has asked for it"),
            Some(last) if facts.now.0 - last.name.began.0 >= facts.full_interval_ms => {
                Some("backup.full.interval.ms has passed")
            }
            Some(last) => (last.bytes / GROWTH_MAX > last.log_bytes().max(LOG_BYTES_MIN))
                .then_some("most records of the generation are removed from the logs"),
        }
    }

    /// Deletes the expired generations before the newest complete one, if that is verified. Returns those that are gone.
    async fn delete_old(
        &mut self,
        facts: &Facts,
        bucket: &Bucket,
        own: &[GenerationName],
    ) -> anyhow::Result<Vec<GenerationName>> {
        let newest = self.newest_complete().map(|newest| &newest.name);
        let older = own
            .iter()
            .filter(|name| Some(*name) < newest)
            .cloned()
            .collect::<Vec<_>>();
        let expired = self
            .expiry
            .expired(bucket, &older, facts.now, facts.retention_ms);
        let expired = expired.await?;
        if expired.is_empty() || !self.hurry_scrub(facts, bucket).await? {
            return Ok(Vec::new());
        }
        expiry::delete(bucket, expired).await
    }
}

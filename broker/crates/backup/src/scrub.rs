//! Reads the objects of a generation again, so that damage is found before a restore needs them.
//!
//! A *pass* reads each point and pack that the generation had when the pass began. Each round grants bytes, so that a pass takes about a day.
//! A *hurried* pass is limited only by the rate.

use std::{collections::VecDeque, time::Duration};

use common::RateLimit;
use tokio::time::Instant;
use tracing::info;
use uuid::Uuid;

use crate::{
    bucket::{self, Bucket},
    format::GenerationName,
    generation::{self, Generation},
};

/// The time of a pass that is not hurried.
const PASS_TIME: Duration = Duration::from_hours(24);
/// A smaller object counts as this large, because its request costs the same.
const OBJECT_BYTES_MIN: u64 = 64 << 10;
/// Each round grants this many bytes more, so a small generation is read in each round.
const ROUND_BYTES: u64 = 16 * OBJECT_BYTES_MIN;
/// A step begins no read after this time, because requests for points wait for it.
const STEP_TIME: Duration = Duration::from_secs(1);
/// An object that fails for so long is reported. Its server may never recover it.
const FAILING_MAX: Duration = Duration::from_hours(1);

/// A point, or one of its packs.
#[derive(Clone, Copy, Debug)]
struct Object {
    point: usize,
    pack: Option<usize>,
    /// The bytes for which it counts.
    bytes: u64,
    /// When the bucket first failed to give it.
    failed_at: Option<Instant>,
}

/// The progress of reading one generation.
#[derive(Debug)]
pub(crate) struct Scrub {
    pub(crate) generation: GenerationName,
    /// Whether a pass has ended without damage.
    pub(crate) is_verified: bool,
    /// Whether the first pass is hurried.
    pub(crate) is_hurried: bool,
    /// Why the pass cannot end.
    pub(crate) stuck: Option<String>,
    /// Whether the bucket has failed since the last round.
    has_failed: bool,
    /// The rest of the pass.
    left: VecDeque<Object>,
    /// The bytes of the whole pass.
    pass_bytes: u64,
    /// The bytes that are granted and not read. A large pack makes it negative.
    credit: i64,
    granted_at: Instant,
    rate: RateLimit,
    /// The rate allows no read before this time.
    free_at: Instant,
}

fn objects_of(generation: &Generation) -> VecDeque<Object> {
    let mut all = VecDeque::new();
    for (point, entry) in generation.points.iter().enumerate() {
        let packs = entry.packs.iter().enumerate();
        let packs = packs.map(|(index, pack)| (Some(index), pack.bytes));
        for (pack, bytes) in [(None, entry.bytes)].into_iter().chain(packs) {
            let bytes = bytes.max(OBJECT_BYTES_MIN);
            all.push_back(Object {
                point,
                pack,
                bytes,
                failed_at: None,
            });
        }
    }
    // Controllers can change before one has ended a pass.
    let random = usize::try_from(Uuid::new_v4().as_fields().0).unwrap_or(0);
    all.rotate_left(random.checked_rem(all.len()).unwrap_or(0));
    all
}

/// Returns why an object is lost.
async fn loss_of(
    bucket: &Bucket,
    generation: &Generation,
    object: Object,
) -> anyhow::Result<Option<String>> {
    let name = &generation.name;
    let Some(index) = object.pack else {
        let point = generation::read_point(bucket, name.point(object.point)).await?;
        return Ok(point.map_or_else(Some, |point| point.loss));
    };
    let packs = generation
        .points
        .get(object.point)
        .map(|point| &point.packs);
    match packs.and_then(|packs| packs.get(index)) {
        Some(pack) => Ok(generation::read_pack(bucket, name, pack).await?.loss),
        None => Ok(None),
    }
}

impl Scrub {
    pub(crate) fn new(generation: GenerationName, bytes_per_second: u64) -> Self {
        let now = Instant::now();
        Self {
            generation,
            is_verified: false,
            is_hurried: false,
            stuck: None,
            has_failed: false,
            left: VecDeque::new(),
            pass_bytes: 0,
            credit: 0,
            granted_at: now,
            rate: RateLimit::new(bytes_per_second, STEP_TIME, now.into_std()),
            free_at: now,
        }
    }

    /// Grants the bytes of a round, and begins a pass unless one is under way.
    pub(crate) fn grant(&mut self, generation: &Generation) {
        self.has_failed = false;
        if self.left.is_empty() {
            self.stuck = None;
            self.left = objects_of(generation);
            self.pass_bytes = self.left.iter().map(|object| object.bytes).sum();
            self.credit = self.credit.min(0);
        }
        let elapsed = self.granted_at.elapsed().min(PASS_TIME);
        let share = u128::from(self.pass_bytes) * elapsed.as_millis() / PASS_TIME.as_millis();
        let granted = i64::try_from(share + u128::from(ROUND_BYTES)).unwrap_or(i64::MAX);
        self.credit = self.credit.saturating_add(granted);
        self.granted_at = Instant::now();
    }

    /// Returns whether a step would read something, now or when the rate allows it.
    fn has_work(&self) -> bool {
        !self.left.is_empty()
            && !self.has_failed
            && (self.credit > 0 || self.is_hurried && !self.is_verified)
    }

    /// Reads objects for about a second. Returns why one of them is lost. After an outage, it continues in the next round, with the next object.
    pub(crate) async fn step(
        &mut self,
        bucket: &Bucket,
        generation: &Generation,
    ) -> anyhow::Result<Option<String>> {
        let until = Instant::now() + STEP_TIME;
        while self.has_work()
            && self.free_at.max(Instant::now()) < until
            && let Some(&object) = self.left.front()
        {
            // This pause keeps the reads within `backup.max.bytes.per.second`.
            tokio::time::sleep_until(self.free_at).await;
            match loss_of(bucket, generation, object).await {
                Ok(None) => {}
                Err(error) if !bucket::is_refusal(&error) => {
                    self.postpone(&format!("{error:#}"));
                    break;
                }
                found => return found,
            }
            let now = Instant::now();
            self.free_at = now + self.rate.take(object.bytes, now.into_std());
            if self.credit > 0 {
                self.credit = self.credit.saturating_sub_unsigned(object.bytes);
            }
            self.left.pop_front();
            if self.left.is_empty() && !self.is_verified {
                info!(generation = %self.generation, "all objects of the generation are verified");
                self.is_verified = true;
            }
        }
        Ok(None)
    }

    /// Moves the next object to the end of the pass.
    fn postpone(&mut self, why: &str) {
        info!(why, "an object of the backup is read again later");
        self.has_failed = true;
        if let Some(mut object) = self.left.pop_front() {
            if object.failed_at.get_or_insert_with(Instant::now).elapsed() >= FAILING_MAX {
                self.stuck = Some(format!(
                    "an object has been unreadable for an hour; if that lasts, run chronosctl backup now --full: {why}"
                ));
            }
            self.left.push_back(object);
        }
    }
}

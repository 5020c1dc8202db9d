//! Finds and deletes the generations that are older than `backup.retention.ms`.

use std::{collections::BTreeMap, time::Duration};

use common::units::TimestampMs;
use tokio::time::Instant;
use tracing::info;

use crate::{bucket::Bucket, format::GenerationName, generation};

/// A round deletes for about this time. The next one continues.
const DELETION_TIME: Duration = Duration::from_secs(10);

/// The times of the last points of generations that have a successor.
#[derive(Debug, Default)]
pub(super) struct Expiry(BTreeMap<GenerationName, TimestampMs>);

/// Returns the time of a generation's last point. An unreadable one counts as written `now`.
async fn end_of(
    bucket: &Bucket,
    name: &GenerationName,
    now: TimestampMs,
) -> anyhow::Result<TimestampMs> {
    let count = generation::next_number(bucket, &name.points()).await?;
    let Some(last) = count.checked_sub(1) else {
        return Ok(name.began);
    };
    let point = generation::read_point(bucket, name.point(last)).await?;
    Ok(point.map_or(now, |read| read.point.time))
}

impl Expiry {
    /// Returns those of some generations with a successor whose last point is so old.
    pub(super) async fn expired(
        &mut self,
        bucket: &Bucket,
        names: &[GenerationName],
        now: TimestampMs,
        retention_ms: i64,
    ) -> anyhow::Result<Vec<GenerationName>> {
        self.0.retain(|name, _| names.contains(name));
        for name in names {
            if !self.0.contains_key(name) {
                self.0
                    .insert(name.clone(), end_of(bucket, name, now).await?);
            }
        }
        let expired = self
            .0
            .iter()
            .filter(|(_, end)| now.0 - end.0 >= retention_ms);
        Ok(expired.map(|(name, _)| name.clone()).collect())
    }
}

/// Deletes generations, the points first. Returns those that are gone.
pub(super) async fn delete(
    bucket: &Bucket,
    names: Vec<GenerationName>,
) -> anyhow::Result<Vec<GenerationName>> {
    let until = Instant::now() + DELETION_TIME;
    let mut deleted = Vec::new();
    for name in names {
        info!(generation = %name, "deleting an expired generation of the backup");
        let is_gone = bucket.delete_all(&name.points(), until).await?
            && bucket.delete_all(&name.packs(), until).await?;
        if !is_gone {
            break;
        }
        deleted.push(name);
    }
    Ok(deleted)
}

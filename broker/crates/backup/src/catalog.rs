//! All generations in a bucket, and the choice of a point.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use futures::future::BoxFuture;
use storage::units::TimestampMs;

use crate::{
    bucket::Bucket,
    generation::{self, Generation},
};

/// The point that an operator asks for.
#[derive(Debug, Default)]
pub struct Choice {
    /// No later point is taken.
    pub at: Option<TimestampMs>,
    /// A cluster id, or the name of a generation.
    pub from: Option<String>,
    /// Whether the point may be partial.
    pub allows_partial: bool,
}

/// The generations in a bucket, by cluster and age.
#[derive(Debug)]
pub struct Catalog(Vec<Generation>);

impl Catalog {
    /// Reads all points. Fails if there is no backup.
    pub fn read(bucket: &Bucket) -> BoxFuture<'_, anyhow::Result<Self>> {
        Box::pin(async move {
            let mut generations = Vec::new();
            // A folder can have others that the node may not read, such as `lost+found`.
            let is_cluster_id = |name: &String| name.len() == metadata::random_uuid().len();
            for cluster in bucket.list("").await?.into_iter().filter(is_cluster_id) {
                for name in generation::names(bucket, &cluster).await? {
                    generations.push(Generation::read(bucket, name).await?);
                }
            }
            ensure!(
                !generations.is_empty(),
                "{} has no backup; name the backup.url of the cluster",
                bucket.url
            );
            Ok(Self(generations))
        })
    }

    /// Returns the generations.
    pub fn generations(&self) -> &[Generation] {
        &self.0
    }

    /// Returns a generation, and the number of a point in it. Never takes an older point in place of an unreadable one.
    pub(crate) fn choose(&self, choice: &Choice) -> anyhow::Result<(&Generation, usize)> {
        const LIST: &str = "see chronosdb backup list";
        let at = choice.at.unwrap_or(TimestampMs(i64::MAX));
        let is_named = |g: &&Generation| {
            choice
                .from
                .as_ref()
                .is_none_or(|from| *from == g.name.cluster || *from == g.name.to_string())
        };
        let named: Vec<_> = self.0.iter().filter(is_named).collect();
        ensure!(
            !named.is_empty(),
            "--from names no cluster and no generation; {LIST}"
        );
        let clusters: BTreeSet<_> = named.iter().map(|g| g.name.cluster.as_str()).collect();
        ensure!(
            clusters.len() == 1,
            "there are backups of several clusters: {}; name one with --from, {LIST}",
            Vec::from_iter(clusters).join(", ")
        );
        let found = named.iter().filter_map(|generation| {
            let number = generation.points.iter().rposition(|point| {
                point.time <= at && (choice.allows_partial || point.problem.is_none())
            })?;
            // A full copy that is under way has less than the generation before it.
            let is_filled = generation
                .complete_points()
                .next()
                .is_some_and(|first| first <= at);
            Some((is_filled, *generation, number))
        });
        let best = found.max_by_key(|(is_filled, generation, _)| (*is_filled, &generation.name));
        let best = best.map(|(_, generation, number)| (generation, number));
        for other in &named {
            if let Some(why) = &other.damage
                && other.last_time() < at
                && best.is_none_or(|(best, _)| other.name >= best.name)
            {
                bail!(
                    "{why}; to restore an earlier point, add --at {}",
                    other.last_time()
                );
            }
            if let Some((best, _)) = best
                && other.name.life != best.name.life
                && other.name < best.name
                && other.last_time() > best.name.began
            {
                bail!(
                    "two clusters with the same id have run at once, and have written {} and {}; name one with --from",
                    other.name,
                    best.name
                );
            }
        }
        best.with_context(|| {
            format!(
                "there is no complete point{}; {LIST}",
                choice.at.map_or("", |_| " up to that time")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{format::GenerationName, generation::PointEntry};

    /// Negative times stand for partial points, and 0 for damage.
    fn generation(name: &str, times: &[i64]) -> Generation {
        let (cluster, folder) = name.split_once('/').unwrap();
        let mut generation = Generation::new(GenerationName::parse(cluster, folder).unwrap());
        let entry = |time: &i64| PointEntry {
            time: TimestampMs(time.abs()),
            problem: (*time < 0).then(String::new),
            packs: Vec::new(),
        };
        generation.points = times.iter().filter(|time| **time != 0).map(entry).collect();
        generation.damage = times.contains(&0).then(|| "damaged".into());
        generation
    }

    #[test]
    fn the_last_point_is_taken_unless_it_is_unreadable_or_ambiguous() {
        const NEXT: &str = "a/25-00000000";
        for (name, times, at, allows_partial, expected) in [
            (NEXT, &[-26, 50][..], 99, false, "point 50"),
            (NEXT, &[-26, 50], 49, false, "point 30"),
            (NEXT, &[-26, -50], 99, true, "point 40"),
            (NEXT, &[50], 19, false, "no complete point"),
            (NEXT, &[50, 0], 99, false, "--at 50"),
            (NEXT, &[50, 0], 50, false, "point 50"),
            (NEXT, &[0], 99, false, "--at 25"),
            ("a/5-00000000", &[6, 0], 99, false, "point 30"),
            ("a/45-00000007", &[50], 99, false, "point 50"),
            ("a/25-00000007", &[50], 99, false, "same id"),
            ("b/45-00000000", &[50], 99, false, "several clusters"),
        ] {
            let catalog = Catalog(vec![
                generation("a/10-00000000", &[20, 30, -40]),
                generation(name, times),
            ]);
            let choice = Choice {
                at: Some(TimestampMs(at)),
                from: None,
                allows_partial,
            };
            let found = catalog.choose(&choice).map_or_else(
                |error| error.to_string(),
                |(g, number)| format!("point {}", g.points[number].time),
            );
            assert!(found.contains(expected), "{name} {times:?} {at}: {found}");
        }
    }
}

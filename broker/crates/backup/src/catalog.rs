//! All generations in a bucket, and the choice of a point.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{bail, ensure};
use common::units::{TimestampMs, TopicId};
use futures::future::BoxFuture;

use crate::{
    bucket::Bucket,
    format::GenerationName,
    generation::{self, Generation, PointEntry},
};

/// The point that an operator asks for.
#[derive(Clone, Debug, Default)]
pub struct Choice {
    /// No later point is taken.
    pub at: Option<TimestampMs>,
    /// A cluster id, or the name of a generation.
    pub from: Option<String>,
    /// Whether the point may be partial.
    pub allows_partial: bool,
    /// The point must have a topic with this name.
    pub topic: Option<String>,
    /// That topic must not have this id.
    pub except_id: Option<TopicId>,
    /// Whether a time must be given if several topics have had that name.
    pub needs_unique_topic: bool,
}

impl Choice {
    fn fits(&self, point: &PointEntry) -> bool {
        let has = |topic| (point.topics.get(topic)).is_some_and(|id| Some(*id) != self.except_id);
        self.at.is_none_or(|at| point.time <= at)
            && (self.allows_partial || point.problem.is_none())
            && self.topic.as_ref().is_none_or(has)
    }
}

/// A point of a generation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Chosen<'a> {
    pub(crate) generation: &'a Generation,
    pub(crate) number: usize,
    pub(crate) point: &'a PointEntry,
}

const LIST: &str = "see chronosdb backup list";

/// Returns the last point that fits in each generation.
fn last_points<'a>(generations: &[&'a Generation], choice: &Choice) -> Vec<Chosen<'a>> {
    let found = generations.iter().filter_map(|generation| {
        let mut points = generation.points.iter().enumerate();
        let (number, point) = points.rfind(|(_, point)| choice.fits(point))?;
        Some(Chosen {
            generation,
            number,
            point,
        })
    });
    found.collect()
}

/// Returns the last point that fits, whether or not later ones are unreadable.
fn best<'a>(generations: &[&'a Generation], choice: &Choice) -> Option<Chosen<'a>> {
    last_points(generations, choice)
        .into_iter()
        .max_by_key(|chosen| {
            // A full copy that is under way has less than the generation before it.
            let mut so_far = chosen.generation.points.iter().take(chosen.number + 1);
            (
                so_far.any(|point| point.problem.is_none()),
                &chosen.generation.name,
            )
        })
}

/// Fails if points that fit have different topics with the chosen name.
fn check_unique_topic(generations: &[&Generation], choice: &Choice) -> anyhow::Result<()> {
    let Some(topic) = choice
        .topic
        .as_ref()
        .filter(|_| choice.needs_unique_topic && choice.at.is_none())
    else {
        return Ok(());
    };
    let mut last = BTreeMap::new();
    for point in generations
        .iter()
        .flat_map(|generation| &generation.points)
        .filter(|point| choice.fits(point))
    {
        let time = last.entry(point.topics.get(topic)).or_insert(point.time);
        *time = point.time.max(*time);
    }
    let times = last.into_values().collect::<BTreeSet<_>>();
    ensure!(
        times.len() <= 1,
        "the backup has {} deleted topics named {topic}; choose the last point of one with --at {}",
        times.len(),
        times
            .iter()
            .copied()
            .map(rfc3339)
            .collect::<Vec<_>>()
            .join(" or --at ")
    );
    Ok(())
}

/// Returns a time as `--at` takes it.
fn rfc3339(time: TimestampMs) -> String {
    jiff::Timestamp::from_millisecond(time.0)
        .map_or_else(|_| time.to_string(), |time| time.to_string())
}

/// Returns the options with which a restore takes a point.
fn options_for(chosen: Chosen<'_>) -> String {
    format!(
        "--from {} --at {}",
        chosen.generation.name,
        rfc3339(chosen.point.time)
    )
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
            for cluster in bucket.folders("").await?.into_iter().filter(is_cluster_id) {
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

    /// Returns the generations that a choice allows. They belong to one cluster.
    fn named(&self, choice: &Choice) -> anyhow::Result<Vec<&Generation>> {
        let is_named = |g: &&Generation| {
            (choice.from.as_ref())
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
        Ok(named)
    }

    /// Returns a point, and warnings about the later ones. Only a partial restore takes an older point in place of an unreadable one.
    pub(crate) fn choose(&self, choice: &Choice) -> anyhow::Result<(Chosen<'_>, Vec<String>)> {
        let named = self.named(choice)?;
        check_unique_topic(&named, choice)?;
        let found = best(&named, choice);
        let unreadable = named.iter().rev().find_map(|other| {
            let may_be_later = choice.at.is_none_or(|at| other.last_time() < at)
                && found.is_none_or(|found| other.name >= found.generation.name);
            other.damage.as_ref().filter(|_| may_be_later)
        });
        let partial = Choice {
            allows_partial: true,
            ..choice.clone()
        };
        let newest = last_points(&named, &partial)
            .into_iter()
            .max_by_key(|last| last.point.time);
        let best_partial = best(&named, &partial);
        let later = best_partial.into_iter().chain(newest).find_map(|later| {
            let why = later.point.problem.as_ref()?;
            let name = &later.generation.name;
            let is_best = best_partial.is_some_and(|best| best.generation.name == *name);
            // A full copy that is under way is passed over. Beside a generation with points of the same rounds, it has nothing newer.
            let from = if is_best {
                String::new()
            } else {
                format!(" --from {name}")
            };
            let is_beside = !is_best && found.is_some_and(|found| found.point.time > name.began);
            let is_later =
                !is_beside && found.is_none_or(|found| found.point.time < later.point.time);
            let time = rfc3339(later.point.time);
            is_later
                .then(|| format!("--allow-partial{from} takes the partial point of {time}: {why}"))
        });
        let Some(found) = found else {
            if let Some(topic) = &choice.topic {
                let of_any_id = Choice {
                    except_id: None,
                    ..choice.clone()
                };
                ensure!(
                    later.is_some() || unreadable.is_some() || best(&named, &of_any_id).is_none(),
                    "the backup has no deleted topic {topic:?}, only the one that exists; to read its earlier records, start a side node (docs/operating/undo.md)"
                );
            }
            let topic = (choice.topic.as_ref()).map(|topic| format!(" with the topic {topic:?}"));
            let hints = unreadable
                .into_iter()
                .chain(&later)
                .map(|hint| format!("; {hint}"))
                .collect::<Vec<_>>();
            bail!(
                "there is no {}point{}{}{}; {LIST}",
                if choice.allows_partial {
                    ""
                } else {
                    "complete "
                },
                topic.unwrap_or_default(),
                choice.at.map_or("", |_| " up to that time"),
                hints.concat()
            );
        };
        let name = &found.generation.name;
        let is_rival = |other: &&&Generation| {
            other.name.life != name.life && other.name < *name && other.last_time() > name.began
        };
        if let Some(other) = named.iter().find(is_rival) {
            bail!(
                "two clusters with the same id have run at once, and have written {} and {name}; name one with --from",
                other.name
            );
        }
        if let Some(why) = unreadable.filter(|_| !choice.allows_partial) {
            bail!(
                "{why}; to restore the last point before it, add {}",
                options_for(found)
            );
        }
        let unreadable = unreadable.map(|why| format!("later points are left out: {why}"));
        let later = later
            .map(|hint| format!("later points are left out, because they are partial; {hint}"));
        Ok((found, unreadable.into_iter().chain(later).collect()))
    }

    /// Returns the options for the newest point that fits, and that does not need the packs of the point `damaged` of a generation.
    pub(crate) fn options_without(
        &self,
        choice: &Choice,
        of: &GenerationName,
        damaged: usize,
    ) -> Option<String> {
        let is_sibling = |g: &&Generation| (&g.name.cluster, g.name.life) == (&of.cluster, of.life);
        let found = self.0.iter().filter(is_sibling).filter_map(|generation| {
            let count = if generation.name == *of {
                damaged
            } else {
                usize::MAX
            };
            let mut points = generation.points.iter().take(count);
            let point = points.rfind(|point| point.problem.is_none() && choice.fits(point))?;
            let exact = Choice {
                at: Some(point.time),
                ..choice.clone()
            };
            // A later point has an earlier time if the clock was set back.
            best(&[generation], &exact).filter(|chosen| chosen.number < count)
        });
        found
            .max_by_key(|chosen| chosen.point.time)
            .map(options_for)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Negative times stand for partial points, and 0 for damage.
    fn generation(name: &str, times: &[i64]) -> Generation {
        let (cluster, folder) = name.split_once('/').unwrap();
        let mut generation = Generation::new(GenerationName::parse(cluster, folder).unwrap());
        let entry = |time: &i64| PointEntry {
            time: TimestampMs(time.abs()),
            problem: (*time < 0).then(String::new),
            ..PointEntry::default()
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
            (
                NEXT,
                &[-26, 50],
                49,
                false,
                "point 30: later points are left out, because they are partial",
            ),
            (NEXT, &[-26, -50], 99, true, "point 40"),
            (
                "a/45-00000000",
                &[-50],
                99,
                true,
                "point 40: later points are left out, because they are partial; --allow-partial --from a/45",
            ),
            (NEXT, &[50], 19, false, "no complete point"),
            (NEXT, &[50, 0], 99, false, "--at 1970-01-01T00:00:00.05Z"),
            (NEXT, &[50, 0], 50, false, "point 50"),
            (
                NEXT,
                &[0],
                99,
                false,
                "--from a/10-00000000 --at 1970-01-01T00:00:00.03Z",
            ),
            (
                NEXT,
                &[50, 0],
                99,
                true,
                "point 50: later points are left out: damaged",
            ),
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
                allows_partial,
                ..Choice::default()
            };
            let found = catalog.choose(&choice).map_or_else(
                |error| error.to_string(),
                |(chosen, warnings)| format!("point {}: {}", chosen.point.time, warnings.concat()),
            );
            assert!(found.contains(expected), "{name} {times:?} {at}: {found}");
        }
    }
}

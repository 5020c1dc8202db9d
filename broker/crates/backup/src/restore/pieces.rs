//! Reads the pieces of all chains in order. A chain ends at its first lost piece, because the units behind it can depend on that one.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use anyhow::ensure;
use bytes::Bytes;
use common::units::Offset;
use futures::{StreamExt, stream};

use super::Plan;
use crate::{
    bucket,
    cuts::partition_name,
    format::{Chain, Pack, Piece, Pieces},
    generation,
};

/// So many packs are read at a time.
const READS_AT_ONCE: usize = 3;

/// The damage in the packs of a point.
#[derive(Debug, Default)]
pub struct Damage {
    /// Why each damaged pack is damaged.
    pub packs: Vec<String>,
    /// The number of the point that has the first of them.
    pub(super) first_point: Option<usize>,
    /// The options for the last point without the damage, if there is one.
    pub(super) earlier: Option<String>,
    /// The partitions that end early, with the offsets that they lack.
    pub ended: Vec<(String, Range<Offset>)>,
}

impl Damage {
    /// Returns a line for each pack and each partition, and one about an earlier point.
    pub fn lines(&self) -> Vec<String> {
        let ended = self.ended.iter().map(|(name, Range { start, end })| {
            format!("partition {name} ends at offset {start} instead of {end}")
        });
        let earlier = self
            .earlier
            .iter()
            .map(|options| format!("for the last point without this damage, add {options}"));
        self.packs
            .iter()
            .cloned()
            .chain(ended)
            .chain(earlier)
            .collect()
    }
}

impl Plan {
    /// Returns the packs with topics to restore, each with the number of its point.
    pub(super) fn packs(&self) -> impl Iterator<Item = (usize, &Pack)> {
        let image = &self.generation.metadata.image;
        let points = self.generation.points.iter().enumerate();
        let all =
            points.flat_map(|(number, point)| point.packs.iter().map(move |pack| (number, pack)));
        all.filter(|(_, pack)| {
            pack.topics
                .iter()
                .any(|id| image.topic_by_id(*id).is_some())
        })
    }

    /// Reads a pack. It counts as lost if the bucket has failed for the whole wait, and still gives another pack.
    async fn read_pack(&self, pack: &Pack) -> anyhow::Result<Pieces> {
        let generation = &self.generation.name;
        let error = match generation::read_pack(&self.bucket, generation, pack).await {
            Err(error) if !bucket::is_refusal(&error) => error,
            result => return result,
        };
        let name = generation.pack(pack);
        let mut others = self.packs().map(|(_, other)| generation.pack(other));
        if let Some(other) = others.find(|other| *other != name)
            && self.bucket.try_read(&other).await.is_some()
        {
            // The outage may have ended just now.
            return Ok(match self.bucket.try_read(&name).await {
                Some(content) => pack.split(&name, content),
                None => Pieces {
                    loss: Some(format!(
                        "{name} has failed for the whole wait, unlike other packs; a longer --wait may help: {error:#}"
                    )),
                    ..Pieces::default()
                },
            });
        }
        Err(error)
    }

    /// Passes on the pieces of each chain up to its first gap. With `stops_at_gap`, the result names only the first gaps that are found.
    pub(crate) async fn read(
        &self,
        stops_at_gap: bool,
        mut progress: impl FnMut(u64),
        mut take: impl FnMut(&Chain, Piece, Bytes) -> anyhow::Result<()>,
    ) -> anyhow::Result<Damage> {
        let name = &self.generation.name;
        let chains = &self.generation.chains;
        let read = |(number, pack)| async move { (number, pack, self.read_pack(pack).await) };
        let mut packs = stream::iter(self.packs()).map(read).buffered(READS_AT_ONCE);
        let mut ends = BTreeMap::new();
        let mut with_gap = BTreeSet::new();
        let mut damage = Damage::default();
        let mut done = 0;
        while let Some((number, pack, pieces)) = packs.next().await {
            let pieces = pieces?;
            if let Some(why) = pieces.loss {
                let last = name.point(self.generation.points.len().saturating_sub(1));
                ensure!(
                    generation::read_point(&self.bucket, last).await?.is_ok(),
                    "the generation {name} has vanished during the restore; check the bucket or the mount, and try again"
                );
                damage.packs.push(why);
                damage.first_point.get_or_insert(number);
            }
            for (piece, units) in pieces.intact {
                let key = piece.partition;
                let is_needed = |chain: &&Chain| number >= chain.since && piece.end > chain.first;
                let Some(chain) = chains.get(&key).filter(is_needed) else {
                    continue;
                };
                // The segments of another leader can begin within a piece.
                let end = ends.entry(key).or_insert(piece.first.min(chain.first));
                if piece.first == *end && !with_gap.contains(&key) {
                    *end = piece.end;
                    take(chain, piece, units)?;
                } else {
                    with_gap.insert(key);
                }
            }
            done += pack.bytes;
            progress(done);
            if stops_at_gap && !with_gap.is_empty() {
                break;
            }
        }
        let has_stopped = stops_at_gap && !with_gap.is_empty();
        for (key, chain) in chains {
            let end = *ends.get(key).unwrap_or(&chain.first);
            if with_gap.contains(key) || end != chain.end && !has_stopped {
                let name = partition_name(&self.generation.metadata.image, *key);
                damage.ended.push((name, end..chain.end));
            }
        }
        Ok(damage)
    }
}

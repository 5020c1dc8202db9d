//! Delivers finished records to one group again.

use std::sync::Arc;

use kafka_compat::protocol::error::ResponseError as Kafka;
use partition::Partition;
use storage::blocking::run_in_place;

use crate::{
    partitions::SharePartitions,
    reader::{Found, Reader},
    window::Redriven,
};

impl SharePartitions {
    /// Parks records again, due now and with all tries. Each is named by its offset and its leader epoch. Returns after the commit.
    pub async fn redrive(
        self: &Arc<Self>,
        group: &str,
        source: &Arc<Partition>,
        records: &[(i64, i32)],
    ) -> Result<Vec<Redriven>, Kafka> {
        let states = self.context.store.states(group).await?;
        if states
            .get(&source.key)
            .is_none_or(|state| state.progress.is_none())
        {
            return Err(Kafka::GroupIdNotFound);
        }
        if let Some(verified) = self.get(group, source.key).and_then(|old| old.verify()) {
            let _fenced = verified.wait().await;
        }
        let share = self.open(&group.into(), source);
        // The load commits the first version.
        share.commit_of(1).wait().await?;
        let exist = run_in_place(|| find(source, records))?;
        let applied = share.with_window(share.config(), |window, rules| {
            let results = records.iter().zip(exist).map(|((offset, _), exists)| {
                if exists {
                    window.redrive(*offset, rules)
                } else {
                    Redriven::Removed
                }
            });
            (results.collect(), window.raise_version())
        });
        let (results, version) = applied.ok_or(Kafka::NotLeaderOrFollower)?;
        share.commit_of(version).wait().await?;
        Ok(results)
    }
}

/// Returns for each record whether the log has it. Blocks on the disk.
fn find(source: &Partition, records: &[(i64, i32)]) -> Result<Vec<bool>, Kafka> {
    let mut ascending: Vec<_> = records.iter().zip(0..).collect();
    ascending.sort_unstable();
    let (mut reader, mut found, mut exist) = (Reader::of_all(source), Found::default(), Vec::new());
    for ((offset, epoch), index) in ascending {
        if *offset >= found.offsets.end {
            found = reader.next(*offset)?.unwrap_or_default();
        }
        let has_epoch = found
            .batch
            .as_ref()
            .is_some_and(|batch| batch.header.leader_epoch == *epoch);
        exist.push((
            index,
            has_epoch && found.records.iter().any(|offsets| offsets.contains(offset)),
        ));
    }
    exist.sort_unstable();
    Ok(exist
        .into_iter()
        .map(|(_, exists): (usize, _)| exists)
        .collect())
}

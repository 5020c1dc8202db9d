//! Creates the dead-letter topic of a job, writes to it, and finds its offsets.

use std::ops::Range;

use admin_client::{
    batch::Batch,
    time::now_ms,
    wire::{self, TopicPartition},
};
use anyhow::Context;
use bytes::Bytes;

use super::{BYTES_MAX, Outcome, Sink, UNCOMPRESSED_BYTES_MAX};
use crate::pull::dead_letter::Letter;

impl Sink {
    /// Sends a dead letter. See [`Letter::to_record`] for the arguments.
    pub(in crate::pull) async fn send_dead_letter(
        &mut self,
        letter: &Letter<'_>,
        (inbox, why): (&str, &str),
        again: Option<i64>,
    ) -> anyhow::Result<Outcome> {
        let batch = Batch::of(&letter.to_record(inbox, why, again, now_ms()));
        self.produce_dead_letter(batch).await
    }

    /// Returns the offsets of the dead-letter topic; `None` while it has no leader.
    pub(in crate::pull) async fn dead_letter_bounds(
        &mut self,
    ) -> anyhow::Result<Option<Range<i64>>> {
        let place = TopicPartition {
            topic: self.dead_letters.clone(),
            partition: 0,
        };
        if !self.leaders.contains_key(&place) {
            return Ok(Some(0..0));
        }
        self.ask(async |cluster| {
            let mut offset = async |time| {
                let found = cluster.list_offsets(&[(place.clone(), time)]).await?;
                anyhow::Ok(found.into_values().flatten().next())
            };
            let first = offset(wire::EARLIEST).await?;
            let end = offset(wire::LATEST).await?;
            Ok(first.zip(end).map(|(first, end)| first..end))
        })
        .await
    }

    /// The first dead letter creates their topic.
    async fn produce_dead_letter(&mut self, batch: Bytes) -> anyhow::Result<Outcome> {
        let topic = self.dead_letters.clone();
        if !self.leaders.keys().any(|of| of.topic == topic) {
            let settings = [
                ("retention.ms", "-1"),
                ("cleanup.policy", "delete"),
                (BYTES_MAX, &UNCOMPRESSED_BYTES_MAX.to_string()),
            ]
            .map(|(name, value)| (name.into(), value.into()));
            if let Err(error) = self.create(&topic, 1, settings.into()).await {
                return Ok(Outcome::Blocked(format!("{error:#}")));
            }
            self.find_leaders().await?;
        }
        Ok(self
            .produce(topic, vec![(0, batch)])
            .await?
            .pop()
            .context("the response of the node is empty")?
            .1)
    }
}

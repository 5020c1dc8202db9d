//! Answers the fetches and takes in the acks of other replicas.

use bytes::Bytes;
use common::units::PartitionKey;
use peers::{Payload, Responder};
use replication::{
    fetch::{Ack, FetchRefusal},
    push::Position,
};
use storage::log::LogDescription;

use super::{ReplicaManager, partition_of, rules_of};
use crate::replicas::{
    encoding::{Encoding, read_call},
    messages::{AckCall, FetchCall, FetchResult},
    open_fetch::{FetchOptions, Fetched, OpenFetch},
    response_size::FETCH_BYTES,
    throttle::Rates,
};

impl ReplicaManager {
    /// Answers a fetch of another replica. Sends pushes by `responder`, and returns the last response.
    pub(crate) async fn handle_fetch(
        &self,
        encoding: Encoding,
        payload: &[u8],
        responder: &Responder,
    ) -> Result<Payload, String> {
        let (call, known) = read_call(payload)?;
        let FetchCall {
            topic,
            partition: index,
            request,
            bytes_max,
            prepaid,
            is_first,
        } = call;
        let key = PartitionKey { topic, index };
        let led = self
            .led(key)
            .ok_or("this node does not lead the partition")?;
        let image = self.metadata.image();
        let rules = rules_of(&image, key).ok_or("the partition does not exist")?;
        let nodes = self.nodes(&image);
        let is_in_sync = rules.isr.contains(&request.node);
        let is_unproven = rules.unproven.contains(&request.node);
        let is_urgent = is_unproven || !is_in_sync && led.waits_for(request.node, &nodes);
        let rates = if is_in_sync || is_urgent {
            Rates::default()
        } else {
            self.sent.rates(&image, key)
        };
        let bytes_max = bytes_max.into_iter().chain(self.sent.response_bytes(rates));
        let bytes_max = bytes_max.min();
        let is_proven_in_sync = is_in_sync && !is_unproven;
        let options = FetchOptions {
            bytes_max: match bytes_max {
                Some(throttled) => throttled.min(FETCH_BYTES),
                None if is_in_sync => FETCH_BYTES,
                None => led.catch_up_bytes(&request),
            },
            reports_commits: self.has_rack_selector && is_in_sync,
            is_in_sync: is_proven_in_sync,
            may_push: encoding == Encoding::Pushed && is_proven_in_sync && bytes_max.is_none(),
        };
        let refuse = |refusal: FetchRefusal, offset| {
            let head = FetchResult::unthrottled(Err(refusal), is_urgent);
            let is_last = true;
            let position = Position { offset, is_last };
            encoding.write_fetched(head, LogDescription::default(), position, Bytes::new())
        };
        let outcome = match led.validate(&request, known, &rules, &nodes) {
            Ok(outcome) => outcome,
            Err(refusal) => return refuse(refusal, request.offset),
        };
        if !is_proven_in_sync && led.wants_isr_change(&nodes) {
            self.isr_may_change.notify_one();
        }
        // A fetch with pushes can last for days.
        drop((image, rules, nodes));
        let mut fetch = OpenFetch::new(&led, &request, outcome, known, options);
        loop {
            let (fetched, position) = match fetch.next().await {
                Ok(next) => next,
                Err(refusal) => return refuse(refusal, fetch.offset().0),
            };
            let Fetched {
                response,
                mut log,
                mut units,
                ..
            } = fetched;
            // The ids that this node lacks are not in its log, and other replicas may have them.
            log.message_ids |= self.lacks_ids(key);
            let mut head = FetchResult::unthrottled(Ok(response), is_urgent);
            let unpaid = units.len().saturating_sub(prepaid.unwrap_or(0));
            head.pause = Some(self.sent.take(rates, unpaid)).filter(|pause| !pause.is_zero());
            if is_first && !is_in_sync && bytes_max.is_some() && !units.is_empty() {
                head.announced = Some(std::mem::take(&mut units).len());
            }
            let payload = encoding.write_fetched(head, log, position, units)?;
            if position.is_last {
                return Ok(payload);
            }
            responder.send(payload).await?;
        }
    }

    fn lacks_ids(&self, key: PartitionKey) -> bool {
        let image = self.metadata.image();
        partition_of(&image, key).is_some_and(|state| state.lacking_ids.contains_key(&self.node))
    }

    /// Takes in what another replica has synced.
    pub(crate) async fn handle_ack(&self, payload: &[u8]) -> Result<Payload, String> {
        let (key, ack) = read_ack(payload)?;
        if let Some(led) = self.led(key) {
            led.acked(&ack).await;
        }
        Ok(Payload::default())
    }

    /// Takes in an ack unless its partition is locked, perhaps by a task that waits for the disk. Returns whether it has.
    pub(crate) fn try_handle_ack(&self, payload: &[u8]) -> bool {
        read_ack(payload)
            .is_ok_and(|(key, ack)| self.led(key).is_some_and(|led| led.try_acked(&ack)))
    }
}

fn read_ack(payload: &[u8]) -> Result<(PartitionKey, Ack), String> {
    let AckCall {
        topic,
        partition: index,
        ack,
    } = read_call(payload)?;
    Ok((PartitionKey { topic, index }, ack))
}

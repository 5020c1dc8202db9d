//! InitProducerId (key 22): versions 0 to 5.
//!
//! An idempotent producer gets an id from the block that the metadata reserved for this node (KIP-730), with epoch 0. A transactional id
//! keeps its producer id and gets a higher epoch, which fences the producer that used it before (KIP-98, KIP-360).

use std::sync::Arc;

use common::units::Producer;
use data_plane::{
    Broker,
    api::{error_code::Kafka, transactional},
    auth::Caller,
};
use kafka_compat::protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};
use security::acl::{Operation, Resource};

/// The first version whose clients know `PRODUCER_FENCED`.
const SAYS_FENCED: i16 = 4;

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    version: i16,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let (code, Producer { id, epoch }) = match give(&broker, &caller, &request).await {
        Ok(producer) => (0, producer),
        Err(code) => {
            let code = transactional::or_older(code, version >= SAYS_FENCED);
            (code.code(), Producer { id: -1, epoch: -1 })
        }
    };
    InitProducerIdResponse::default()
        .with_error_code(code)
        .with_producer_id(ProducerId(id))
        .with_producer_epoch(epoch)
}

async fn give(
    broker: &Broker,
    caller: &Caller,
    request: &InitProducerIdRequest,
) -> Result<Producer, Kafka> {
    match &request.transactional_id {
        Some(name) => caller.check(Operation::Write, Resource::transactional_id(name))?,
        None => caller.check_idempotent_write()?,
    }
    let (id, epoch) = (request.producer_id.0, request.producer_epoch);
    // An id without an epoch, or an epoch without an id, identifies no producer (KIP-360).
    if (id == -1) != (epoch == -1) {
        return Err(Kafka::InvalidRequest);
    }
    if let Some(name) = &request.transactional_id {
        let expected = (id != -1).then_some(Producer { id, epoch });
        let timeout_ms = request.transaction_timeout_ms;
        return broker.transactions.init(name, timeout_ms, expected).await;
    }
    // As in Kafka, an idempotent producer that asks again gets a new id with epoch 0: without a transactional id, the broker cannot know
    // whether the old id is still in use.
    let id = broker.producer_ids.next(&broker.metadata).await;
    let id = id.map_err(|e| coordinators::transaction::producer_id_error(&e))?;
    Ok(Producer { id, epoch: 0 })
}

impl super::ErrorCodes for InitProducerIdResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}

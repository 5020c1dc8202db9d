//! EndTxn (key 26): versions 0 to 5. Commits or aborts a transaction. From v5 on this raises the producer's epoch, and the response has the
//! new one (KIP-890).
//!
//! The response is sent when the decision is committed, and usually also the markers in all partitions.

use std::sync::Arc;

use common::units::Producer;
use data_plane::{Broker, api::transactional, auth::Caller};
use kafka_compat::protocol::messages::{EndTxnRequest, EndTxnResponse, ProducerId};
use security::acl::{Operation, Resource};
use storage::control::MarkerKind;

/// The first version whose clients know `PRODUCER_FENCED`.
const SAYS_FENCED: i16 = 2;
/// The first version whose clients take the new epoch from the response.
const RAISES: i16 = 5;

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    version: i16,
    request: EndTxnRequest,
) -> EndTxnResponse {
    if let Err(code) = caller.check(
        Operation::Write,
        Resource::transactional_id(&request.transactional_id),
    ) {
        return EndTxnResponse::default().with_error_code(code.code());
    }
    let producer = Producer {
        id: request.producer_id.0,
        epoch: request.producer_epoch,
    };
    let kind = if request.committed {
        MarkerKind::Commit
    } else {
        MarkerKind::Abort
    };
    let of_transactions = if version >= RAISES { 2 } else { 0 };
    let id = &request.transactional_id;
    let ending = broker.transactions.end(id, producer, kind, of_transactions);
    let (code, next) = match ending.await {
        Ok(next) => (0, next),
        Err(code) => {
            let code = transactional::or_older(code, version >= SAYS_FENCED);
            (code.code(), Producer { id: -1, epoch: -1 })
        }
    };
    let answer = EndTxnResponse::default().with_error_code(code);
    if version < RAISES {
        return answer;
    }
    answer
        .with_producer_id(ProducerId(next.id))
        .with_producer_epoch(next.epoch)
}

impl super::ErrorCodes for EndTxnResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}

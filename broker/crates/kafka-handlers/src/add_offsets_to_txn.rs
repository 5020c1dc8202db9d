//! AddOffsetsToTxn (key 25): versions 0 to 4. Adds the partition that stores a group's offsets to a transaction, so that the transaction
//! can commit them.

use std::sync::Arc;

use common::units::Producer;
use coordinators::{partition_of, transaction::Partitions};
use data_plane::{Broker, api::transactional, auth::Caller};
use kafka_compat::protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use metadata::CONSUMER_OFFSETS;
use security::acl::{Operation, Resource};

/// The first version whose clients know `PRODUCER_FENCED`.
const SAYS_FENCED: i16 = 2;
/// The transaction version of clients that add partitions to their transactions themselves.
const OF_CLIENT: i16 = 0;

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    version: i16,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let allowed = caller.check(
        Operation::Write,
        Resource::transactional_id(&request.transactional_id),
    );
    if let Err(code) =
        allowed.and_then(|()| caller.check(Operation::Read, Resource::group(&request.group_id)))
    {
        return AddOffsetsToTxnResponse::default().with_error_code(code.code());
    }
    let producer = Producer {
        id: request.producer_id.0,
        epoch: request.producer_epoch,
    };
    // If the topic of groups does not exist yet, it will be created with this number of partitions.
    let partition = broker.groups.partition_of(&request.group_id);
    let partition = partition.unwrap_or_else(|_| {
        let partitions = broker.config.get().groups.topic_partitions;
        partition_of(&request.group_id, partitions)
    });
    let partitions: Partitions = [(CONSUMER_OFFSETS.to_owned(), [partition].into())].into();
    let id = &request.transactional_id;
    let adding = broker
        .transactions
        .add(id, producer, &partitions, OF_CLIENT);
    let code = adding.await.err().map_or(0, |code| {
        transactional::or_older(code, version >= SAYS_FENCED).code()
    });
    AddOffsetsToTxnResponse::default().with_error_code(code)
}

impl super::ErrorCodes for AddOffsetsToTxnResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}

//! `DeliveryService`: work queues without a Kafka client. The crate `delivery` does the work.

mod responses;

use std::{sync::Arc, time::Duration};

use coordinators::group::Refused;
use data_plane::{Broker, api::error_code::Kafka};
use delivery::{Ack, Answer, Ended, Subscriber, Subscription};
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use kafka_handlers::{internal_topics, work_queue};
use proto::admin::v1::{self as pb, delivery_service_server::DeliveryService};
use settings::share_groups::WAIT_MS_MAX;
use tonic::{Code, Request, Response, Status};

use self::responses::Responses;
use super::{
    access::caller_of,
    call_memory::CallMemory,
    conversions,
    delivery_token::Token,
    errors::{self, invalid, status, topic_not_found},
    kafka::error_status,
    lookup,
};

const CREDITS_MAX: u32 = 1_000;
/// The memory of a stream without records.
const STREAM_BYTES: usize = 64 << 10;

/// The service.
#[derive(Debug)]
pub(super) struct Service(pub(super) Arc<Broker>);

fn refusal(refused: impl Into<Refused>) -> Status {
    let Refused { code, why } = refused.into();
    error_status(code, why.as_deref())
}

impl Service {
    /// Checks a request, and creates the internal topics.
    async fn subscriber(
        &self,
        request: &pb::SubscribeRequest,
        host: String,
    ) -> Result<Subscriber, Status> {
        if request.credits > CREDITS_MAX {
            return Err(invalid("credits", format!("must be at most {CREDITS_MAX}")));
        }
        let image = self.0.metadata.image();
        let topic = image
            .topics
            .get(&request.topic)
            .ok_or_else(|| topic_not_found(format!("there is no topic '{}'", request.topic)))?;
        internal_topics::ensure_offsets(&self.0)
            .await
            .map_err(refusal)?;
        internal_topics::ensure_share_state(&self.0)
            .await
            .map_err(refusal)?;
        Ok(Subscriber {
            group: request.group_id.clone(),
            topic: topic.id,
            topic_name: topic.name.clone(),
            host,
        })
    }

    /// Applies an answer for a partition that this node leads. Returns the duration of locks.
    async fn answer(
        &self,
        token: &str,
        ack: Ack,
        delay: Option<Duration>,
        reason: &str,
    ) -> Result<i32, Status> {
        let Token {
            topic,
            partition,
            offset,
            holder,
            group,
        } = Token::parse(token)?;
        let key = lookup::partition(&self.0, topic, partition)?.key;
        let answered =
            self.0
                .shares
                .answer(group, (key, offset), holder, Answer { ack, delay, reason });
        answered.await.map_err(|refused| {
            if refused.code != Kafka::InvalidRecordState {
                return refusal(refused);
            }
            let record = [
                ("topic", topic.to_owned()),
                ("partition", partition.to_string()),
                ("offset", offset.to_string()),
            ];
            let why = format!("{topic}-{partition}: {}", refused.why.unwrap_or_default());
            errors::with(
                Code::FailedPrecondition,
                "LOCK_LOST",
                why,
                record.map(|(name, value)| (name.to_owned(), value)).into(),
            )
        })
    }
}

/// Returns the error with which a stream ends.
fn end_status(ended: Ended) -> Option<Status> {
    let unanswered = "as many locks in a row have expired as the stream has credits; answer each delivery in time, or call Extend";
    match ended {
        Ended::Done => None,
        Ended::NotAnswered => Some(status(Code::Aborted, "NOT_ANSWERED", unanswered)),
        Ended::Stopping => Some(errors::stopping()),
        Ended::Refused(refused) => Some(refusal(refused)),
    }
}

impl DeliveryService for Service {
    type SubscribeStream = BoxStream<'static, Result<pb::SubscribeResponse, Status>>;

    async fn subscribe(
        &self,
        request: Request<pb::SubscribeRequest>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let caller = caller_of(&request);
        let memory = request.extensions().get::<CallMemory>().cloned();
        let memory = memory.ok_or_else(|| Status::internal("only a client can subscribe"))?;
        let (of_stream, request) = (memory.reserve(STREAM_BYTES)?, request.get_ref());
        let subscriber = self
            .subscriber(request, format!("/{}", memory.address()))
            .await?;
        let wanted = if request.max_deliveries == 0 {
            usize::MAX
        } else {
            request.max_deliveries as usize
        };
        let not_set_up = |(code, why): (Kafka, String)| error_status(code, Some(&why));
        let begins_group = work_queue::begins_group(&self.0, &subscriber.group, subscriber.topic);
        let begins_group = Box::pin(begins_group).await.map_err(not_set_up)?;
        let joined = Subscription::join(
            &self.0.shares,
            subscriber.clone(),
            request.credits.max(1) as usize,
            wanted,
        );
        // The join comes first, because it refuses an id that no share group can have.
        let joined = joined.await.map_err(refusal)?;
        if begins_group {
            let set_up = work_queue::set_up(&self.0, &caller, &subscriber.group);
            Box::pin(set_up).await.map_err(not_set_up)?;
        }
        joined.load().await;
        let subscriber = Arc::new(subscriber);
        let (mut acquired, ended) = joined.start(move |locked, in_flight| {
            Responses::new(locked, in_flight, Arc::clone(&subscriber), memory.clone())
        });
        let responses = stream::poll_fn(move |context| acquired.poll_recv(context));
        let end = stream::once(ended).flat_map(move |ended| {
            let _until_end = &of_stream;
            stream::iter(end_status(ended.unwrap_or(Ended::Stopping)).map(Err))
        });
        let first = stream::iter([Ok(pb::SubscribeResponse::default())]);
        Ok(Response::new(
            first
                .chain(responses.flat_map(stream::iter))
                .chain(end)
                .boxed(),
        ))
    }

    async fn ack(
        &self,
        request: Request<pb::AckRequest>,
    ) -> Result<Response<pb::AckResponse>, Status> {
        self.answer(&request.get_ref().token, Ack::Accept, None, "")
            .await?;
        Ok(Response::new(pb::AckResponse {}))
    }

    async fn nack(
        &self,
        request: Request<pb::NackRequest>,
    ) -> Result<Response<pb::NackResponse>, Status> {
        let pb::NackRequest {
            token,
            delay,
            reason,
        } = request.into_inner();
        let delay = delay.map(|delay| {
            let valid = Duration::try_from(delay)
                .ok()
                .filter(|delay| *delay <= Duration::from_millis(WAIT_MS_MAX.unsigned_abs()));
            valid.ok_or_else(|| invalid("delay", "must be 0 to 7 days"))
        });
        self.answer(&token, Ack::Release, delay.transpose()?, &reason)
            .await?;
        Ok(Response::new(pb::NackResponse {}))
    }

    async fn reject(
        &self,
        request: Request<pb::RejectRequest>,
    ) -> Result<Response<pb::RejectResponse>, Status> {
        let pb::RejectRequest { token, reason } = request.get_ref();
        self.answer(token, Ack::Reject, None, reason).await?;
        Ok(Response::new(pb::RejectResponse {}))
    }

    async fn extend(
        &self,
        request: Request<pb::ExtendRequest>,
    ) -> Result<Response<pb::ExtendResponse>, Status> {
        let lock_ms = self
            .answer(&request.get_ref().token, Ack::Renew, None, "")
            .await?;
        Ok(Response::new(pb::ExtendResponse {
            lock_duration: Some(conversions::duration(lock_ms.into())),
        }))
    }
}

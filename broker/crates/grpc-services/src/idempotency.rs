//! Calls with a `request_id`: a repeated call gets the response of the first one, and changes nothing.

use std::{
    fmt,
    hash::{DefaultHasher, Hasher},
    sync::Arc,
};

use parking_lot::Mutex;
use partition::request_ids::Requests;
use prost::Message;
use tokio::sync::OnceCell;
use tonic::{Request, Response, Status};

use super::{
    errors::{invalid, stopping},
    names::checked_request_id,
};

/// Responses of calls that ended, and cells for those of calls that still run.
type Responses<A> = Mutex<Requests<Arc<OnceCell<A>>>>;

/// The responses of a method to the last requests.
pub(super) struct RequestCache<A>(Arc<Responses<A>>);

impl<A> Default for RequestCache<A> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<A> fmt::Debug for RequestCache<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestCache").finish_non_exhaustive()
    }
}

impl<A: Clone + Send + Sync + 'static> RequestCache<A> {
    /// Handles a call with a request id: returns the response to an earlier call with the same id, or else calls `act`.
    ///
    /// Only successful responses are remembered, so a request that failed can be repeated, also with other fields. `act` runs to its end
    /// even if the client goes away; a repeated request waits for it.
    pub(super) async fn respond<Q: Message + Clone, F>(
        &self,
        request: Request<Q>,
        request_id: fn(&Q) -> &str,
        act: impl FnOnce(Q) -> F,
    ) -> Result<Response<A>, Status>
    where
        F: Future<Output = Result<A, Status>> + Send + 'static,
    {
        let request = request.into_inner();
        let acting = act(request.clone());
        let responded = self.answer(request_id(&request), &request, acting);
        responded.await.map(Response::new)
    }

    async fn answer(
        &self,
        request_id: &str,
        request: &impl Message,
        act: impl Future<Output = Result<A, Status>> + Send + 'static,
    ) -> Result<A, Status> {
        let id = checked_request_id(request_id)?;
        let cell = if id.is_empty() {
            Arc::default()
        } else {
            self.cell(id, request)?
        };
        let answers = Arc::clone(&self.0);
        let task = async move {
            let answered = cell.get_or_try_init(|| act).await.cloned();
            if answered.is_err() {
                forget(&answers, cell);
            }
            answered
        };
        let done = tokio::spawn(task).await;
        done.map_err(|_cancelled| stopping())?
    }

    fn cell(&self, id: &[u8], request: &impl Message) -> Result<Arc<OnceCell<A>>, Status> {
        let mut hasher = DefaultHasher::new();
        hasher.write(&request.encode_to_vec());
        let fingerprint = hasher.finish();
        let mut requests = self.0.lock();
        let known = requests.find(id, fingerprint);
        let known = known.map_err(|_reused| {
            invalid("request_id", "was used for another request; use a new one")
        })?;
        Ok(known.unwrap_or_else(|| {
            let cell = Arc::default();
            requests.remember(id, fingerprint, 1, &cell);
            cell
        }))
    }
}

/// Forgets a call that failed, unless the same request waits for it: the waiting call then tries by itself.
fn forget<A>(answers: &Responses<A>, cell: Arc<OnceCell<A>>) {
    let mut answers = answers.lock();
    // Two references: the remembered one, and `cell`. Others are made only under the lock.
    if Arc::strong_count(&cell) == 2 {
        answers.forget(|known| Arc::ptr_eq(known, &cell));
    }
    // `cell` is dropped under the lock, so that the next call that fails counts the references that are left.
    drop(cell);
}

#[cfg(test)]
mod tests {
    use proto::admin::v1::{CreateTopicRequest, DeleteGroupRequest};

    use super::*;

    #[tokio::test]
    async fn a_repeated_request_is_answered_as_it_first_was() {
        let cache = RequestCache::default();
        let [g, h] = ["g", "h"].map(|group| DeleteGroupRequest {
            group_id: group.into(),
            ..DeleteGroupRequest::default()
        });
        let failed = cache.answer("a", &g, async { Err(invalid("x", "y")) });
        failed.await.unwrap_err();
        let first = cache.answer("a", &g, async { Ok(1) });
        assert_eq!(first.await.unwrap(), 1);
        let again = cache.answer("a", &g, async { Ok(2) });
        assert_eq!(again.await.unwrap(), 1);
        let another = cache.answer("a", &h, async { Ok(3) }).await.unwrap_err();
        assert_eq!(another.code(), tonic::Code::InvalidArgument);
        let without = cache.answer("", &g, async { Ok(4) });
        assert_eq!(without.await.unwrap(), 4);
        let wrong = cache.answer("b", &g, async { Err(invalid("x", "y")) });
        wrong.await.unwrap_err();
        let put_right = cache.answer("b", &h, async { Ok(5) });
        assert_eq!(put_right.await.unwrap(), 5);
    }

    /// A client that goes away during a call gets the response if it repeats the call.
    #[tokio::test]
    async fn what_was_begun_is_done_to_its_end() {
        let cache = RequestCache::default();
        let request = DeleteGroupRequest::default();
        let (begun, begins) = tokio::sync::oneshot::channel();
        let (go_on, goes_on) = tokio::sync::oneshot::channel::<()>();
        let slow = async move {
            let _ = begun.send(());
            let _ = goes_on.await;
            Ok(1)
        };
        let mut left = Box::pin(cache.answer("a", &request, slow));
        tokio::select! {
            _ = &mut left => unreachable!("it waits"),
            _ = begins => {}
        }
        drop(left);
        let _ = go_on.send(());
        let again = cache.answer("a", &request, async { Ok(2) });
        assert_eq!(again.await.unwrap(), 1);
    }

    /// The order in which a map was filled makes no difference.
    #[tokio::test]
    async fn a_request_with_a_map_is_the_same_again() {
        let cache = RequestCache::default();
        for turn in 0..20 {
            let mut names: Vec<_> = (0..9).collect();
            names.rotate_left(turn % 9);
            let settings = names.into_iter().map(|i| (format!("s{i}"), "v".to_owned()));
            let request = CreateTopicRequest {
                settings: settings.collect(),
                ..CreateTopicRequest::default()
            };
            let answer = cache.answer("a", &request, async move { Ok(turn) }).await;
            assert_eq!(answer.unwrap(), 0);
        }
    }
}

//! Lets requests wait for the shards of a new internal topic. That takes less time than a client that finds them loading waits before it retries.

use std::time::Duration;

use common::units::TopicId;
use parking_lot::Mutex;
use tokio::time::timeout;

/// Remembers the topic whose first load has ended, or has taken too long.
#[derive(Debug, Default)]
pub(super) struct FirstLoad(Mutex<Option<TopicId>>);

impl FirstLoad {
    /// Waits for `loaded`, unless a wait for this topic has ended before: a shard that never loads must not delay each later request.
    /// Returns false after the timeout.
    pub(super) async fn wait(
        &self,
        topic: Option<TopicId>,
        within: Duration,
        loaded: impl Future<Output = ()>,
    ) -> bool {
        if topic.is_some() && *self.0.lock() == topic {
            return true;
        }
        let is_loaded = timeout(within, loaded).await.is_ok();
        *self.0.lock() = topic;
        is_loaded
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, pin::pin};

    use futures::FutureExt;
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[tokio::test]
    async fn the_second_request_waits_like_the_first() {
        let load = FirstLoad::default();
        let loaded = CancellationToken::new();
        let topic = Some(TopicId::new_v4());
        let wait = || load.wait(topic, Duration::from_hours(1), loaded.cancelled());
        let mut first = pin!(wait());
        let mut second = pin!(wait());
        assert_eq!(first.as_mut().now_or_never(), None);
        assert_eq!(second.as_mut().now_or_never(), None);
        loaded.cancel();
        assert!(first.await && second.await);
    }

    #[tokio::test]
    async fn a_shard_that_never_loads_delays_requests_once_for_each_topic() {
        let load = FirstLoad::default();
        for topic in [TopicId::new_v4(), TopicId::new_v4()] {
            assert!(!load.wait(Some(topic), Duration::ZERO, pending()).await);
            assert!(load.wait(Some(topic), Duration::ZERO, pending()).await);
        }
    }
}

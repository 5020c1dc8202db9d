//! The node's background tasks. One that panics is logged and reported by `/readyz`.

use std::io;

use common::tasks::watched;
use futures::FutureExt;
use housekeeping::unused_memory::return_unused_memory;
use tokio::{sync::oneshot, task::JoinSet};

/// The running background tasks. They end by themselves when the node stops. The name of a task says what it does:
/// "delivering held records".
#[derive(Debug, Default)]
pub(super) struct Tasks {
    running: JoinSet<()>,
}

impl Tasks {
    /// Runs a task on the node's threads.
    pub(super) fn spawn(
        &mut self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        // With the box, all tasks share one copy of tokio's generic code.
        self.running.spawn(watched(name, task.boxed()));
    }

    /// Runs a task on a thread of its own, which is called `thread`.
    pub(super) fn spawn_thread(
        &mut self,
        name: &'static str,
        thread: &str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .on_thread_park(return_unused_memory)
            .build()?;
        let (sender, ended) = oneshot::channel::<()>();
        std::thread::Builder::new()
            .name(thread.into())
            .spawn(move || {
                runtime.block_on(watched(name, task.boxed()));
                drop(sender);
            })?;
        self.running.spawn(async move {
            // Nothing is sent: the sender is dropped when the thread ends.
            let _ = ended.await;
        });
        Ok(())
    }

    /// Waits until all tasks have ended.
    pub(super) async fn join(&mut self) {
        while self.running.join_next().await.is_some() {}
    }
}

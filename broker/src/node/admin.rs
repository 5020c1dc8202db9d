//! Runs the admin API on threads of its own with a low priority. A replay that reads as fast as possible must not slow
//! down producers.

use std::{io, sync::Arc};

use data_plane::Broker;
use housekeeping::unused_memory::return_unused_memory;
use tokio::{
    net::TcpListener,
    runtime::{Handle, Runtime},
    sync::mpsc,
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;
use tracing::error;

use crate::console;

/// The threads that serve requests, and the threads that read logs for them.
const THREADS: usize = 2;
const BLOCKING_THREADS: usize = 8;
/// The priority of the threads. If another thread also needs the processor, it gets 68 times as much time (sched(7)).
/// With a value of 10, 64 replay streams slowed producers down twice as much.
const NICE: i32 = 19;

/// The threads of the admin API.
#[derive(Debug)]
pub(super) struct AdminThreads(Option<Runtime>);

impl AdminThreads {
    pub(super) fn start() -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(THREADS)
            .max_blocking_threads(BLOCKING_THREADS)
            .thread_name("admin")
            .on_thread_start(|| {
                // If the kernel does not allow this, the threads keep the normal priority.
                let _ = rustix::process::nice(NICE);
            })
            .on_thread_park(return_unused_memory)
            .enable_all()
            .build()?;
        Ok(Self(Some(runtime)))
    }

    /// Serves the admin API until the node stops, and returns the routes of the console, too. Work on the caller's runtime has priority.
    pub(super) fn serve(
        &self,
        listener: TcpListener,
        broker: Arc<Broker>,
        stopped: CancellationToken,
    ) -> Option<(JoinHandle<()>, axum::Router)> {
        let (port, runtime) = (Handle::current(), self.0.as_ref()?);
        let local = Arc::default();
        let console = console::routes(&broker, Arc::clone(&local), runtime.handle().clone());
        // On a busy machine, the threads can begin after the node has become a leader. Connections must wait for them.
        let of_nodes = match &broker.member {
            Some(member) => member.grpc_connections(),
            None => mpsc::channel(1).1,
        };
        let serving = async move {
            let _watched = common::tasks::watch("serving the gRPC API");
            if let Err(error) =
                grpc_services::serve(listener, of_nodes, broker, local, port, stopped).await
            {
                error!(%error, "the gRPC server stopped; restart the node");
            }
        };
        Some((runtime.spawn(serving), console))
    }
}

/// Shuts the threads down without waiting: a runtime must not block a thread of another runtime. Reads that are still
/// running have no client any more.
impl Drop for AdminThreads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

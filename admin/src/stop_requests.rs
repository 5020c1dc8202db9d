//! Waits until a worker is told to stop.

use std::{future, io};

use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    task::{self, JoinHandle},
};

/// The ways in which a worker is told to stop.
pub(crate) struct StopRequests {
    pub(crate) interrupt: Signal,
    terminate: Signal,
    /// Ends with the standard input.
    input: Option<JoinHandle<io::Result<u64>>>,
}

impl StopRequests {
    pub(crate) fn new(until_input_ends: bool) -> io::Result<Self> {
        let read_input = || io::copy(&mut io::stdin().lock(), &mut io::sink());
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            input: until_input_ends.then(|| task::spawn_blocking(read_input)),
        })
    }

    /// Waits for the next request.
    pub(crate) async fn next(&mut self) {
        let input = async {
            match &mut self.input {
                Some(input) => drop(input.await),
                None => future::pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            () = input => {}
        }
    }
}

//! Black-box tests. They start the real binary on free ports and in a new folder, and use it with real clients.

pub mod client;
pub mod cluster;
pub mod ctl;
pub mod failing_calls;
pub mod kafka_peer;
pub mod ledger;
pub mod nodes;
pub mod tool;
pub mod wire;

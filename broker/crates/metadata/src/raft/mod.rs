//! Connects openraft to the key-value store and to the other nodes.
pub(crate) mod hard_state;
pub(crate) mod log_store;
pub(crate) mod log_writer;
mod messages;
pub(crate) mod network;
pub(crate) mod state_machine;
pub(crate) mod stopped;
pub(crate) mod types;

//! The command line `chronosctl`.
//!
//! *Architecture Invariant*: nothing here reads a data folder. `chronosctl wal` runs the `chronosdb` binary, which owns the file formats.

pub mod address;
pub mod cli;
pub mod command_config;
pub mod commands;
pub mod contexts;
pub mod endpoint;
pub mod forward;
pub mod grpc;
pub mod kafka;
mod key_value;
pub mod producer;
pub mod record_headers;
pub mod target;
pub mod time;
pub mod wire;

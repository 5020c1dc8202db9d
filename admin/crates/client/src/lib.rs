//! Connects `chronosctl` to a cluster: its commands, the workers of jobs and the load generator use this crate.
//!
//! [`target`] finds the addresses and the login of a command. [`kafka`] connects with librdkafka, [`wire`] sends the requests that librdkafka
//! does not offer, and [`grpc`] calls the admin API.

pub mod address;
pub mod batch;
pub mod command_config;
pub mod contexts;
pub mod endpoint;
pub mod grpc;
pub mod kafka;
pub mod key_value;
pub mod producer;
pub mod record_headers;
pub mod target;
pub mod time;
pub mod wire;

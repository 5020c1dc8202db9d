//! Speaks the Kafka protocol: frames, headers, versions, encoding, connections with their logins, and the checks of produced records.
//!
//! A [`service::Service`] handles the [`request::Request`]s; the broker implements it. This crate keeps no state after
//! a connection ends. Received bytes are checked against Kafka's message schemas ([`guard`]) before the codec decodes
//! them, because the codec trusts announced lengths.

pub mod api_table;
mod api_versions;
mod cold_read;
pub mod compress;
mod connection;
mod dispatch;
mod encrypted;
pub mod error_log;
pub mod features;
pub mod fetch_response;
pub mod fields;
pub mod frame;
pub mod guard;
pub mod header;
mod idle;
pub mod limits;
mod log_dirs_response;
mod login;
pub mod marker_request;
mod memory;
pub mod message_ids;
mod offset_requests;
pub mod origin;
mod produce_request;
mod produce_response;
mod read_ahead;
pub mod record_headers;
pub mod records;
pub mod request;
pub mod response;
mod response_queue;
mod response_writer;
mod schema;
pub mod send_file;
pub mod server;
pub mod service;
pub mod share_request;
pub mod share_response;
pub mod share_state_request;
pub mod slots;
pub mod split;
pub mod streams_groups;
mod throttle_time;
mod walk;

pub use kafka_protocol as protocol;

pub use self::{
    connection::{FRAME_PAUSE_MAX, READ_BYTES_MAX},
    dispatch::ELEMENT_BYTES,
    login::LOGIN_TIMEOUT,
    memory::DERIVED_BYTES_MIN,
    response_writer::LARGE_RESPONSE_BYTES,
};

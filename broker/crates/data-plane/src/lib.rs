//! Serves Kafka's requests that carry records, and has the state that the handlers of all requests share.
//!
//! This code runs for each batch, so that the release build optimizes it fully. Handlers of other requests belong in the crate `kafka-handlers`.

pub mod api;
pub mod auth;
pub mod broker;
pub mod capacity;
pub mod for_tests;
pub mod key_placements;
pub mod markers;
pub mod schedule_calls;
pub mod waiting_work;

pub use self::broker::Broker;

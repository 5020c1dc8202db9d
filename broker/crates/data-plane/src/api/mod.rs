//! Produce, Fetch, ShareFetch and ShareAcknowledge, and the parts that the handlers of other APIs share with them.
//!
//! The connection calls a handler after it has handled all earlier requests. Produce appends its batches before it returns. A response that has to
//! wait, for a commit or for records, is a [`Reply::Later`](kafka_compat::service::Reply::Later).

pub mod error_code;
mod fetch;
mod fetch_session;
mod fetch_verification;
pub mod in_flight;
pub mod lookup;
mod nearest_replica;
pub mod partition_limit;
pub mod produce;
mod service;
mod share_fetch;
pub mod transactional;

pub use self::{
    fetch_session::FetchSessions,
    fetch_verification::VerifiedBytes,
    service::{OtherApis, serve},
};

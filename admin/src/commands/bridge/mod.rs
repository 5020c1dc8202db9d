//! The steps that the commands of forward jobs and pull jobs share.

pub(super) mod describe;
pub(super) mod first_report;
pub(super) mod jobs;
pub(super) mod replace;
pub(super) mod request;
pub(super) mod service;
pub(super) mod worker;

//! Backs a cluster up to a bucket or a folder while it runs, and restores it (ADR 32).
//!
//! ```text
//! controller ── round ──calls──> each node: cuts ──> upload ──> packs ┐
//!     │           └───────────────────────────────────────────> point ┴─ generation ──> catalog ──> restore
//!     └─ scrub ──reads again──────────────────────────────────────────────────┘
//! ```
//! [`format`](mod@format) defines the objects. Only [`bucket`] uses `object_store`.

mod backups;
mod bucket;
mod catalog;
mod controller;
mod cuts;
mod format;
mod generation;
mod restore;
mod round;
mod scrub;
mod stages;
#[cfg(test)]
mod tests;
mod upload;

pub use backups::Backups;
pub use bucket::{Bucket, OnOutage};
pub use catalog::{Catalog, Choice};
pub use controller::{FULL_COPIES_MAX, FULL_COPY_MS_MAX, Status};
pub use format::GenerationName;
pub use generation::Generation;
pub use restore::{Damage, Plan, Purpose, Restored};

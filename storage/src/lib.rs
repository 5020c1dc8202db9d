//! The storage of a ChronosDB node: the log of each partition, from which all other state of the partition is derived, and the data folder.
//!
//! This crate does not know settings of topics, the network or the clock. [`batch`], [`record`] and [`frame`] have the formats, and [`log`] stores
//! them. The [`disk`] is passed in, so that tests can simulate it.

pub mod batch;
pub mod checkpoint;
pub mod control;
pub mod data_dir;
pub mod disk;
pub mod frame;
pub mod journal;
pub mod kv;
pub mod log;
pub mod record;
pub mod sealed;
#[cfg(any(test, feature = "crash-disk"))]
pub mod stored_form;
pub mod varint;

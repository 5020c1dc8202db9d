//! The node as a process: its memory, signals and service manager.

pub mod allocator;
mod run;
mod service_manager;

pub(crate) use run::raise_file_limit;
pub use run::run;

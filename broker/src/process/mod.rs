//! The node as a process: its build, memory, signals and service manager.

pub mod allocator;
pub mod build;
mod run;
mod service_manager;

pub(crate) use run::raise_file_limit;
pub use run::run;

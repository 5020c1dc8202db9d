//! The node as a process: its build, memory, open files, signals and service manager.

pub mod allocator;
pub mod build;
pub mod capacity;
mod run;
mod service_manager;

pub(crate) use run::raise_file_limit;
pub use run::run;

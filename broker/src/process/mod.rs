//! The node as a process: its build, memory, open files and service manager.
pub mod allocator;
pub mod build;
pub mod capacity;
pub mod service_manager;

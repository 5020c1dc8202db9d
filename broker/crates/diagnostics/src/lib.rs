//! Finds and reports the state of a node and its cluster: problems, metrics, reports for other nodes, the support bundle.

pub mod build;
pub mod fewer_replicas;
pub mod health;
pub mod health_check;
pub mod metrics;
pub mod report;
pub mod support_bundle;

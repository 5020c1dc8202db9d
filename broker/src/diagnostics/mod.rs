//! Finds and reports the state of a node and its cluster: problems, reports for other nodes, the support bundle.
pub mod fewer_replicas;
pub mod health;
pub mod health_check;
pub mod report;
pub mod support_bundle;

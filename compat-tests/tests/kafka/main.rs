//! Kafka's protocol and its clients: a node behaves as Apache Kafka does.

mod bad_input;
mod client_guide;
mod compaction;
mod compat_page;
mod connections;
mod coordinators;
mod every_version;
mod exporters;
mod kcat;
mod rebalance;
mod resent_batches;
mod topic_settings;
mod transactions;

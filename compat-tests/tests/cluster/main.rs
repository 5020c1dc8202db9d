//! Clusters of three nodes and more.

mod admin_requests;
mod any_node;
mod commands;
mod cut_off;
mod first_failover;
mod forming;
mod groups;
mod lost_data;
mod message_ids;
mod numbers;
mod replay_jobs;
mod settings;
mod start;
mod three_nodes;

//! Clusters of three nodes and more.

mod admin_requests;
mod any_node;
mod clients;
mod commands;
mod cut_off;
mod first_failover;
mod forming;
mod forwarding;
mod groups;
mod links;
mod lost_data;
mod maintenance;
mod message_ids;
mod numbers;
mod replay_jobs;
mod settings;
mod start;
mod three_nodes;
mod torture;

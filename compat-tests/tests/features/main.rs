//! What ChronosDB adds to Kafka: held records, message ids, replay, forward jobs and the gRPC API.

mod dead_letters;
mod dedup;
mod forward;
mod forward_held;
mod forward_jobs;
mod forward_retention;
mod grpc_ends;
mod grpc_tools;
mod held_topics;
mod replay;
mod replay_jobs;
mod schedule_service;
mod schedule_zones;

//! Reads records again, for clients and for jobs: [`replay`] reads ranges of topics, and [`forward`] manages the workers that write to another Kafka cluster.

pub mod forward;
pub mod page_token;
pub mod replay;

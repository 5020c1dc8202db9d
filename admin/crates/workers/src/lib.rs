//! The workers that move records between this cluster and another Kafka cluster: [`forward`] writes there, and [`pull`] reads there.
//! [`job`] has the parts that both use.
//!
//! The node starts each worker as a process, `chronosctl forward run` or `chronosctl pull run`. So the node links neither librdkafka nor
//! OpenSSL, and a crash in them stops only one job.

pub mod forward;
pub mod job;
pub mod pull;

//! The gRPC API: generated from `chronos/**/*.proto`, which say what everything means.

pub mod codec;
pub mod time;

/// Managing a node.
pub mod admin {
    /// Version 1.
    pub mod v1 {
        tonic::include_proto!("chronos.admin.v1");

        impl std::ops::Add for Rates {
            type Output = Self;

            fn add(self, other: Self) -> Self {
                Self {
                    produced_records: self.produced_records + other.produced_records,
                    produced_bytes: self.produced_bytes + other.produced_bytes,
                    consumed_bytes: self.consumed_bytes + other.consumed_bytes,
                    delivered_records: self.delivered_records + other.delivered_records,
                }
            }
        }
    }
}

/// The descriptors of all files, for reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

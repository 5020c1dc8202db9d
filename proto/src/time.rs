//! Converts protobuf's times from and to milliseconds, for clients.

/// Converts a protobuf timestamp to epoch milliseconds; 0 if it is absent.
pub fn millis(at: Option<&prost_types::Timestamp>) -> i64 {
    at.map_or(0, |at| {
        at.seconds
            .saturating_mul(1_000)
            .saturating_add(i64::from(at.nanos / 1_000_000))
    })
}

/// Converts a protobuf duration to milliseconds.
pub fn duration_ms(span: &prost_types::Duration) -> i64 {
    let seconds = span.seconds.saturating_mul(1_000);
    seconds.saturating_add(i64::from(span.nanos / 1_000_000))
}

/// Converts epoch milliseconds to a protobuf timestamp.
pub fn timestamp(ms: i64) -> prost_types::Timestamp {
    prost_types::Timestamp {
        seconds: ms.div_euclid(1_000),
        nanos: i32::try_from(ms.rem_euclid(1_000) * 1_000_000).unwrap_or(0),
    }
}

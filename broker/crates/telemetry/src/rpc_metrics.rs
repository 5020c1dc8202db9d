//! Metrics of gRPC calls.

use std::time::Duration;

use prometheus::HistogramVec;

use crate::register::Register;

/// There are only a few buckets, because each method has its own.
const BUCKETS: [f64; 7] = [0.001, 0.005, 0.025, 0.1, 0.5, 2.5, 10.0];

/// Metrics of gRPC calls. Cheap to clone.
#[derive(Clone, Debug)]
pub struct RpcMetrics {
    seconds: HistogramVec,
}

impl RpcMetrics {
    pub(super) fn new(r: &Register<'_>) -> Result<Self, prometheus::Error> {
        Ok(Self {
            seconds: r.histograms(
                "chronos_admin_rpc_duration_seconds",
                "Time until the response to a gRPC call begins; of a stream, until its first message may be sent. A call is counted when it ends.",
                &["method", "code"],
                BUCKETS.to_vec(),
            )?,
        })
    }

    /// Counts a call that has ended, with the time until its response began. `method` must be a known method or a fixed label.
    pub fn done(&self, method: &str, code: &str, took: Duration) {
        let seconds = self.seconds.with_label_values(&[method, code]);
        seconds.observe(took.as_secs_f64());
    }
}

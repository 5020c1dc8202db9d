//! Measures the time and CPU use of an operation.

use serde::Serialize;

use crate::{
    clock::Clock,
    numbers::{float, per, round},
    proc::Cpu,
};

/// The time and CPU use at the start of a measurement.
#[derive(Debug)]
pub(crate) struct Watch {
    clock: Clock,
    broker: Option<(String, Cpu)>,
    client: Cpu,
}

/// The time and CPU use of a measurement.
#[derive(Debug, Serialize)]
pub(crate) struct Cost {
    pub(crate) elapsed_seconds: f64,
    per_second: Option<f64>,
    client_cpu_seconds: f64,
    broker_cpu_seconds: Option<f64>,
    /// The broker's CPU time for 100,000 operations.
    cpu_seconds_per_100k: Option<f64>,
}

impl Watch {
    /// Starts a measurement.
    pub(crate) fn start(broker_pid: Option<u32>) -> anyhow::Result<Self> {
        let broker = match broker_pid {
            None => None,
            Some(pid) => {
                let pid = pid.to_string();
                let cpu = Cpu::of(&pid)?;
                Some((pid, cpu))
            }
        };
        Ok(Self {
            clock: Clock::start(),
            broker,
            client: Cpu::of("self")?,
        })
    }

    /// Ends a measurement of `operations` operations.
    pub(crate) fn end(self, operations: u64) -> anyhow::Result<Cost> {
        let seconds = self.clock.seconds();
        let client = Cpu::of("self")?.since(self.client).seconds();
        let broker = match self.broker {
            None => None,
            Some((pid, before)) => Some(Cpu::of(&pid)?.since(before).seconds()),
        };
        Ok(Cost {
            elapsed_seconds: round(seconds),
            per_second: per(float(operations), seconds),
            client_cpu_seconds: round(client),
            broker_cpu_seconds: broker.map(round),
            cpu_seconds_per_100k: broker.and_then(|cpu| per(cpu * 1e5, float(operations))),
        })
    }
}

//! Metrics of backups.

use std::time::Duration;

use prometheus::Gauge;

use crate::register::Register;

/// The metrics of backups.
#[derive(Debug)]
pub struct BackupMetrics {
    age: Gauge,
    age_limit: Gauge,
}

impl BackupMetrics {
    pub(super) fn new(r: &Register<'_>) -> Result<Self, prometheus::Error> {
        Ok(Self {
            age: r.float("chronos_backup_age_seconds", "Age of the newest complete restore point of the backup; without one, the time since the first attempt. 0 unless this node is the controller and has backup.url.")?,
            age_limit: r.float("chronos_backup_age_limit_seconds", "The age above which the backup is late.")?,
        })
    }

    /// Sets the values for a scrape.
    pub fn set(&self, age: Duration, age_limit: Duration) {
        self.age.set(age.as_secs_f64());
        self.age_limit.set(age_limit.as_secs_f64());
    }
}

//! Finds settings and missing topics of the other cluster that can cost records.

use std::time::Duration;

use common::record_defaults::RecordDefaults;
use tokio::time::Instant;

use super::{inbox::Inbox, start::Settings};

/// How often a warning about a missing topic is checked.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// The warnings of a session.
pub(super) struct Warnings {
    of_inbox: Option<String>,
    /// The topic of the way back, while the cluster lacks it.
    missing: Option<String>,
    checked_at: Instant,
}

impl Warnings {
    pub(super) async fn find(settings: &Settings, inbox: &Inbox, defaults: RecordDefaults) -> Self {
        let pull = &settings.pull;
        // If the record key is the schedule key, only the last record of a key counts anyway.
        let is_compacted =
            !defaults.key_is_schedule_key && inbox.is_compacted(&pull.inbox).await == Some(true);
        let prefix = (settings.job.options.as_ref()).map_or("", |options| &options.topic_prefix);
        // Each record for etf1 has its own time, and names its own topic.
        let may_be_of_etf1 = pull.key_is_schedule_key && defaults.delay_ms == 0;
        let back = (pull.back && !may_be_of_etf1).then(|| format!("{prefix}{}", pull.topic));
        Self {
            of_inbox: is_compacted.then(|| {
                format!(
                    "the inbox {} is compacted, so it can remove records and cancels before they are pulled; set cleanup.policy=delete, unless only the last record of each key counts",
                    pull.inbox
                )
            }),
            missing: back.filter(|topic| inbox.lacks_topic(topic)),
            checked_at: Instant::now(),
        }
    }

    /// Returns the sentences.
    pub(super) fn current(&mut self, inbox: &Inbox) -> Vec<String> {
        if self.checked_at.elapsed() >= CHECK_EVERY {
            self.missing.take_if(|topic| !inbox.lacks_topic(topic));
            self.checked_at = Instant::now();
        }
        let missing = self.missing.iter().map(|topic| {
            format!("the other cluster has no topic {topic}; create it, unless the cluster does so itself: due records wait for five minutes, and then become dead letters")
        });
        self.of_inbox.iter().cloned().chain(missing).collect()
    }
}

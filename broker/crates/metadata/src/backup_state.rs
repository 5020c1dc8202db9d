//! The facts about backups and restores that a cluster must know without its bucket.

use serde::{Deserialize, Serialize};

use crate::outcome::Outcome;

/// The newest complete generation of a backup. If the bucket lacks it, backups have vanished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownGeneration {
    /// The setting `backup.url`.
    pub url: String,
    /// The name of the generation.
    pub name: String,
}

/// The time from the point of a restore until its deliveries were resumed, in epoch milliseconds. Clients could not read in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RetentionPause {
    from_ms: i64,
    /// `None` while the pause lasts.
    until_ms: Option<i64>,
}

/// The part of the metadata about backups and restores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupState {
    /// `None` until a backup is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<KnownGeneration>,
    /// One for each restore, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pauses: Vec<RetentionPause>,
}

/// A change of the [`BackupState`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupCommand {
    /// Notes the newest complete generation.
    NoteGeneration(KnownGeneration),
    /// Lets the time count for retention again.
    EndPause {
        /// The current time.
        time_ms: i64,
    },
}

impl BackupState {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn apply(&mut self, command: BackupCommand) -> Outcome {
        match command {
            BackupCommand::NoteGeneration(generation) => self.generation = Some(generation),
            BackupCommand::EndPause { time_ms } => {
                if let Some(pause) = self.pauses.last_mut() {
                    pause.until_ms.get_or_insert(time_ms);
                }
            }
        }
        Outcome::Done
    }

    /// Becomes the state of a cluster that is restored from a point with this time.
    pub fn restore(&mut self, point_ms: i64) {
        self.generation = None;
        if !self.is_paused() {
            self.pauses.push(RetentionPause {
                from_ms: point_ms,
                until_ms: None,
            });
        }
    }

    /// Returns whether the time since the point of the last restore does not count for retention.
    pub fn is_paused(&self) -> bool {
        (self.pauses.last()).is_some_and(|pause| pause.until_ms.is_none())
    }

    /// Returns by how much the pauses lengthen a time of retention that ends now.
    pub fn paused_ms(&self, retention_ms: i64, now_ms: i64) -> i64 {
        self.pauses.iter().rev().fold(0, |paused: i64, pause| {
            let until_ms = pause.until_ms.unwrap_or(now_ms);
            let oldest_kept = now_ms.saturating_sub(retention_ms.saturating_add(paused));
            if oldest_kept > until_ms {
                return paused;
            }
            paused.saturating_add(until_ms.saturating_sub(pause.from_ms).max(0))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_between_a_point_and_its_resume_does_not_count() {
        let mut state = BackupState::default();
        assert_eq!(state.paused_ms(50, 1_000), 0);
        state.restore(100);
        assert_eq!(state.paused_ms(50, 300), 200, "the pause lasts");
        state.apply(BackupCommand::EndPause { time_ms: 400 });
        state.apply(BackupCommand::EndPause { time_ms: 999 });
        assert_eq!(
            [420, 450, 451].map(|now| state.paused_ms(50, now)),
            [300, 300, 0]
        );
        state.restore(410);
        state.apply(BackupCommand::EndPause { time_ms: 1_000 });
        // Between the pauses, 10 ms have counted.
        assert_eq!(
            [1_000, 1_040, 1_041, 1_051].map(|now| state.paused_ms(50, now)),
            [890, 890, 590, 0]
        );
    }

    #[test]
    fn stored_names_do_not_change() {
        let stored =
            r#"{"generation":{"url":"u","name":"g"},"pauses":[{"from_ms":1,"until_ms":2}]}"#;
        let state: BackupState = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&state).unwrap(), stored);
        let stored = r#"[{"note_generation":{"url":"u","name":"g"}},{"end_pause":{"time_ms":2}}]"#;
        let commands: Vec<BackupCommand> = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&commands).unwrap(), stored);
    }
}

//! The names of ChronosDB's record headers. `docs/using/held-records.md` and `docs/using/schedules.md` explain them.
//!
//! **These names are a disk format.** Logs have records with these headers, and the broker reads them back. After a
//! crash it finds delivered records by [`DUE_AT`] and [`SCHEDULE_ID`], and duplicates by [`MESSAGE_ID`]. If a header
//! were renamed, old records would be delivered twice.

/// The prefix of all ChronosDB headers.
pub const PREFIX: &str = "chronos-";
/// The time at which the record is delivered.
pub const DELIVER_AT: &str = "chronos-deliver-at";
/// The delay after which the record is delivered.
pub const DELIVER_AFTER: &str = "chronos-deliver-after";
/// The span after its time within which the record is delivered.
pub const DELIVER_SPREAD: &str = "chronos-deliver-spread";
/// The time after which the record is dropped instead of delivered. Stored in logs.
pub const DELIVER_BY: &str = "chronos-deliver-by";
/// The rule of a recurring schedule, and the beginning of the names of its other headers. All are stored in logs.
pub const REPEAT: &str = "chronos-repeat";
/// The time zone of the rule.
pub const REPEAT_ZONE: &str = "chronos-repeat-zone";
/// The latest planned time of a schedule.
pub const REPEAT_UNTIL: &str = "chronos-repeat-until";
/// The most deliveries of a schedule.
pub const REPEAT_COUNT: &str = "chronos-repeat-count";
/// The span by a part of which each occurrence is later.
pub const REPEAT_JITTER: &str = "chronos-repeat-jitter";
/// The policy for missed occurrences.
pub const REPEAT_MISSED: &str = "chronos-repeat-missed";
/// The state of a schedule. Only a held record with this header repeats.
pub const REPEAT_STATE: &str = "chronos-repeat-state";
/// The schedule key of a delivered occurrence.
pub const OCCURRENCE_OF: &str = "chronos-occurrence-of";
/// The planned time of a delivered occurrence.
pub const OCCURRENCE_AT: &str = "chronos-occurrence-at";
/// The number of missed occurrences that a delivered one stands for.
pub const MISSED: &str = "chronos-missed";
/// The message id: of all records with the same id, the first is stored. Stored in logs.
pub const MESSAGE_ID: &str = "chronos-message-id";
/// The beginning of the message ids that a pull job makes.
pub const PULLED_ID_PREFIX: &str = "pull/";
/// The key of a schedule, in a record that the etf1 scheduler has delivered. A pull job that imitates it can remove the record key.
pub const SCHEDULER_KEY: &str = "scheduler-key";
/// The message id of the record from which `schedule copy` has made this one.
pub const COPIED_ID: &str = "chronos-copied-id";
/// The schedule id of a held record to cancel, or `key` for the one with the schedule key. The broker cancels it and does not store the record with this header.
pub const CANCEL: &str = "chronos-cancel";
/// The schedule key: a new held record replaces the held record with the same key (debounce). Stored in logs.
pub const SCHEDULE_KEY: &str = "chronos-schedule-key";
/// The time at which a delivered record was due. Stored in logs.
pub const DUE_AT: &str = "chronos-due-at";
/// The schedule id of a delivered record. Stored in logs, and read by compaction, too.
pub const SCHEDULE_ID: &str = "chronos-schedule-id";
/// The timestamp with which a delivered record was produced. Stored in logs.
pub const CREATED_AT: &str = "chronos-created-at";
/// The commands of a stored record that have acted. They do not act again if a consumer copies them with this header. Stored in logs.
pub const APPLIED: &str = "chronos-applied";
/// The reason why a held record is set aside. Stored in logs.
pub const SET_ASIDE: &str = "chronos-set-aside";
/// The time that a delivered record has had in [`DELIVER_BY`]. It is no command. Stored in logs.
pub const DEADLINE: &str = "__deadline";
/// An inbox that the record has passed, as `<cluster id>/<topic>`. No forward job writes the record there.
pub const PULLED_FROM: &str = "__pull.source";

/// The commands that a record loses before consumers get it, also if it was never held. A copy of it would otherwise act with them.
pub const ONLY_WHILE_HELD: [&str; 3] = [SCHEDULE_KEY, DELIVER_SPREAD, DELIVER_BY];

/// The longest message id or schedule key, in bytes.
pub const ID_LEN_MAX: usize = 256;

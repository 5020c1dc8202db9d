//! Refuses a schedule key that a file has twice, and gives each timer a message id that is the same in each run.

use std::collections::HashMap;

use admin_client::record_headers::{COPIED_ID, MESSAGE_ID, SCHEDULE_KEY};
use bytes::Bytes;
use prost::Message;

use crate::commands::schedule::{
    digest::Digest,
    file::{Origin, Timer, set_header},
};

/// The schedule keys, message ids and contents of the earlier lines of a file.
#[derive(Default)]
pub(super) struct Identities {
    /// The text of `--as-new`, which all message ids then depend on.
    label: Option<String>,
    /// The line of each schedule key.
    keys: HashMap<Digest, i64>,
    /// The line of each message id that the file has.
    ids: HashMap<Digest, i64>,
    /// The number of timers with each content, of those without a schedule key.
    contents: HashMap<Digest, u32>,
}

/// Notes the line of a key or an id. Returns the earlier line that has it, too.
fn earlier_line(lines: &mut HashMap<Digest, i64>, name: Digest, line: i64) -> Option<i64> {
    Some(*lines.entry(name).or_insert(line)).filter(|first| *first != line)
}

impl Identities {
    pub(super) fn new(label: Option<String>) -> Self {
        Self {
            label,
            ..Self::default()
        }
    }

    /// Notes a timer, and gives it a message id that no other line has. A key can be in several partitions if the file names them.
    pub(super) fn add(&mut self, timer: &mut Timer, partition: Option<i32>) -> Result<(), String> {
        let line = timer.record.line;
        let key = timer.header(SCHEDULE_KEY);
        let key = key.map(|key| Digest::of(partition.map_or(-1, i64::from), key));
        if let Some(first) = key.and_then(|key| earlier_line(&mut self.keys, key, line)) {
            return Err(format!(
                "line {first} has the same schedule key, and a key holds only one timer; remove one line"
            ));
        }
        if let Some(own) = timer.header(MESSAGE_ID) {
            match earlier_line(&mut self.ids, Digest::of(0, own), line) {
                None if self.label.is_none() => return Ok(()),
                // A topic can hold two records with one id: in two partitions, or a window apart.
                Some(first) if timer.origin.schedule_id.is_none() => {
                    return Err(format!(
                        "line {first} has the same message id; remove one line"
                    ));
                }
                _ => {}
            }
            let own = Bytes::copy_from_slice(own);
            set_header(&mut timer.record.headers, COPIED_ID, own);
        }
        let mut id = self.new_id(timer);
        if let Some(label) = &self.label {
            id = format!(
                "import/{}",
                Digest::of(0, format!("{label}/{id}").as_bytes())
            );
        }
        set_header(&mut timer.record.headers, MESSAGE_ID, id);
        Ok(())
    }

    /// Returns the id that `schedule copy` would give an exported record, or else one of the timer's content. Equal lines are several timers.
    fn new_id(&mut self, timer: &Timer) -> String {
        if let Origin {
            topic_id: Some(topic),
            partition: Some(partition),
            schedule_id: Some(id),
            ..
        } = &timer.origin
        {
            return format!("copy/{topic}/{partition}/{id}");
        }
        let mut record = timer.record.clone();
        record.line = 0;
        let content = Digest::of(0, &record.encode_to_vec());
        if timer.header(SCHEDULE_KEY).is_some() {
            return format!("import/{content}");
        }
        let count = self.contents.entry(content).or_default();
        *count += 1;
        format!("import/{content}/{count}")
    }
}

#[cfg(test)]
mod tests {
    use proto::admin::v1 as pb;

    use super::*;

    /// Returns the message id of each line, or why it is bad. A line has one header, and a schedule id if it is exported.
    fn ids(lines: &[(&str, &str, Option<i64>)]) -> Vec<String> {
        let mut identities = Identities::default();
        let add = |(line, (name, value, schedule_id)): (i64, &(&str, &str, Option<i64>))| {
            let mut timer = Timer {
                record: pb::ImportedRecord {
                    line,
                    ..Default::default()
                },
                has_key_field: false,
                has_ended: false,
                origin: Origin {
                    topic_id: Some("t".into()),
                    partition_count: Some(1),
                    partition: Some(0),
                    schedule_id: *schedule_id,
                },
            };
            set_header(&mut timer.record.headers, name, (*value).to_owned());
            let added = identities.add(&mut timer, None).err();
            added.unwrap_or_else(|| {
                String::from_utf8_lossy(timer.header(MESSAGE_ID).unwrap()).into()
            })
        };
        (1..).zip(lines).map(add).collect()
    }

    #[test]
    fn the_id_of_a_line_depends_on_its_content_and_not_on_its_place() {
        let (a, b) = (("h", "a", None), ("h", "b", None));
        let first = ids(&[a, b, a]);
        assert_eq!(ids(&[b, a, a]), [1, 0, 2].map(|at| first[at].clone()));
        assert_eq!(first[0], "import/c41ce59e98b9565ee993d2ba885cd6ba/1");
        assert_eq!(first[2], format!("{}2", first[0].trim_end_matches('1')));
    }

    #[test]
    fn only_an_export_can_have_a_message_id_twice() {
        let exported = [(MESSAGE_ID, "x", Some(7)), (MESSAGE_ID, "x", Some(8))];
        assert_eq!(ids(&exported), ["x", "copy/t/0/8"]);
        let written = ids(&[(MESSAGE_ID, "x", None); 2]);
        assert!(written[1].starts_with("line 1 has the same message id"));
        let keys = ids(&[(SCHEDULE_KEY, "k", Some(7)), (SCHEDULE_KEY, "k", Some(8))]);
        assert!(keys[1].starts_with("line 1 has the same schedule key"));
    }
}

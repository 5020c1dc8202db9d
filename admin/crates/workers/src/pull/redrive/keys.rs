//! Defines the keys by which a dead letter would replace or cancel a later record of the inbox.

use std::collections::HashMap;

use admin_client::{batch::Record, record_headers::CANCEL};

use crate::{
    forward::Routing,
    job::request::Verdict,
    pull::{record::Rules, session::Session},
};

/// A key by which a record replaces or cancels another one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Key {
    Schedule(Vec<u8>),
    /// The record key, if the job's topic is compacted.
    Record(Vec<u8>),
    /// The topic and the key at the end of the way back, if that topic can be compacted.
    Returned(String, Vec<u8>),
}

/// Finds the keys of records.
pub(super) struct Keys<'r> {
    rules: &'r Rules,
    is_topic_compacted: bool,
    /// The routing of the way back, and its topic for records that name none.
    back: Option<(Routing, String)>,
    /// Whether the topics to which the dead letters return are compacted; `None` if their cluster does not say.
    compacted: HashMap<String, Option<bool>>,
}

impl<'r> Keys<'r> {
    /// Asks the other cluster about the topics of these dead letters.
    pub(super) async fn find(
        session: &Session<'_>,
        rules: &'r Rules,
        letters: Vec<&Record<'_>>,
    ) -> Self {
        let options = session.settings.job.options.as_ref();
        let routing = Routing {
            prefix: options.map_or_default(|options| options.topic_prefix.clone()),
            all_records: true,
            ..Routing::default()
        };
        let default = routing.topic(&session.settings.pull.topic);
        let mut keys = Self {
            rules,
            is_topic_compacted: session.topic.is_compacted,
            back: session.state.goes_back.then_some((routing, default)),
            compacted: HashMap::new(),
        };
        for letter in letters {
            if let Some((topic, _)) = keys.destination(letter)
                && !keys.compacted.contains_key(topic)
            {
                let is_compacted = session.inbox.is_compacted(topic).await;
                keys.compacted.insert(topic.to_owned(), is_compacted);
            }
        }
        keys
    }

    fn destination<'a>(&'a self, record: &'a Record<'_>) -> Option<(&'a str, &'a [u8])> {
        let (routing, default) = self.back.as_ref()?;
        let headers = (record.headers.iter()).map(|(name, value)| (&**name, value.as_deref()));
        routing.destination(default, record.key, headers)
    }

    /// Returns the keys of a record. A cancel is not delivered, so its record key replaces nothing.
    pub(super) fn of(&self, record: &Record<'_>) -> Vec<Key> {
        let mut keys = Vec::new();
        keys.extend((self.rules.schedule_key(record)).map(Key::Schedule));
        if record.header(CANCEL).is_none() {
            let own = record.key.filter(|_| self.is_topic_compacted);
            keys.extend(own.map(|key| Key::Record(key.to_vec())));
            let returned = self.destination(record).filter(|(topic, _)| {
                (self.compacted.get(*topic))
                    .is_some_and(|is_compacted| *is_compacted != Some(false))
            });
            keys.extend(returned.map(|(topic, key)| Key::Returned(topic.to_owned(), key.to_vec())));
        }
        keys
    }

    /// Returns the verdict for a dead letter whose key a later record has, too.
    pub(super) fn verdict_behind(&self, key: &Key) -> Verdict {
        match key {
            Key::Returned(topic, _) if self.compacted.get(topic) != Some(&Some(true)) => {
                Verdict::Open(format!(
                    "it could replace a newer record if the topic {topic} is compacted; create that topic, and allow DESCRIBE_CONFIGS for it"
                ))
            }
            _ => Verdict::Superseded,
        }
    }
}

//! Checks topic names. Source: Apache Kafka, `Topic.validate` and `Topic.hasCollision`.

use std::{collections::HashMap, sync::Arc};

use metadata::Image;

pub(super) const NAME_LEN_MAX: usize = 249;

/// Returns why a name is refused, in Kafka's words.
pub(super) fn refuse(name: &str) -> Option<String> {
    if name.is_empty() {
        return Some("Topic name is invalid: the empty string is not allowed".into());
    }
    if name == "." || name == ".." {
        return Some("Topic name is invalid: '.' or '..' is not allowed".into());
    }
    if name.len() > NAME_LEN_MAX {
        return Some(format!(
            "Topic name is invalid: the length of '{name}' is longer than the max allowed length {NAME_LEN_MAX}"
        ));
    }
    if !name.chars().all(common::is_name_char) {
        return Some(format!(
            "Topic name is invalid: '{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'"
        ));
    }
    None
}

/// Finds topics whose names differ only in `.` and `_`: metric names could not distinguish them.
pub(super) struct Collisions {
    /// The metadata, until the first name that can collide needs its topics.
    unread: Option<Arc<Image>>,
    /// The names that can collide, by their spelling without dots.
    names: HashMap<String, String>,
}

impl Collisions {
    /// Begins with the topics of an image.
    pub(super) fn new(image: Arc<Image>) -> Self {
        Self {
            unread: Some(image),
            names: HashMap::new(),
        }
    }

    /// Returns the topic with which a new name collides.
    pub(super) fn find(&mut self, name: &str) -> Option<&str> {
        let unified = unified(name)?;
        if let Some(image) = self.unread.take() {
            for existing in image.topics.keys() {
                self.add(existing);
            }
        }
        let other = self.names.get(&unified).map(String::as_str);
        other.filter(|other| *other != name)
    }

    /// Adds a topic that will be created.
    pub(super) fn add(&mut self, name: &str) {
        if let Some(unified) = unified(name) {
            self.names.entry(unified).or_insert_with(|| name.to_owned());
        }
    }
}

/// Returns a name with `_` for each `.`; `None` if the name cannot collide.
fn unified(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

#[cfg(test)]
mod tests {
    use common::units::NodeId;

    use common::units::TopicId;
    use metadata::{Command, HeaderVersion};

    use super::*;

    #[test]
    fn a_name_collides_with_existing_and_added_topics() {
        let mut image = Image::default();
        image.apply(Command::CreateTopic {
            name: "a.b_c".into(),
            topic_id: TopicId::from_u128(1),
            assignments: vec![vec![NodeId(1)]],
            configs: [].into(),
            header_version: HeaderVersion::LATEST,
        });
        let mut collisions = Collisions::new(Arc::new(image));
        assert_eq!(collisions.find("a_b.c"), Some("a.b_c"));
        for free in ["a.b_c", "a-b-c", "x_y", "x.y"] {
            assert_eq!(collisions.find(free), None, "{free}");
        }
        collisions.add("x_y");
        assert_eq!(collisions.find("x.y"), Some("x_y"));
    }

    #[test]
    fn names_are_validated_as_kafka_does() {
        for good in [
            "t",
            "a.b_c-D9",
            &"x".repeat(249),
            "__consumer_offsets",
            "...",
        ] {
            assert_eq!(refuse(good), None, "{good}");
        }
        for bad in ["", ".", "..", "a b", "a/b", "ä", "a\0", &"x".repeat(250)] {
            assert_ne!(refuse(bad), None, "{bad}");
        }
    }
}

//! Settings that a group can override, within limits that the node sets.

use crate::{ConfigError, Loaded};

/// Returns the node's setting for a group's setting: `group.share.x` for `share.x`. `limit` is empty, or `min.` or `max.` for a limit.
pub fn node_setting_of(name: &str, limit: &str) -> String {
    format!("group.{}", name.replacen('.', &format!(".{limit}"), 1))
}

/// The node's value of a setting, and its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limited {
    pub(crate) value: i32,
    min: i32,
    max: i32,
}

impl Limited {
    /// Reads the node's settings for the group's setting `name`. Fails unless the value lies between the limits.
    pub(crate) fn read(l: &Loaded, name: &str) -> Result<Self, ConfigError> {
        let key = |limit| node_setting_of(name, limit);
        let (min, max): (i32, i32) = (l.number(&key("min."))?, l.number(&key("max."))?);
        let value: i32 = l.number(&key(""))?;
        if min > max {
            let why = format!("must be greater than or equal to {}", key("min."));
            return Err(l.invalid(&key("max."), &why));
        }
        if value < min || value > max {
            let why = format!("must be between {} and {}", key("min."), key("max."));
            return Err(l.invalid(&key(""), &why));
        }
        Ok(Self { value, min, max })
    }

    /// Returns a group's own value within the limits, or else that of the node.
    pub(crate) fn or_own(self, own: Option<i32>) -> i32 {
        own.map_or(self.value, |own| own.clamp(self.min, self.max))
    }
}

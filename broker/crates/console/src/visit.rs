//! One request of a user.

use std::sync::Arc;

use content::{Matcher, Registry};
use proto::admin::v1 as pb;

use crate::{
    Api, Error, Link, Params, Permissions, Result, Times, outcomes::DONE, selections::Selections,
};

/// The number of rows of a table. Further rows are on the next page.
pub(crate) const ROWS: usize = 50;
pub(crate) const PAGE_SIZE: i32 = 50;
/// The parameters that select records by their content.
pub(crate) const CONTENT: [&str; 4] = ["key", "header", "contains", "field"];

/// Everything that a page or an action knows of its request.
#[derive(Clone, Debug)]
pub(crate) struct Visit {
    pub(crate) api: Api,
    /// The address of the request.
    pub(crate) link: Link,
    /// The parameters of the address and of the form.
    pub(crate) params: Params,
    pub(crate) times: Times,
    /// The user who logged in by the form.
    pub(crate) user: Option<String>,
    pub(crate) is_read_only: bool,
    pub(crate) permissions: Permissions,
    /// Whether the script asks only for the live parts.
    pub(crate) is_refresh: bool,
    pub(crate) schemas: Arc<Registry>,
    pub(crate) selections: Arc<Selections>,
}

impl Visit {
    /// Returns the address of this page, without the notice of an action, and without the state of a search.
    pub(crate) fn here(&self) -> Link {
        self.link
            .clone()
            .without(&[DONE, "resume", "found", "steps", "gaps"])
    }

    /// Returns the address of another page with the same parameters, from its first row on.
    pub(crate) fn same_at(&self, path: &str) -> Link {
        Link::new(path, self.here().without(&["page"]).params)
    }

    /// Returns whether the user is offered the action of a link.
    pub(crate) fn offers(&self, action: &Link) -> bool {
        !self.is_read_only && self.permissions.allow(action)
    }

    pub(crate) async fn topic(&self, name: &str) -> Result<pb::Topic> {
        let found = self
            .api
            .topics()
            .get_topic(pb::GetTopicRequest {
                topic: name.to_owned(),
            })
            .await?;
        Ok(found.into_inner().topic.unwrap_or_default())
    }

    /// Returns the different positions of a parameter, which are rows of one page.
    pub(crate) fn rows(&self, parameter: &str) -> Result<Vec<(i32, i64)>> {
        let (mut rows, mut known) = (
            self.params.positions(parameter)?,
            std::collections::HashSet::new(),
        );
        rows.retain(|row| known.insert(*row));
        (rows.len() <= ROWS)
            .then_some(rows)
            .ok_or_else(|| Error::invalid(format!("choose at most {ROWS} records")))
    }

    pub(crate) fn is_search(&self) -> bool {
        CONTENT.iter().any(|name| self.params.has(name))
    }

    /// Returns the conditions of the parameters `contains` and `field`.
    pub(crate) fn matcher(&self) -> Result<Option<Matcher>> {
        Matcher::new(&self.params.text("contains"), &self.params.text("field"))
            .map_err(|why| Error::invalid(format!("JSON field: {why}")))
    }

    /// Returns the filter of the parameters `key` and `header`; `None` if both are empty.
    pub(crate) fn replay_filter(&self) -> Option<pb::ReplayFilter> {
        let (key, header) = (self.params.optional("key"), self.header_filter());
        (key.is_some() || header.is_some()).then_some(pb::ReplayFilter {
            key,
            header,
            message_id: None,
        })
    }

    /// Returns the parameter `header`, which is `NAME=VALUE` or only a name.
    pub(crate) fn header_filter(&self) -> Option<pb::Header> {
        let mut parts = self.params.bytes("header").splitn(2, |byte| *byte == b'=');
        self.params.has("header").then(|| pb::Header {
            key: String::from_utf8_lossy(parts.next().unwrap_or_default()).into(),
            value: parts.next().map(|value| value.to_vec().into()),
        })
    }
}

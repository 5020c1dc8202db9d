//! One request of a user.

use proto::admin::v1 as pb;

use crate::{Api, Link, Params, Times, outcomes::DONE};

/// The number of rows of a table. Further rows are on the next page.
pub(crate) const ROWS: usize = 50;
pub(crate) const PAGE_SIZE: i32 = 50;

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
}

impl Visit {
    /// Returns the address of this page, without the notice of an action.
    pub(crate) fn here(&self) -> Link {
        self.link.clone().without(&[DONE])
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
        let text = self.params.text("header");
        let (key, value) = text
            .split_once('=')
            .map_or((&*text, None), |(key, value)| (key, Some(value)));
        (!text.is_empty()).then(|| pb::Header {
            key: key.to_owned(),
            value: value.map(|value| value.to_owned().into()),
        })
    }
}

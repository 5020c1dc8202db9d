//! Runs each confirmed action once, and remembers its outcome. A double click or a reload sends a form again, with the same token.

use std::collections::VecDeque;

use axum::{
    http::{HeaderMap, StatusCode, header::SET_COOKIE},
    response::{IntoResponse, Redirect, Response},
};
use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::{Error, Link, Result, sessions::cookie};

/// The parameter of a page that shows an outcome. Its value is the start of the action's id.
pub(crate) const DONE: &str = "done";
/// The cookie with the whole id. Users share addresses, and an outcome can have data that others must not see.
const COOKIE: &str = "chronos-done";
const OUTCOMES_MAX: usize = 256;

/// The result of a successful action, which the next page shows as a notice.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    pub(crate) message: String,
    /// The command that does the same.
    pub(crate) command: String,
    /// The page that shows the outcome.
    pub(crate) page: Link,
}

impl Outcome {
    /// Leads the browser to the page that shows the outcome of the action `id`.
    pub(crate) fn redirect(self, id: Uuid) -> Response {
        let cookie = format!("{COOKIE}={id}; Path=/ui; Max-Age=300; HttpOnly; SameSite=Strict");
        let page = self.page.with(DONE, short(id)).to_string();
        ([(SET_COOKIE, cookie)], Redirect::to(&page)).into_response()
    }
}

fn short(id: Uuid) -> String {
    format!("{:x}", id.as_fields().0)
}

type Running = Shared<BoxFuture<'static, Result<Outcome>>>;

/// The last actions, by their ids.
#[derive(Debug)]
pub(crate) struct Outcomes {
    /// The start of each token. Another node, or this one after a restart, cannot know whether an action has run.
    prefix: String,
    all: Mutex<VecDeque<(Uuid, Running)>>,
}

impl Outcomes {
    pub(crate) fn new() -> Self {
        Self {
            prefix: short(Uuid::new_v4()),
            all: Mutex::default(),
        }
    }

    /// Returns the token of a new review.
    pub(crate) fn token(&self) -> String {
        format!("{}{}", self.prefix, Uuid::new_v4())
    }

    /// Returns the id of the action that a token confirms.
    pub(crate) fn id_of(&self, token: &str) -> Result<Uuid> {
        let id = token
            .strip_prefix(&self.prefix)
            .and_then(|id| id.parse().ok());
        id.ok_or_else(|| Error::invalid("the review is from another node, or from before a restart; look whether the action has happened, and review it again"))
    }

    /// Runs an action unless its token is known. It runs to its end even if the browser goes away.
    pub(crate) fn run_once(
        &self,
        token: Uuid,
        action: BoxFuture<'static, Result<Outcome>>,
    ) -> Running {
        let mut all = self.all.lock();
        if let Some((_, known)) = all.iter().find(|(known, _)| *known == token) {
            return known.clone();
        }
        let stopped = |_| {
            Err(Error::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "the action was interrupted",
            ))
        };
        let running = tokio::spawn(action).map(move |ended| ended.unwrap_or_else(stopped));
        let running = running.boxed().shared();
        if all.len() >= OUTCOMES_MAX {
            all.pop_front();
        }
        all.push_back((token, running.clone()));
        running
    }

    /// Returns the outcome of the last action of a browser, if it has succeeded. `done` is the parameter of the page.
    pub(crate) fn finished(&self, headers: &HeaderMap, done: &str) -> Option<Outcome> {
        let token = cookie(headers, COOKIE)?
            .parse()
            .ok()
            .filter(|id| short(*id) == done)?;
        let all = self.all.lock();
        let (_, running) = all.iter().find(|(known, _)| *known == token)?;
        running.peek()?.clone().ok()
    }
}

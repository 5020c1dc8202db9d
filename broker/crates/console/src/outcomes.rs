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
    /// The action that undoes this one.
    pub(crate) undo: Option<Link>,
    /// Whether some reviewed records are unchanged.
    pub(crate) is_partial: bool,
}

impl Outcome {
    /// Leads the browser to the page that shows the outcome of the action `id`.
    pub(crate) fn redirect(self, id: Uuid) -> Response {
        let cookie = format!("{COOKIE}={id}; Max-Age=300; HttpOnly; SameSite=Strict");
        let page = self.page.with(DONE, short(id)).to_string();
        ([(SET_COOKIE, cookie)], Redirect::to(&page)).into_response()
    }
}

fn short(id: Uuid) -> String {
    format!("{:x}", id.as_fields().0)
}

type Running = Shared<BoxFuture<'static, Result<Outcome>>>;

/// The name of a review, by which it is confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Token {
    pub(crate) id: Uuid,
    /// The number of reviews before this one.
    number: u64,
}

/// The last actions, by their tokens.
#[derive(Debug)]
pub(crate) struct Outcomes {
    /// The start of each token. Another node, or this one after a restart, cannot know whether an action has run.
    prefix: String,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    last: VecDeque<(Token, Running)>,
    reviews: u64,
    /// Reviews with lower numbers may have been confirmed, and forgotten.
    known_from: u64,
}

fn unknown_review_error() -> Error {
    Error::invalid(
        "the review is too old, from another node, or from before a restart; look whether the action has happened, and review it again",
    )
}

impl Outcomes {
    pub(crate) fn new() -> Self {
        Self {
            prefix: short(Uuid::new_v4()),
            state: Mutex::default(),
        }
    }

    /// Returns the token of a new review, as text.
    pub(crate) fn token(&self) -> String {
        let mut state = self.state.lock();
        state.reviews += 1;
        format!("{}{}.{}", self.prefix, Uuid::new_v4(), state.reviews - 1)
    }

    /// Reads a token of this node.
    pub(crate) fn parse(&self, text: &str) -> Result<Token> {
        let parse = || {
            let (id, number) = text.strip_prefix(&self.prefix)?.split_once('.')?;
            let (id, number) = (id.parse().ok()?, number.parse().ok()?);
            (number < self.state.lock().reviews).then_some(Token { id, number })
        };
        parse().ok_or_else(unknown_review_error)
    }

    /// Runs an action unless its token is known. It runs to its end even if the browser goes away.
    pub(crate) fn run_once(
        &self,
        token: Token,
        action: BoxFuture<'static, Result<Outcome>>,
    ) -> Result<Running> {
        let mut state = self.state.lock();
        if let Some((_, known)) = state.last.iter().find(|(known, _)| *known == token) {
            return Ok(known.clone());
        }
        if token.number < state.known_from {
            return Err(unknown_review_error());
        }
        let stopped = |_| {
            Err(Error::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "the action was interrupted",
            ))
        };
        let running = tokio::spawn(action).map(move |ended| ended.unwrap_or_else(stopped));
        let running = running.boxed().shared();
        if state.last.len() >= OUTCOMES_MAX
            && let Some((oldest, _)) = state.last.pop_front()
        {
            state.known_from = state.known_from.max(oldest.number + 1);
        }
        state.last.push_back((token, running.clone()));
        Ok(running)
    }

    /// Returns the outcome of the last action of a browser, if it has succeeded. `done` is the parameter of the page.
    pub(crate) fn finished(&self, headers: &HeaderMap, done: &str) -> Option<Outcome> {
        let id = cookie(headers, COOKIE)?
            .parse()
            .ok()
            .filter(|id| short(*id) == done)?;
        let state = self.state.lock();
        let (_, running) = state.last.iter().find(|(known, _)| known.id == id)?;
        running.peek()?.clone().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_confirmation_that_is_forgotten_does_not_run_again() {
        let outcomes = Outcomes::new();
        let confirm = async |token: &str, result: &'static str| {
            let action = async move { Err(Error::invalid(result)) };
            let running = outcomes.run_once(outcomes.parse(token)?, action.boxed());
            running?.await
        };
        let said = async |token: &str, result| confirm(token, result).await.unwrap_err().message;
        let first = outcomes.token();
        assert_eq!(said(&first, "ran").await, "ran");
        assert_eq!(said(&first, "ran again").await, "ran");
        for _ in 0..OUTCOMES_MAX {
            assert_eq!(said(&outcomes.token(), "other").await, "other");
        }
        assert!(said(&first, "ran again").await.contains("too old"));
    }
}

//! The web console at `/ui/`. The node makes each page on request, and the console is only a client of its gRPC API ([`api`]). So it has the
//! same logins, permissions, audit log and routing between nodes, and it keeps no data (ADR 22).
//!
//! ```text
//! request ──▶ guard ──▶ sessions ──▶ Visit ─┬─▶ pages ───────────────────────────▶ view
//!                                           └─▶ actions: form ▶ review ▶ outcomes
//! ```
//! All text reaches HTML through `maud`, which escapes it. Nothing in this crate writes markup from a string.

mod actions;
mod api;
mod assets;
mod browse;
mod command;
mod csv;
mod decoding;
mod error;
mod export;
mod guard;
mod held_search;
mod letters;
mod link;
mod login;
mod options;
mod outcomes;
mod pages;
mod permissions;
mod schedule_search;
mod selections;
mod sessions;
mod times;
mod topic_search;
mod unsent;
mod view;
mod visit;

use std::{sync::Arc, time::Duration};

use axum::{
    body::Body,
    extract::Request,
    http::{Method, StatusCode, request::Parts},
    response::{IntoResponse, Redirect, Response},
};
use futures::future::BoxFuture;
use proto::admin::v1 as pb;
use tokio::{sync::Semaphore, time::timeout};

pub use self::{
    actions::{CANCELS_MAX, EDITED_BYTES_MAX, LETTERS_MAX, MOVES_MAX},
    api::Channel,
    decoding::PREVIEW_BYTES,
    export::BYTES_MAX as EXPORT_BYTES_MAX,
    options::{Login, Options},
    pages::{
        HISTORY_EVENTS_MAX, HISTORY_TIMEOUT, records::PARTITIONS_MAX as BROWSED_PARTITIONS_MAX,
    },
    permissions::Permissions,
    view::{payload::VALUE_BYTES_MAX, sorted::ROWS_MAX as SORTED_ROWS_MAX},
};
use self::{
    api::Api,
    error::{Error, Result},
    link::{Link, Params},
    outcomes::{Outcome, Outcomes},
    sessions::Sessions,
    times::Times,
    unsent::Unsent,
    view::layout::{self, Page, Section},
    visit::Visit,
};

/// The most pages that are made at the same time. Others wait.
const PAGES_MAX: usize = 16;
/// How long a browser may take to send a form, and how long a page may take.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The largest form. A value of 1 MiB can be four times as long in it.
const FORM_BYTES_MAX: usize = 5 << 20;
/// The longest query. Each link of a page can repeat it.
const QUERY_BYTES_MAX: usize = 32 << 10;
const LOGIN_BYTES_MAX: usize = 64 << 10;
/// The header with which the script loads the live parts of a page again.
const REFRESH_HEADER: &str = "chronos-refresh";

/// The console of a node.
#[derive(Debug)]
pub struct Console {
    options: Options,
    sessions: Sessions,
    outcomes: Outcomes,
    turns: Semaphore,
    /// Forms wait for a turn of their own first, so that slow senders do not hold up pages.
    forms: Semaphore,
    unsent: Unsent,
    schemas: Arc<content::Registry>,
    selections: Arc<selections::Selections>,
}

impl Console {
    /// Creates a console. It starts no task.
    pub fn new(options: Options, schemas: Arc<content::Registry>) -> Self {
        Self {
            schemas,
            selections: Arc::default(),
            sessions: Sessions::new(&options),
            outcomes: Outcomes::new(),
            turns: Semaphore::new(PAGES_MAX),
            forms: Semaphore::new(PAGES_MAX),
            unsent: Unsent::new(),
            options,
        }
    }

    /// Responds to a request below `/ui`. The calls of `channel` must come from the client of the request.
    pub fn respond(
        &self,
        request: Request,
        channel: Channel,
        now_ms: i64,
    ) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            let mut response = if let Err(refusal) = guard::check(&self.options, &request) {
                (refusal.status, format!("{}\n", refusal.message)).into_response()
            } else if let Some(asset) = assets::get(request.uri().path()) {
                asset
            } else if request.uri().path() == "/ui" {
                Redirect::temporary("ui/").into_response()
            } else if request
                .uri()
                .query()
                .is_some_and(|query| query.len() > QUERY_BYTES_MAX)
            {
                (
                    StatusCode::URI_TOO_LONG,
                    format!("the query has more than {QUERY_BYTES_MAX} bytes\n"),
                )
                    .into_response()
            } else {
                let (head, body) = request.into_parts();
                let visit = self.visit(&head, channel, now_ms);
                let response = timeout(TIMEOUT, self.route(visit.clone(), &head, body)).await;
                let response = response.unwrap_or_else(|_| Err(Error::timed_out(TIMEOUT)));
                let response =
                    response.unwrap_or_else(|error| self.error_page(&visit, &head, &error));
                self.unsent.count(response).await
            };
            guard::protect(response.headers_mut());
            response
        })
    }

    fn visit(&self, request: &Parts, channel: Channel, now_ms: i64) -> Visit {
        let headers = &request.headers;
        let session = self.sessions.find(headers, now_ms);
        let credentials = session.as_ref().map(|session| session.credentials.clone());
        // A login proxy passes on the credentials of its user.
        let passed = headers
            .get("authorization")
            .filter(|_| self.options.login == Login::Form);
        let client = headers
            .get("x-forwarded-for")
            .and_then(|client| client.to_str().ok());
        let remark = client.map_or_default(|client| format!(", forwarded for {client:.100}"));
        let query = Params::parse(request.uri.query().unwrap_or_default().as_bytes());
        let path = request.uri.path().strip_prefix("/ui/").unwrap_or_default();
        Visit {
            api: Api::new(channel, credentials.or(passed.cloned())).audited(&remark),
            schemas: Arc::clone(&self.schemas),
            selections: Arc::clone(&self.selections),
            link: Link::new(path, query.clone()),
            params: query,
            times: Times::new(sessions::cookie(headers, times::ZONE_COOKIE), now_ms),
            user: session.map(|session| session.user),
            is_read_only: self.options.is_read_only,
            permissions: Permissions::default(),
            is_refresh: headers.contains_key(REFRESH_HEADER),
        }
    }

    async fn route(&self, mut visit: Visit, request: &Parts, body: Body) -> Result<Response> {
        let is_post = request.method == Method::POST;
        match visit.link.path() {
            "login" if is_post => {
                let form = read_form(body, LOGIN_BYTES_MAX).await?;
                // The browser is about to forget its last session.
                self.sessions.end(&request.headers);
                return Ok(login::log_in(
                    &self.options,
                    &self.sessions,
                    &visit,
                    &form,
                    &request.headers,
                )
                .await);
            }
            "logout" if is_post => return Ok(login::log_out(&self.sessions, &request.headers)),
            _ => {}
        }
        // Each user may make this call. It checks the login before a large form is read.
        let login = visit
            .api
            .cluster()
            .get_cluster(pb::GetClusterRequest {})
            .await?;
        visit.permissions = login.extensions().get().cloned().unwrap_or_default();
        let _form = if is_post {
            let form = self.forms.acquire().await;
            visit.params.merge(read_form(body, FORM_BYTES_MAX).await?);
            Some(form)
        } else {
            None
        };
        let _turn = self.turns.acquire().await;
        let page = if let Some(action) = actions::find(&visit.link) {
            match action.respond(&self.outcomes, &mut visit, is_post).await? {
                actions::Step::Show(page) => *page,
                actions::Step::Done(response) => return Ok(response),
            }
        } else if is_post {
            return Err(Error::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "this page has no form",
            ));
        } else if visit.link.path() == "export" {
            return export::respond(&visit).await;
        } else if visit.link.path() == "download" {
            return pages::record::download(&visit).await;
        } else {
            let page = pages::render(&visit).await?;
            page.with_outcome(self.outcome(&visit, request))
        };
        Ok(layout::respond(&self.options, &visit, page))
    }

    fn outcome(&self, visit: &Visit, request: &Parts) -> Option<Outcome> {
        let done = visit.params.word(outcomes::DONE);
        self.outcomes.finished(&request.headers, &done)
    }

    fn error_page(&self, visit: &Visit, request: &Parts, error: &Error) -> Response {
        if error.status == StatusCode::UNAUTHORIZED {
            self.sessions.end(&request.headers);
            let ended = Error::new(
                error.status,
                "your login has ended, so the form was not sent; log in, and go back to it",
            );
            let ended = (request.method == Method::POST).then_some(&ended);
            return login::page(&self.options, visit, &visit.link.to_string(), ended);
        }
        let title = error.status.canonical_reason().unwrap_or("Error");
        let body = view::parts::failure(error, visit);
        let page = Page::new(Section::None, title, body).with_status(error.status);
        // A user may be allowed to write a record, and not to see it.
        layout::respond(
            &self.options,
            visit,
            page.with_outcome(self.outcome(visit, request)),
        )
    }
}

async fn read_form(body: Body, bytes_max: usize) -> Result<Params> {
    let body = axum::body::to_bytes(body, bytes_max).await;
    let why = format!("the form is incomplete, or has more than {bytes_max} bytes");
    let body = body.map_err(|_| Error::new(StatusCode::PAYLOAD_TOO_LARGE, why))?;
    Ok(Params::parse(&body))
}

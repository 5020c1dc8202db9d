//! The login form, and the logout.

use axum::{
    http::{HeaderMap, HeaderValue, StatusCode, header::SET_COOKIE},
    response::{IntoResponse, Redirect, Response},
};
use base64::{Engine, prelude::BASE64_STANDARD};
use maud::html;
use proto::admin::v1 as pb;

use crate::{
    Error, Link, Login, Options, Params, Result, Sessions, Visit, link,
    view::{layout, parts},
};

/// Returns the page that asks for a login. `next` is the page that follows it.
pub(crate) fn page(
    options: &Options,
    visit: &Visit,
    next: &str,
    error: Option<&Error>,
) -> Response {
    let body = html! {
        h1 { "Log in" }
        @if let Some(error) = error { (parts::error(error)) }
        @if options.login == Login::Form {
            form.stack method="post" action=(Link::to("login").with("next", next)) {
                label { "User" input name="user" autocomplete="username" autocapitalize="off" autofocus; }
                label { "Password" input name="password" type="password" autocomplete="current-password"; }
                details {
                    summary { "Use a token instead" }
                    label { "Token" input name="token" type="password" autocomplete="off"; }
                }
                button.button.primary { "Log in" }
            }
        } @else {
            p { "This node needs a client certificate. Import yours into the browser, and open this page again." }
        }
    };
    (
        StatusCode::UNAUTHORIZED,
        layout::alone(visit, "Log in", &body),
    )
        .into_response()
}

/// Checks the form, and begins a session.
pub(crate) async fn log_in(
    options: &Options,
    sessions: &Sessions,
    visit: &Visit,
    form: &Params,
    headers: &HeaderMap,
) -> Response {
    let is_https = headers
        .get("origin")
        .is_some_and(|origin| origin.as_bytes().starts_with(b"https:"));
    let next = link::own_link(&visit.params.word("next")).to_string();
    match check(options, visit, form).await {
        Ok((user, credentials)) => {
            let cookie = sessions.begin(is_https, user, credentials, visit.times.now);
            ([(SET_COOKIE, cookie)], Redirect::to(&next)).into_response()
        }
        Err(error) => page(options, visit, &next, Some(&error)),
    }
}

async fn check(options: &Options, visit: &Visit, form: &Params) -> Result<(String, HeaderValue)> {
    if options.login != Login::Form {
        return Err(Error::invalid(
            "this node takes neither passwords nor tokens",
        ));
    }
    let (user, token) = (form.word("user"), form.word("token"));
    let (user, header) = if token.is_empty() {
        let both = [user.as_bytes(), b":", form.bytes("password")].concat();
        (user, format!("Basic {}", BASE64_STANDARD.encode(both)))
    } else {
        ("token".to_owned(), format!("Bearer {token}"))
    };
    let credentials = HeaderValue::try_from(header);
    let mut credentials =
        credentials.map_err(|_| Error::invalid("the token has characters that no token has"))?;
    credentials.set_sensitive(true);
    let api = visit.api.as_user(credentials.clone());
    api.cluster().get_cluster(pb::GetClusterRequest {}).await?;
    Ok((user, credentials))
}

/// Ends the session of a request.
pub(crate) fn log_out(sessions: &Sessions, headers: &HeaderMap) -> Response {
    ([(SET_COOKIE, sessions.end(headers))], Redirect::to("./")).into_response()
}

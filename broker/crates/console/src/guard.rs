//! Keeps other web sites from using the console through the browser of its user.

use std::net::IpAddr;

use axum::{
    extract::Request,
    http::{
        HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri,
        header::{CACHE_CONTROL, HOST, ORIGIN},
        uri::Authority,
    },
};

use crate::{Error, Login, Options, Result};

/// The headers of all responses. Pages may load only the node's own script, style and images, and cannot be framed.
const HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
];

/// Refuses a request that another site may have caused.
pub(crate) fn check(options: &Options, request: &Request) -> Result<()> {
    let header = |name: HeaderName| request.headers().get(name)?.to_str().ok();
    let host = header(HOST).unwrap_or_default();
    // A site can let its own name resolve to this node. Its pages are then of the same origin, but they have no login.
    if options.login == Login::None
        && !is_own_host(host, &options.hosts)
        && !is_public_host(host, options)
    {
        let why = "the console does not answer to this host name; set console.public.url, add it to console.hosts, or use an IP address";
        return Err(Error::new(StatusCode::MISDIRECTED_REQUEST, why));
    }
    match *request.method() {
        Method::GET | Method::HEAD => Ok(()),
        Method::POST => {
            // Browsers send this header only with HTTPS and to localhost. Unlike `Host`, proxies do not change it.
            let is_own = match header(HeaderName::from_static("sec-fetch-site")) {
                Some(site) => site == "same-origin",
                None if options
                    .public_origin
                    .as_deref()
                    .is_some_and(|origin| header(ORIGIN) == Some(origin)) =>
                {
                    true
                }
                None => header(ORIGIN)
                    .and_then(|origin| origin.split_once("://"))
                    .is_some_and(|(_, origin)| origin.eq_ignore_ascii_case(host)),
            };
            let why = "the form was not sent from a page of this console: the header Origin must name the same host as Host; behind a proxy, set console.public.url";
            is_own
                .then_some(())
                .ok_or_else(|| Error::new(StatusCode::FORBIDDEN, why))
        }
        _ => Err(Error::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "allowed methods: GET, HEAD, POST",
        )),
    }
}

/// A proxy may leave out the port.
fn is_public_host(header: &str, options: &Options) -> bool {
    let public = options
        .public_origin
        .as_ref()
        .and_then(|origin| origin.parse::<Uri>().ok());
    public
        .as_ref()
        .and_then(Uri::host)
        .is_some_and(|name| is_own_host(header, &[name.to_owned()]))
}

fn is_own_host(header: &str, names: &[String]) -> bool {
    let Ok(authority) = header.parse::<Authority>() else {
        return false;
    };
    let host = authority.host().trim_end_matches('.');
    let mut names = names
        .iter()
        .map(|name| name.trim_end_matches('.'))
        .chain(["localhost"]);
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || names.any(|name| name.eq_ignore_ascii_case(host))
}

/// Adds the headers that limit what a browser does with a response.
pub(crate) fn protect(headers: &mut HeaderMap) {
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers
        .entry(CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-store"));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(login: Login, method: &str, headers: &[(&str, &str)]) -> u16 {
        let options = Options {
            public_origin: None,
            node_id: 1,
            version: "",
            is_read_only: false,
            has_tls: false,
            login,
            hosts: vec!["node-1".into()],
        };
        let request = headers.iter().fold(
            Request::builder().method(method),
            |request, (name, value)| request.header(*name, *value),
        );
        let checked = check(&options, &request.body(axum::body::Body::empty()).unwrap());
        checked.map_or_else(|error| error.status.as_u16(), |()| 200)
    }

    #[test]
    fn without_logins_only_the_names_of_the_node_work() {
        for own in ["localhost:9644", "127.0.0.1", "[::1]:1", "NODE-1.:80"] {
            assert_eq!(status(Login::None, "GET", &[("host", own)]), 200, "{own}");
        }
        for other in [
            "other.example",
            "localhost.other.example",
            "127.0.0.1.example",
            "",
        ] {
            assert_eq!(
                status(Login::None, "GET", &[("host", other)]),
                421,
                "{other}"
            );
        }
        assert_eq!(
            status(Login::Form, "GET", &[("host", "other.example")]),
            200
        );
    }

    #[test]
    fn forms_of_other_origins_are_refused() {
        let post = |more: &[_]| {
            status(
                Login::Form,
                "POST",
                &[&[("host", "node-1:9644")], more].concat(),
            )
        };
        assert_eq!(post(&[("origin", "http://node-1:9644")]), 200);
        assert_eq!(
            post(&[
                ("origin", "https://proxy"),
                ("sec-fetch-site", "same-origin")
            ]),
            200
        );
        assert_eq!(post(&[]), 403);
        for other in ["null", "http://node-1:8080", "http://node-1:9644.example"] {
            assert_eq!(post(&[("origin", other)]), 403, "{other}");
        }
        assert_eq!(
            post(&[
                ("origin", "http://node-1:9644"),
                ("sec-fetch-site", "same-site")
            ]),
            403
        );
    }
}

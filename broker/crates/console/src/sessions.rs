//! Remembers the credentials of users who logged in by the form. The browser gets only a random id. Each call is logged in again, so a session
//! ends when its password changes or its token expires.

use std::collections::VecDeque;

use axum::http::{HeaderMap, HeaderValue, header::COOKIE};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::Options;

const LIFETIME_MS: i64 = 12 * 3_600_000;
/// A further login ends the oldest session of the user, or of all users.
const USER_SESSIONS_MAX: usize = 100;
const SESSIONS_MAX: usize = 1_000;

/// A login.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    id: Uuid,
    ends_ms: i64,
    /// The name that the user has entered.
    pub(crate) user: String,
    /// The value of the header `authorization`. It is marked as sensitive, so it is not printed.
    pub(crate) credentials: HeaderValue,
}

/// The sessions of a node.
#[derive(Debug)]
pub(crate) struct Sessions {
    /// Browsers send a cookie to all ports of a host, so each node has its own name for it.
    cookie_name: String,
    has_tls: bool,
    /// The oldest session is the first.
    all: Mutex<VecDeque<Session>>,
}

impl Sessions {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            cookie_name: format!("chronos-session-{}", options.node_id),
            has_tls: options.has_tls,
            all: Mutex::default(),
        }
    }

    fn id(&self, headers: &HeaderMap) -> Option<Uuid> {
        cookie(headers, &self.cookie_name)?.parse().ok()
    }

    /// Returns the session of a request.
    pub(crate) fn find(&self, headers: &HeaderMap, now_ms: i64) -> Option<Session> {
        let mut all = self.all.lock();
        all.retain(|session| now_ms < session.ends_ms);
        let id = self.id(headers)?;
        all.iter().find(|session| session.id == id).cloned()
    }

    /// Begins a session. Returns the value of the header `set-cookie`. `is_https` says whether the browser has TLS to a proxy.
    pub(crate) fn begin(
        &self,
        is_https: bool,
        user: String,
        credentials: HeaderValue,
        now_ms: i64,
    ) -> String {
        let (id, mut all) = (Uuid::new_v4(), self.all.lock());
        let is_own = |session: &Session| session.credentials == credentials;
        if all.iter().filter(|session| is_own(session)).count() >= USER_SESSIONS_MAX
            && let Some(oldest) = all.iter().position(is_own)
        {
            all.remove(oldest);
        } else if all.len() >= SESSIONS_MAX {
            all.pop_front();
        }
        all.push_back(Session {
            id,
            ends_ms: now_ms + LIFETIME_MS,
            user,
            credentials,
        });
        let secure = if is_https || self.has_tls {
            "; Secure"
        } else {
            ""
        };
        format!(
            "{}={}; HttpOnly; SameSite=Strict{secure}",
            self.cookie_name,
            id.simple()
        )
    }

    /// Ends the session of a request. Returns the value of the header `set-cookie`.
    pub(crate) fn end(&self, headers: &HeaderMap) -> String {
        let id = self.id(headers);
        self.all.lock().retain(|session| Some(session.id) != id);
        format!("{}=; Max-Age=0", self.cookie_name)
    }
}

/// Returns the value of a cookie. Other programs on the host may have set cookies that are not ASCII.
pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let lines = headers.get_all(COOKIE).into_iter();
    let cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut cookies = cookies.filter_map(|cookie| std::str::from_utf8(cookie).ok());
    cookies.find_map(|cookie| cookie.trim().strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Login;

    #[test]
    fn a_session_ends_by_logout_by_age_and_by_many_newer_ones_of_its_user() {
        let sessions = Sessions::new(&Options {
            public_origin: None,
            node_id: 1,
            version: "",
            is_read_only: false,
            has_tls: true,
            login: Login::Form,
            hosts: Vec::new(),
        });
        let log_in = |user: &str| {
            let set = sessions.begin(false, user.into(), user.try_into().unwrap(), 0);
            assert!(set.ends_with("HttpOnly; SameSite=Strict; Secure"));
            let line = format!("other=ä; {}", set.split(';').next().unwrap());
            HeaderMap::from_iter([(COOKIE, line.into_bytes().try_into().unwrap())])
        };
        let [ann, bob, eve] = ["ann", "bob", "eve"].map(log_in);
        sessions.end(&bob);
        for _ in 0..SESSIONS_MAX {
            log_in("eve");
        }
        assert_eq!(sessions.find(&ann, 1).unwrap().user, "ann");
        assert!(sessions.find(&bob, 1).is_none() && sessions.find(&eve, 1).is_none());
        assert!(sessions.find(&ann, LIFETIME_MS).is_none());
    }
}

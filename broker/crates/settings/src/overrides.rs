//! `max.connections.per.ip.overrides`: connection limits of single addresses.
//!
//! The setting may have host names, as in Kafka. A thread resolves them once, because a name server that does not answer must delay neither
//! the start nor a request. Until a name is resolved, `max.connections.per.ip` applies to its addresses.

use std::{
    collections::HashMap,
    net::{IpAddr, ToSocketAddrs},
    sync::{Arc, OnceLock},
    thread,
};

type Bounds = HashMap<IpAddr, usize>;

/// Connection limits by IP address.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    by_address: Bounds,
    /// The limits that were given for host names, once the names are resolved.
    by_name: Option<Arc<OnceLock<Bounds>>>,
}

impl Overrides {
    /// Parses `HOST:COUNT`, separated by commas. Returns `None` if the text has another form.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut by_address = Bounds::new();
        let mut names = Vec::new();
        let pairs = text.split(',').map(str::trim);
        for pair in pairs.filter(|pair| !pair.is_empty()) {
            let (host, count) = pair.rsplit_once(':')?;
            let (host, count) = (host.trim(), count.trim().parse::<i32>().ok()?);
            // A negative limit allows no connections.
            let count = usize::try_from(count).unwrap_or(0);
            if let Ok(address) = host.parse() {
                by_address.insert(address, count);
            } else {
                names.push((host.to_owned(), count));
            }
        }
        let by_name = (!names.is_empty()).then(|| look_up(names));
        Some(Self {
            by_address,
            by_name,
        })
    }

    /// Returns the limit of this address; `None` if it has no limit of its own.
    pub fn get(&self, address: IpAddr) -> Option<usize> {
        let by_name = || self.by_name.as_ref()?.get()?.get(&address);
        self.by_address.get(&address).or_else(by_name).copied()
    }

    /// Returns whether no address has a limit of its own.
    pub fn is_empty(&self) -> bool {
        self.by_address.is_empty() && self.by_name.is_none()
    }
}

fn look_up(names: Vec<(String, usize)>) -> Arc<OnceLock<Bounds>> {
    let known = Arc::new(OnceLock::new());
    let shared = Arc::clone(&known);
    let work = move || {
        let mut bounds = Bounds::new();
        for (name, count) in names {
            match (name.as_str(), 0).to_socket_addrs() {
                Ok(found) => bounds.extend(found.map(|address| (address.ip(), count))),
                Err(error) => {
                    tracing::warn!(name, %error, "cannot resolve a host name in max.connections.per.ip.overrides; its limit does not apply");
                }
            }
        }
        // An error is impossible: only this thread sets the value.
        let _ = shared.set(bounds);
    };
    let thread = thread::Builder::new().name("host-names".into());
    if let Err(error) = thread.spawn(work) {
        tracing::warn!(%error, "cannot resolve the host names in max.connections.per.ip.overrides; their limits do not apply");
    }
    known
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_their_bounds_and_names_once_they_are_known() {
        let overrides = Overrides::parse("127.0.0.2:5, ::1:6,127.0.0.3 : -1,").unwrap();
        let of = |address: &str| overrides.get(address.parse().unwrap());
        assert_eq!(
            (of("127.0.0.2"), of("::1"), of("127.0.0.3"), of("127.0.0.4")),
            (Some(5), Some(6), Some(0), None)
        );
        let named = Overrides::parse("localhost:7").unwrap();
        assert!(!named.is_empty());
        let known = named.by_name.as_ref().unwrap().wait();
        assert!(known.values().all(|count| *count == 7));
        assert!(Overrides::parse(" , ").unwrap().is_empty());
        for wrong in ["localhost", "a:b", "127.0.0.1:", "127.0.0.1:99999999999"] {
            assert!(Overrides::parse(wrong).is_none(), "{wrong}");
        }
    }
}

//! Resolves the names of other nodes. A failover opens new connections, and must not need a name server that normal operation does without.

use std::{collections::HashMap, io, net::SocketAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::timeout;
use tracing::warn;

/// The addresses that each name had last.
#[derive(Debug, Default)]
pub(super) struct Resolver(Mutex<HashMap<String, Arc<Name>>>);

#[derive(Debug, Default)]
struct Name {
    addresses: Mutex<Vec<SocketAddr>>,
    /// Held during a lookup. Each one blocks a thread until the name server answers.
    lookup: Arc<tokio::sync::Mutex<()>>,
}

impl Resolver {
    /// Returns the addresses that `lookup` finds for a name. If it fails, or takes longer than `wait`, returns those of its last success.
    pub(super) async fn resolve(
        &self,
        address: &str,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
        wait: Duration,
    ) -> io::Result<Vec<SocketAddr>> {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }
        let name = Arc::clone(self.0.lock().entry(address.to_owned()).or_default());
        if name.addresses.lock().is_empty() {
            let found = lookup.await?;
            name.addresses.lock().clone_from(&found);
            return Ok(found);
        }
        if let Ok(turn) = Arc::clone(&name.lookup).try_lock_owned() {
            let name = Arc::clone(&name);
            tokio::spawn(async move {
                if let Ok(found) = lookup.await {
                    *name.addresses.lock() = found;
                }
                drop(turn);
            });
        }
        if timeout(wait, name.lookup.lock()).await.is_err() {
            warn!(
                address,
                "the name server does not answer; the last address of the node is used"
            );
        }
        Ok(name.addresses.lock().clone())
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn a_name_keeps_its_last_address_while_lookups_fail_or_hang() {
        let (resolver, wait) = (Resolver::default(), Duration::from_millis(50));
        let at = |port| vec![SocketAddr::from(([127, 0, 0, 1], port))];
        let fails = || ready(Err(io::ErrorKind::NotFound.into()));
        assert!(resolver.resolve("a:1", fails(), wait).await.is_err());
        for port in [1, 2] {
            let found = resolver.resolve("a:1", ready(Ok(at(port))), wait).await;
            assert_eq!(found.unwrap(), at(port));
        }
        assert_eq!(resolver.resolve("a:1", fails(), wait).await.unwrap(), at(2));
        assert_eq!(
            resolver.resolve("a:1", pending(), wait).await.unwrap(),
            at(2)
        );
    }
}

//! Reads the certificates and token keys of all listeners, and reads them again when they change.

use std::{cell::LazyCell, collections::HashMap, sync::Arc, time::Duration};

use anyhow::anyhow;
use futures::future::join_all;
use security::{
    Listener, Protocol,
    oauth::{TokenOptions, TokenValidator},
    sasl::SaslOptions,
    tls::{ClientAuth, ServerTls},
    users::PasswordChecker,
};
use settings::{Config, ListenerConfig};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

/// The interval at which certificates are compared with their files.
const RELOAD_EVERY: Duration = Duration::from_secs(10);

/// The TLS and the logins of all listeners.
#[derive(Clone, Debug)]
pub struct OpenListeners {
    /// The listeners for Kafka clients, in the order of the settings.
    pub kafka: Vec<Listener>,
    /// The listener of the gRPC API.
    pub grpc: Listener,
    /// The listener for metrics and health checks.
    pub http: Listener,
    /// The TLS between nodes.
    pub cluster: Option<Arc<ServerTls>>,
    /// Listeners with the same settings share a validator.
    validators: Vec<(TokenOptions, Arc<TokenValidator>)>,
}

impl OpenListeners {
    /// Reads all files. Blocks on the disk.
    pub fn open(config: &Config) -> anyhow::Result<Self> {
        // The checker draws a random key, and seeding the generator takes 50 ms. A node without logins starts without it.
        let passwords = LazyCell::new(Arc::<PasswordChecker>::default);
        let mut validators: Vec<(TokenOptions, Arc<TokenValidator>)> = Vec::new();
        let mut validator = |options: &TokenOptions| -> anyhow::Result<_> {
            if let Some((_, shared)) = validators.iter().find(|(known, _)| known == options) {
                return Ok(Arc::clone(shared));
            }
            let opened = TokenValidator::open(options.clone())
                .map_err(|why| anyhow!("sasl.oauthbearer.jwks.endpoint.url: {why}"));
            let opened = Arc::new(opened?);
            validators.push((options.clone(), Arc::clone(&opened)));
            Ok(opened)
        };
        let tls = |options: Option<&_>| {
            options
                .cloned()
                .map(|options| ServerTls::open(options).map(Arc::new))
                .transpose()
                .map_err(anyhow::Error::msg)
        };
        let mut open = |ListenerConfig {
                            name, protection, ..
                        }: &ListenerConfig|
         -> anyhow::Result<_> {
            let sasl = match &protection.sasl {
                None => None,
                Some(sasl) => Some(Arc::new(SaslOptions {
                    mechanisms: sasl.mechanisms.clone(),
                    tokens: sasl.tokens.as_ref().map(&mut validator).transpose()?,
                    passwords: Arc::clone(&*passwords),
                    request_bytes_max: sasl.request_bytes_max,
                    failure_delay: sasl.failure_delay,
                })),
            };
            Ok(Listener {
                name: name.as_str().into(),
                tls: tls(protection.tls.as_ref())?,
                sasl,
                requires_login: protection.requires_login,
            })
        };
        let listeners = &config.listeners;
        warn_of_unused_settings(config);
        Ok(Self {
            kafka: listeners
                .kafka
                .iter()
                .map(&mut open)
                .collect::<Result<_, _>>()?,
            grpc: open(&listeners.grpc)?,
            http: open(&listeners.http)?,
            cluster: tls(listeners.cluster_tls.as_ref())?,
            validators,
        })
    }

    /// Returns the TLS of each listener that has it, with the name of the listener.
    pub fn with_tls(&self) -> impl Iterator<Item = (&str, &Arc<ServerTls>)> {
        let listeners = self.kafka.iter().chain([&self.grpc, &self.http]);
        let listeners =
            listeners.filter_map(|listener| Some((&*listener.name, listener.tls.as_ref()?)));
        listeners.chain(self.cluster.iter().map(|tls| ("CLUSTER", tls)))
    }

    /// Reads certificates and token keys again until the node stops: at their intervals, and when the settings are reloaded.
    pub async fn reload_regularly(
        self,
        mut reloads: watch::Receiver<u64>,
        stopped: CancellationToken,
    ) {
        let validators = || self.validators.iter().map(|(_, validator)| validator);
        let certificates = async {
            let mut logged = HashMap::new();
            let has_tls = self.with_tls().next().is_some();
            loop {
                tokio::select! {
                    () = tokio::time::sleep(RELOAD_EVERY), if has_tls => self.reload_certificates(&mut logged).await,
                    Ok(()) = reloads.changed() => {
                        logged.clear();
                        self.reload_certificates(&mut logged).await;
                        join_all(validators().map(|validator| validator.refresh())).await;
                    }
                    else => return,
                }
            }
        };
        let keys = join_all(validators().map(|validator| validator.refresh_regularly()));
        tokio::select! {
            biased;
            () = stopped.cancelled() => {}
            _ = futures::future::join(certificates, keys) => {}
        }
    }

    /// Reads all certificates again. `logged` has the last error of each listener, which is not logged again.
    pub async fn reload_certificates(&self, logged: &mut HashMap<String, String>) {
        let all: Vec<_> = self
            .with_tls()
            .map(|(name, tls)| (name.to_owned(), Arc::clone(tls)))
            .collect();
        let reload = move || {
            all.into_iter()
                .map(|(name, tls)| (name, tls.reload()))
                .collect::<Vec<_>>()
        };
        for (listener, result) in tokio::task::spawn_blocking(reload)
            .await
            .unwrap_or_default()
        {
            match result {
                Ok(has_changed) => {
                    logged.remove(&listener);
                    if has_changed {
                        info!(listener, "certificate reloaded");
                    }
                }
                Err(why) if logged.get(&listener) == Some(&why) => {}
                Err(why) => {
                    error!(
                        listener,
                        why, "cannot reload a certificate; the old one stays in use"
                    );
                    logged.insert(listener, why);
                }
            }
        }
    }
}

/// Warns of settings that look like protection, but have no effect.
fn warn_of_unused_settings(config: &Config) {
    let protections = || {
        config
            .listeners
            .kafka
            .iter()
            .map(|listener| &listener.protection)
    };
    let has_ssl = protections().any(|protection| protection.protocol == Protocol::Ssl);
    let asks_none = protections()
        .filter_map(|protection| protection.tls.as_ref())
        .any(|tls| tls.client_auth == ClientAuth::None);
    if config.text("ssl.client.auth").0 != "none" && asks_none && !has_ssl {
        warn!(
            "ssl.client.auth has no effect on a SASL_SSL listener; set listener.name.<listener>.ssl.client.auth"
        );
    }
    if !config.access.has_authorizer && protections().any(|protection| protection.requires_login) {
        warn!(
            "every user may do everything; set authorizer.class.name=StandardAuthorizer to turn on ACLs"
        );
    }
}

//! The addresses with which this node registers for clients.

use std::net::SocketAddr;

use metadata::Endpoints;
use settings::{Config, PLAINTEXT};

/// How clients reach this node.
#[derive(Clone, Debug)]
pub struct ClientAddress {
    /// The host of the first listener.
    pub host: String,
    /// The port of the first listener.
    pub port: u16,
    /// The addresses of the listeners.
    pub listeners: Endpoints,
    /// The rack.
    pub rack: Option<String>,
}

impl ClientAddress {
    /// Returns the addresses of a node whose listeners are bound to `bound`, in the order of the settings.
    pub fn of(config: &Config, bound: &[SocketAddr]) -> Self {
        let addresses = config
            .listeners
            .kafka
            .iter()
            .zip(bound)
            .map(|(listener, bound)| {
                let address = listener
                    .advertised
                    .clone()
                    .unwrap_or_else(|| (bound.ip().to_string(), bound.port()));
                (listener.name.clone(), address)
            });
        let (_, (host, port)) = addresses.clone().next().unwrap_or_default();
        let mut listeners: Endpoints = addresses.collect();
        if listeners.keys().eq([PLAINTEXT]) {
            listeners.clear();
        }
        Self {
            host,
            port,
            listeners,
            rack: config.rack.clone(),
        }
    }
}

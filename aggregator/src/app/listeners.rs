//! Listening sockets. They are bound before anything else starts, so that a port conflict is
//! reported immediately.

use std::net::{SocketAddr, TcpListener};

use anyhow::Context as _;
use tiercel_aggregator_config::Listen;
use tracing::info;

#[derive(Debug)]
pub(super) struct Listeners {
    pub(super) ingest: Listener,
    /// The listener for other members.
    pub(super) raft: Listener,
    /// The listener for Falco's HTTP output.
    pub(super) http_input: Listener,
    /// The listener for the API and the UI.
    pub(super) api: Listener,
    /// The plaintext listener for the API and the UI, if configured.
    pub(super) api_http: Option<Listener>,
    pub(super) metrics: Option<Listener>,
}

/// A bound socket and its actual address.
#[derive(Debug)]
pub(super) struct Listener {
    pub(super) socket: TcpListener,
    pub(super) address: SocketAddr,
}

impl Listeners {
    /// Binds all listeners and logs their addresses.
    pub(super) fn bind(listen: &Listen) -> anyhow::Result<Self> {
        Ok(Self {
            ingest: Listener::bind("ingest", &listen.ingest)?,
            raft: Listener::bind("raft", &listen.raft)?,
            http_input: Listener::bind("http_input", &listen.http_input)?,
            api: Listener::bind("api", &listen.api)?,
            api_http: listen
                .api_http
                .as_ref()
                .map(|address| Listener::bind("api_http", address))
                .transpose()?,
            metrics: listen
                .metrics
                .as_ref()
                .map(|address| Listener::bind("metrics", address))
                .transpose()?,
        })
    }
}

impl Listener {
    fn bind(name: &str, address: &str) -> anyhow::Result<Self> {
        let socket = tiercel_http_server::bind(address)
            .with_context(|| format!("failed to listen on {address} ({name})"))?;
        let address = socket
            .local_addr()
            .with_context(|| format!("failed to get the {name} listener's address"))?;
        info!(name, %address, "listening");
        Ok(Self { socket, address })
    }

    /// Returns the address that clients should use, substituting the hostname for a wildcard
    /// address.
    pub(super) fn reachable_address(&self) -> String {
        let host = nix::unistd::gethostname()
            .ok()
            .filter(|_| self.address.ip().is_unspecified());
        host.map_or_else(
            || self.address.to_string(),
            |host| format!("{}:{}", host.to_string_lossy(), self.address.port()),
        )
    }
}

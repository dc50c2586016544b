//! The REST API and the web UI of an aggregator, served over TLS or behind a proxy that ends TLS.
//!
//! The aggregator fills an [`Api`] with what the handlers need, and passes it to [`serve`] or
//! [`serve_proxies`]. Handlers reach the cluster only through the traits [`ClusterView`] and
//! [`Operations`], so tests can run them without Raft. They read alerts from the history, and
//! everything else from the replicated state. A failure is an [`ApiError`] with a hint for the
//! user.
//!
//! Requests need a login, a client certificate or a bearer token. The static files of the web UI
//! are public.
//!
//! Start reading at `routes.rs`, which lists each endpoint with its permission and its handler.
//!
//! - `v1` has the handlers of our own API, and `compat` has those that imitate other products.
//! - `resources` has the code that several handlers share, such as searches and incidents.
//! - `auth` finds out who sends a request, and what that sender may do.
//! - `server` has the HTTP plumbing: extractors, query parameters, static files and OpenAPI.
//! - `node` defines what the API needs from the rest of the aggregator.

mod auth;
mod compat;
mod content_type;
mod error;
mod node;
mod resources;
mod routes;
mod server;
#[cfg(any(test, feature = "testing"))]
#[expect(clippy::unwrap_used, reason = "only tests use it")]
pub mod testing;
#[cfg(test)]
mod tests;
mod v1;

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use axum::middleware::{map_request_with_state, map_response};
use tiercel_aggregator_config::{CurrentConfig, SecretFiles};
use tiercel_history::{Backend, Filter, History, HistoryAlert, HistoryError};
use tiercel_http_server::{Limits, Protocol, RunningServer, Server};
use tiercel_proto::AlertId;
use tiercel_tls::{Credentials, Rejections, Role, ServerTls};

use server::assets::add_security_headers;

pub use auth::{Authenticator, FirstUser, Token, TokenError, add_first_user, preload_agent_token};
pub use error::ApiError;
pub use node::agent_ca::{AgentCa, AgentCaError, IssueError, IssueTimes};
pub use node::agents::QueryAgents;
pub use node::cluster::{ClusterView, ReplicatedCounters, StoreAlerts};
pub use node::cluster_keys::ClusterKeys;
pub use node::inputs::{InputStats, Rejection, RejectionReason};
pub use node::kubernetes::Kubernetes;
pub use node::operations::Operations;
pub use resources::rule_sets::advice_by_rule;
pub use server::readiness;
pub use server::stream_permits::StreamPermits;

/// Dependencies of the API.
#[derive(Clone)]
pub struct Api {
    pub node_name: Arc<str>,
    pub view: Arc<dyn ClusterView>,
    /// Operations on the cluster.
    pub operations: Arc<dyn Operations>,
    /// Requests to agents.
    pub agents: Arc<dyn QueryAgents>,
    pub history: Arc<History>,
    /// Where alerts are searched: the history of this node, or a database.
    pub backend: Arc<dyn Backend>,
    /// The configuration that this node uses now.
    pub config: CurrentConfig,
    /// Stores alerts of clients.
    pub spool: Arc<dyn StoreAlerts>,
    /// Requests to the HTTP input.
    pub inputs: Arc<InputStats>,
    /// Ways to authenticate.
    pub auth: Arc<Authenticator>,
    /// Issues certificates to agents that join, if configured.
    pub agent_ca: Option<Arc<AgentCa>>,
    /// The keys for new members, if this member has them.
    pub cluster_keys: Option<Arc<ClusterKeys>>,
    /// Stores the secrets of receivers.
    pub secrets: SecretFiles,
    /// Permits for event streams and exports.
    pub streams: StreamPermits,
    /// `notes` of the configuration.
    pub notes: Arc<[String]>,
}

impl Api {
    /// Adds the alerts with these IDs to `found`, if they exist and match the filter. The history
    /// of this node is searched first, because it works without the database and has new alerts
    /// earlier. This function blocks.
    fn find_alerts(
        &self,
        ids: &[AlertId],
        filter: &Filter,
        found: &mut Vec<HistoryAlert>,
    ) -> Result<(), HistoryError> {
        if ids.is_empty() {
            return Ok(());
        }

        let local = self.history.backend();
        local.catch_up();
        found.extend(local.find(ids, filter)?);

        let is_missing = |id: &AlertId| found.iter().all(|alert| alert.alert_id != *id);
        let missing: Vec<AlertId> = ids.iter().copied().filter(is_missing).collect();
        if !missing.is_empty() {
            found.extend(self.backend.find(&missing, filter)?);
        }
        Ok(())
    }
}

impl std::fmt::Debug for Api {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Api")
            .field("auth", &self.auth)
            .finish_non_exhaustive()
    }
}

/// Searches run on the blocking pool, so two threads are enough for the requests.
const THREADS: usize = 2;

const LIMITS: Limits = Limits {
    protocol: Protocol::Http {
        cancels_requests: true,
    },
    // A browser needs one connection, or up to six behind a proxy with HTTP/1.1.
    anonymous_connections_max: 512,
    connections_per_certificate_max: 128,
    streams_max: 100,
    // The longest URL is a search whose condition has 8 KiB, which is up to 24 KiB with
    // percent-encoding.
    headers_bytes_max: 32 << 10,
    body_timeout: Duration::from_secs(30),
    // This is room for 16 of the largest pages of alerts.
    buffered_bytes_max: 32 << 20,
};

/// Serves the API with TLS on a bound socket, until the returned server is stopped.
pub fn serve(
    listener: TcpListener,
    credentials: &Credentials,
    api: Api,
) -> io::Result<RunningServer> {
    let router = routes::router(&Arc::new(api)).layer(map_response(add_security_headers));

    Server::new("listen.api", LIMITS, router, credentials.rejections())
        .with_tls(ServerTls::new(credentials, &[Role::Client]).web_config())
        .with_redirect_to_https()
        .start(listener.into(), THREADS)
}

/// Serves the API without TLS, for a proxy that ends TLS. Cookies are still marked as secure, so
/// browsers must use HTTPS.
pub fn serve_proxies(
    listener: TcpListener,
    rejections: Rejections,
    api: Api,
) -> io::Result<RunningServer> {
    let api = Arc::new(api);
    let router = routes::router(&api)
        .layer(map_request_with_state(api, auth::require_proxy))
        .layer(map_response(add_security_headers));

    Server::new("listen.api_http", LIMITS, router, rejections).start(listener.into(), THREADS)
}

//! REST API and web UI over TLS, or behind a proxy that ends it.
//!
//! Requests need a login, a client certificate or a bearer token. Static files of the web UI need none of them.

mod auth;
mod compat;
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

use actix_web::dev::Server;
use actix_web::middleware::from_fn;
use actix_web::{App, HttpResponse, web};
use serde::Serialize;
use tiercel_aggregator_config::CurrentConfig;
use tiercel_history::{Backend, Filter, History, HistoryAlert, HistoryError};
use tiercel_http_server::Settings;
use tiercel_proto::AlertId;
use tiercel_tls::{PENDING_MAX, ServerTls};

pub use auth::{Authenticator, FirstUser, Token, TokenError, add_first_user};
pub use error::ApiError;
pub use node::agent_ca::AgentCa;
pub use node::cluster::{ClusterView, ReplicatedCounters, StoreAlerts};
pub use node::inputs::{InputStats, Rejection, RejectionReason};
pub use node::operations::Operations;
pub use server::readiness;
pub use server::stream_permits::StreamPermits;

/// Dependencies of the API.
#[derive(Clone)]
pub struct Api {
    pub node_name: Arc<str>,
    pub view: Arc<dyn ClusterView>,
    /// Operations on the cluster.
    pub operations: Arc<dyn Operations>,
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
    /// Permits for event streams and exports.
    pub streams: StreamPermits,
    /// `notes` of the configuration.
    pub notes: Arc<[String]>,
}

impl Api {
    /// Adds those of the alerts that exist and match the filter. The history of this node comes first: it works without the
    /// database, which gets the alerts later. Call it where blocking is permitted.
    fn find_alerts(
        &self,
        ids: &[AlertId],
        filter: &Filter,
        found: &mut Vec<HistoryAlert>,
    ) -> Result<(), HistoryError> {
        if ids.is_empty() {
            return Ok(());
        }
        found.extend(self.history.backend().find(ids, filter)?);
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

/// Searches run on the blocking pool, so two workers are enough.
const SETTINGS: Settings = Settings {
    key: "listen.api",
    workers: 2,
    connections_max: PENDING_MAX,
    cancels_requests: true,
};

/// Serves the API on a bound socket until the returned server is stopped.
///
/// `tls` must accept only certificates with role client.
pub fn serve(listener: TcpListener, tls: &ServerTls, api: Api) -> io::Result<Server> {
    let api = web::Data::new(api);
    let app = move || {
        App::new()
            .app_data(api.clone())
            .wrap(server::assets::headers())
            .configure(routes::register)
    };
    tiercel_http_server::serve_tls(
        listener,
        SETTINGS,
        tls.web_handshakes().with_redirect(),
        auth::record_peer,
        app,
    )
}

/// Serves the API without TLS, for a proxy that ends it. Cookies stay secure, so browsers must use HTTPS.
pub fn serve_proxies(listener: TcpListener, api: Api) -> io::Result<Server> {
    let api = web::Data::new(api);
    tiercel_http_server::serve(
        listener,
        Settings {
            key: "listen.api_http",
            ..SETTINGS
        },
        None,
        move || {
            let app = App::new()
                .app_data(api.clone())
                .wrap(from_fn(auth::require_proxy));
            app.wrap(server::assets::headers())
                .configure(routes::register)
        },
    )
}

/// Returns a JSON document as response.
fn answer(document: &impl Serialize) -> HttpResponse {
    HttpResponse::Ok().json(document)
}

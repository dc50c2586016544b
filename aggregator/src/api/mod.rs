//! REST API and web UI over TLS.
//!
//! Requests need a login, a client certificate or a bearer token. Static files of the web UI need none of them.

mod acknowledgements;
mod action_links;
mod agent_tokens;
mod agents;
mod alerts;
mod assets;
mod audit;
mod auth;
mod bundles;
mod cluster;
mod conditions;
mod config;
mod endpoint;
mod error;
mod events;
mod explain;
mod export;
mod findings;
mod first_user;
mod notes;
mod notifications;
mod openapi;
mod pagerduty;
mod processes;
mod query;
pub(crate) mod readiness;
mod receivers;
mod routes;
mod rules;
mod search;
mod session;
mod silences;
mod sso;
mod status;
mod stream;
mod stream_permits;
#[cfg(test)]
mod tests;
mod users;
mod views;

use std::io;
use std::net::TcpListener;
use std::sync::Arc;

use actix_web::dev::Server;
use actix_web::{App, HttpRequest, HttpResponse, web};
use serde::Serialize;
use tiercel_http_server::Settings;
use tiercel_proto::AlertId;
use tiercel_proto::mtls::{PENDING_MAX, ServerTls};

use crate::agent_ca::AgentCa;
use crate::cluster_view::{ClusterView, ReplicatedCounters};
pub use auth::{Authenticator, Token, TokenError};
pub use cluster::Operations;
pub use error::ApiError;
pub use first_user::{FirstUser, add_first_user};
pub use stream_permits::StreamPermits;

use crate::ingest::{Parser, StoreAlerts};
use crate::metrics::InputStats;
use crate::shared_config::SharedConfig;
use tiercel_history::{Backend, Filter, History, HistoryAlert, HistoryError};

/// Dependencies of the API.
#[derive(Clone)]
pub struct Api {
    /// Name of this node.
    pub node_name: Arc<str>,
    /// The cluster.
    pub view: Arc<dyn ClusterView>,
    /// Operations on the cluster.
    pub operations: Arc<dyn Operations>,
    /// The history of this node.
    pub history: Arc<History>,
    /// Where alerts are searched: the history of this node, or a database.
    pub backend: Arc<dyn Backend>,
    /// Applies the current configuration to alerts.
    pub parser: Parser,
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
}

impl Api {
    /// The configuration that this node uses now.
    fn config(&self) -> Arc<SharedConfig> {
        self.parser.config().get()
    }

    /// Adds those of the alerts that exist and match the filter. The history of this node comes first: it works without the
    /// database, which gets the alerts later. Call it where blocking is permitted.
    fn find_alerts(&self, ids: &[AlertId], filter: &Filter, found: &mut Vec<HistoryAlert>) -> Result<(), HistoryError> {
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
        formatter.debug_struct("Api").field("auth", &self.auth).finish_non_exhaustive()
    }
}

/// Searches run on the blocking pool, so two workers are enough.
const SETTINGS: Settings =
    Settings { key: "listen.api", workers: 2, connections_max: PENDING_MAX, cancels_requests: true };

/// Serves the API on a bound socket until the returned server is stopped.
///
/// `tls` must accept only certificates with role client.
pub fn serve(listener: TcpListener, tls: &ServerTls, api: Api) -> io::Result<Server> {
    let api = web::Data::new(api);
    let app = move || App::new().app_data(api.clone()).wrap(assets::headers()).configure(routes);
    tiercel_http_server::serve_tls(listener, SETTINGS, tls.web_handshakes(), auth::record_peer, app)
}

fn routes(config: &mut web::ServiceConfig) {
    config
        .route("/healthz", web::get().to(status::healthz))
        .route("/readyz", web::get().to(status::readyz))
        .configure(action_links::routes)
        .configure(routes::register)
        .default_service(web::to(assets::serve));
}

/// Returns a JSON document as response.
fn answer(document: &impl Serialize) -> HttpResponse {
    HttpResponse::Ok().json(document)
}

async fn elsewhere(request: HttpRequest) -> Result<HttpResponse, ApiError> {
    if request.method() != actix_web::http::Method::GET {
        return Err(ApiError::MethodNotAllowed { method: request.method().to_string() });
    }
    Err(ApiError::NotFound {
        message: format!("unknown path {}", request.path()),
        hint: "see GET /api/v1/openapi.json",
    })
}

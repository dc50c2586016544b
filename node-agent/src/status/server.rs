//! The HTTP server behind the status endpoints.

use std::cell::OnceCell;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use metrics_exporter_prometheus::PrometheusHandle;
use rustls::ServerConfig;
use serde_json::{Value, json};
use tiercel_agent_host::health::components;
use tiercel_agent_host::ticker;
use tiercel_health::Component;
use tiercel_http_server::{Json, Limits, Protocol, RunningServer, remote_address};
use tokio::sync::Mutex;
use tracing::{error, info};

use super::{process, versions};
use crate::config::WebserverOptions;
use crate::exporter::REJECTIONS;
use crate::rules::SharedRulesStatus;

/// The connection limit, which is far more than probes and scrapers need.
const CONNECTIONS_MAX: usize = 64;

const LIMITS: Limits = Limits {
    protocol: Protocol::Http {
        cancel_on_disconnect: false,
    },
    anonymous_connections_max: CONNECTIONS_MAX,
    connections_per_certificate_max: CONNECTIONS_MAX,
    streams_max: 1,
    headers_bytes_max: 32 << 10,
    // No route reads a body.
    body_timeout: Duration::from_secs(10),
    buffered_bytes_max: 8 << 20,
};

/// How often the metrics recorder aggregates histogram samples, which otherwise accumulate between
/// scrapes.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Delay between attempts to bind an address that is in use or not yet available.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The data that the server reports.
pub struct Status {
    /// Updates component health before each readiness check.
    pub refresh_health: Arc<dyn Fn() + Send + Sync>,
    /// Whether a pipeline stage has been stalled for so long that only a restart can help.
    pub is_stuck: Arc<AtomicBool>,
    pub metrics: PrometheusHandle,
    /// The name of the event source.
    pub engine_name: &'static str,
    /// Updates metrics before each scrape, so that related counters are consistent with each other.
    pub refresh_metrics: Box<dyn Fn() + Send + Sync>,
    pub rules: SharedRulesStatus,
}

impl std::fmt::Debug for Status {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Status")
            .field("engine_name", &self.engine_name)
            .finish_non_exhaustive()
    }
}

/// A server that is running or still waiting to bind.
#[derive(Debug, Default)]
pub struct Server(Rc<OnceCell<RunningServer>>);

impl Server {
    /// Stops the server after in-flight requests complete.
    pub async fn stop(&self) {
        if let Some(server) = self.0.get() {
            server.stop().await;
        }
    }
}

/// Starts the server in the background as soon as the address can be bound, so that detection never
/// has to wait. Bind and certificate errors are only logged.
pub fn serve(
    listen: SocketAddr,
    options: &WebserverOptions,
    status: Status,
) -> anyhow::Result<Server> {
    // The certificate and its key are in one file.
    let tls = options
        .certificate
        .as_ref()
        .map(|file| tiercel_tls::HttpsFiles::new(file, file, None));
    if let Some(error) = tls.as_ref().and_then(tiercel_tls::HttpsFiles::error) {
        tracing::error!(
            error,
            "web server will reject connections until its certificate is valid"
        );
    }
    let tls = tls.map(tiercel_tls::HttpsFiles::into_config);

    // The metrics recorder needs periodic upkeep, independently of scrapes.
    let metrics = status.metrics.clone();
    actix_rt::spawn(async move {
        let ticks = ticker::every(UPKEEP_INTERVAL);
        loop {
            ticks.notified().await;
            metrics.run_upkeep();
        }
    });

    // Make the first bind attempt synchronously, so that clients can connect as soon as this
    // function returns.
    let first_attempt = tiercel_http_server::bind(listen);
    let router = router(options, status);
    let threads = options.workers;

    // The task fills in the cell once it has bound the address.
    let server = Server::default();
    let running = Rc::clone(&server.0);
    actix_rt::spawn(async move {
        let listener = match first_attempt {
            Ok(listener) => listener,
            Err(error) => retry_bind(listen, &error).await,
        };
        match start(listener, tls, router, threads) {
            Ok(started) => _ = running.set(started),
            Err(error) => error!(%error, "status server failed"),
        }
    });
    Ok(server)
}

async fn retry_bind(listen: SocketAddr, error: &io::Error) -> TcpListener {
    let hint = if error.kind() == io::ErrorKind::AddrInUse {
        "stop Falco or the other agent, or set a different port in `webserver`"
    } else {
        "check the address in `webserver`"
    };
    error!(%listen, %error, "failed to listen for probes and metrics, retrying while detection continues; {hint}");
    loop {
        tokio::time::sleep(BIND_RETRY_INTERVAL).await;
        if let Ok(listener) = tiercel_http_server::bind(listen) {
            return listener;
        }
    }
}

fn start(
    listener: TcpListener,
    tls: Option<ServerConfig>,
    router: Router,
    threads: usize,
) -> io::Result<RunningServer> {
    let address = listener.local_addr()?;
    let server =
        tiercel_http_server::Server::new("webserver.listen", LIMITS, router, REJECTIONS.clone())
            .with_tls(tls)
            .start(listener.into(), threads)?;
    info!(%address, "status server started");
    Ok(server)
}

fn router(options: &WebserverOptions, status: Status) -> Router {
    let mut routes = vec![
        ("/readyz", get(readyz)),
        ("/rules", get(rules)),
        ("/versions", get(versions)),
    ];
    if options.serves_metrics {
        // Serialize scrapes so that a burst of them can't delay the liveness probe.
        let scrape_lock = Arc::new(Mutex::new(()));
        let handler = move |State(status)| render_metrics(status, Arc::clone(&scrape_lock));
        routes.push(("/metrics", get(handler)));
    }

    // The configurable liveness path overrides any route with the same path. It is served by the
    // fallback handler, because a user-supplied path may not be a valid route pattern.
    let mut router = Router::new();
    for (path, handler) in routes {
        if path != options.health_path {
            router = router.route(path, handler);
        }
    }

    let health_path = options.health_path.clone();
    let fallback = move |State(status): State<Arc<Status>>, request: Parts| {
        std::future::ready(if request.uri.path() == health_path {
            healthz(&status)
        } else {
            StatusCode::NOT_FOUND.into_response()
        })
    };
    router.fallback(get(fallback)).with_state(Arc::new(status))
}

fn healthz(status: &Status) -> Response {
    if status.is_stuck.load(Ordering::Relaxed) {
        let body = Json(json!({"status": "stalled"}));
        return (StatusCode::SERVICE_UNAVAILABLE, body).into_response();
    }

    // Match Falco's response byte for byte.
    ([(CONTENT_TYPE, "application/json")], r#"{"status": "ok"}"#).into_response()
}

async fn readyz(State(status): State<Arc<Status>>) -> impl IntoResponse {
    (status.refresh_health)();
    let all = components().all();

    let is_ready = !all.iter().any(Component::blocks_readiness);
    let code = if is_ready {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    let checks: Vec<Value> = all.iter().map(describe_check).collect();
    (code, Json(json!({"ready": is_ready, "checks": checks})))
}

fn describe_check(component: &Component) -> Value {
    json!({
        "name": component.name,
        "ok": !component.blocks_readiness(),
        "state": component.state,
        "detail": component.reason,
        "since_ms": component.since_ms,
    })
}

/// Serves the rules to localhost only. The port is often reachable from every pod, and the rules
/// would reveal gaps in detection.
async fn rules(State(status): State<Arc<Status>>, request: Parts) -> Response {
    if remote_address(&request).ip().to_canonical().is_loopback() {
        Json(status.rules.to_json()).into_response()
    } else {
        (
            StatusCode::FORBIDDEN,
            "/rules is only served to localhost\n",
        )
            .into_response()
    }
}

async fn versions(State(status): State<Arc<Status>>) -> impl IntoResponse {
    Json(versions::to_json(status.engine_name))
}

/// Renders the metrics, which is much slower than any other request. Scrapes run one at a time and
/// yield to other requests, so that a client scraping in a tight loop can't starve the liveness
/// probe.
async fn render_metrics(status: Arc<Status>, scrape_lock: Arc<Mutex<()>>) -> impl IntoResponse {
    let _guard = scrape_lock.lock().await;
    tokio::task::yield_now().await;

    process::refresh();
    (status.refresh_metrics)();
    (
        [(CONTENT_TYPE, "text/plain; version=0.0.4")],
        status.metrics.render() + status.rules.render_file_metrics().as_str(),
    )
}

//! The HTTP server behind the status endpoints.

use std::cell::OnceCell;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix_web::dev::ServerHandle;
use actix_web::http::header::ContentType;
use actix_web::{App, HttpRequest, HttpResponse, web};
use anyhow::Context as _;
use metrics_exporter_prometheus::PrometheusHandle;
use rustls::ServerConfig;
use serde_json::json;
use tiercel_health::{Component, State};
use tiercel_http_server::Settings;
use tracing::{error, info};

use super::{process, versions};
use crate::config::WebserverOptions;
use crate::health::components;

/// Far more than probes and scrapers need; protects the agent from clients that leave connections open.
const CONNECTIONS_MAX: usize = 64;

/// How often the recorder aggregates histogram samples, which otherwise accumulate between scrapes.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// How often an address is tried that is in use or does not exist yet.
const BIND_INTERVAL: Duration = Duration::from_secs(1);

/// The data that the server reports.
pub struct Status {
    /// Brings the states of the components up to date.
    pub probe: Arc<dyn Fn() + Send + Sync>,
    /// Whether a stage has been stalled for so long that only a restart can help.
    pub is_stuck: Arc<AtomicBool>,
    pub metrics: PrometheusHandle,
    /// The source of events.
    pub engine_name: &'static str,
    /// Updates metrics before each scrape, so that their sums are consistent.
    pub refresh: Box<dyn Fn() + Send + Sync>,
    /// Returns the state of the rules.
    pub rules: Box<dyn Fn() -> serde_json::Value + Send + Sync>,
}

impl std::fmt::Debug for Status {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Status")
            .field("engine_name", &self.engine_name)
            .finish_non_exhaustive()
    }
}

/// A server that runs, or waits for its address.
#[derive(Debug, Default)]
pub struct Server(Rc<OnceCell<ServerHandle>>);

impl Server {
    /// Stops the server after it has answered open requests.
    pub async fn stop(&self) {
        if let Some(handle) = self.0.get() {
            handle.stop(true).await;
        }
    }
}

/// Starts the server as soon as the address can be used. Detection does not depend on it.
///
/// # Errors
/// If the certificate cannot be loaded.
pub fn serve(
    listen: SocketAddr,
    options: &WebserverOptions,
    status: Status,
) -> anyhow::Result<Server> {
    let tls = options
        .certificate
        .as_ref()
        .map(|file| tiercel_tls::https_config(file, file, None));
    let (tls, options) = (
        tls.transpose()
            .context("failed to load the certificate of the web server")?,
        options.clone(),
    );
    let metrics = status.metrics.clone();
    actix_rt::spawn(async move {
        let mut interval = tokio::time::interval(UPKEEP_INTERVAL);
        loop {
            interval.tick().await;
            metrics.run_upkeep();
        }
    });
    let server = Server::default();
    let handle = Rc::clone(&server.0);
    // Clients can connect when this function returns.
    let bound = tiercel_http_server::bind(listen);
    actix_rt::spawn(async move {
        let listener = match bound {
            Ok(listener) => listener,
            Err(error) => bind_later(listen, &error).await,
        };
        if let Err(error) = run(listener, options, tls, status, &handle).await {
            error!(%error, "status server failed");
        }
    });
    Ok(server)
}

async fn bind_later(listen: SocketAddr, error: &io::Error) -> TcpListener {
    let solution = if error.kind() == io::ErrorKind::AddrInUse {
        "stop Falco or the other agent, or set another port in `webserver`"
    } else {
        "check the address in `webserver`"
    };
    error!(%listen, %error, "failed to listen for probes and metrics, retrying while detection continues; {solution}");
    loop {
        tokio::time::sleep(BIND_INTERVAL).await;
        if let Ok(listener) = tiercel_http_server::bind(listen) {
            return listener;
        }
    }
}

async fn run(
    listener: TcpListener,
    options: WebserverOptions,
    tls: Option<ServerConfig>,
    status: Status,
    handle: &OnceCell<ServerHandle>,
) -> io::Result<()> {
    let address = listener.local_addr()?;
    let status = web::Data::new(status);
    let WebserverOptions {
        health_path,
        serves_metrics,
        workers,
        ..
    } = options;
    let app = move || {
        let app = App::new()
            .app_data(status.clone())
            .route(&health_path, web::get().to(healthz))
            .route("/readyz", web::get().to(readyz))
            .route("/rules", web::get().to(rules))
            .route("/versions", web::get().to(versions));
        if serves_metrics {
            app.route("/metrics", web::get().to(render_metrics))
        } else {
            app
        }
    };
    let settings = Settings {
        key: "webserver.listen",
        workers,
        connections_max: CONNECTIONS_MAX,
        cancels_requests: false,
    };
    let server = tiercel_http_server::serve(listener, settings, tls, app)?;
    handle.get_or_init(|| server.handle());
    info!(%address, "status server started");
    server.await
}

async fn healthz(status: web::Data<Status>) -> HttpResponse {
    if status.is_stuck.load(Ordering::Relaxed) {
        return HttpResponse::ServiceUnavailable().json(json!({"status": "stalled"}));
    }
    HttpResponse::Ok()
        .content_type(ContentType::json())
        .body(r#"{"status": "ok"}"#)
}

async fn readyz(status: web::Data<Status>) -> HttpResponse {
    (status.probe)();
    let all = components().all();
    let is_ready = all.iter().all(|component| component.state != State::Failed);
    let check = |Component {
                     name,
                     state,
                     reason,
                     since_ms,
                 }| json!({"name": name, "ok": state != State::Failed, "state": state, "detail": reason, "since_ms": since_ms});
    let body = json!({"ready": is_ready, "checks": Vec::from_iter(all.into_iter().map(check))});
    if is_ready {
        HttpResponse::Ok()
    } else {
        HttpResponse::ServiceUnavailable()
    }
    .json(body)
}

/// The port is often open for all pods, which must not learn what is not detected.
async fn rules(status: web::Data<Status>, request: HttpRequest) -> HttpResponse {
    let is_local = request
        .peer_addr()
        .is_some_and(|peer| peer.ip().to_canonical().is_loopback());
    if is_local {
        HttpResponse::Ok().json((status.rules)())
    } else {
        HttpResponse::Forbidden().body("/rules is only served to localhost\n")
    }
}

async fn versions(status: web::Data<Status>) -> HttpResponse {
    HttpResponse::Ok().json(versions::to_json(status.engine_name))
}

async fn render_metrics(status: web::Data<Status>) -> HttpResponse {
    process::refresh();
    (status.refresh)();
    HttpResponse::Ok()
        .content_type("text/plain; version=0.0.4")
        .body(status.metrics.render())
}

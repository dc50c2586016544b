//! A webhook receiver that records all requests and can simulate failures.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::header::{HeaderMap, RETRY_AFTER};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// How long the aggregators wait for this receiver to respond.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a response takes in `Slow` mode. Must exceed [`RESPONSE_TIMEOUT`].
const SLOW_RESPONSE_DELAY: Duration = Duration::from_millis(1_500);

const BIND_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Maximum request body size. Notifications are much smaller.
const BODY_BYTES_MAX: usize = 1 << 20;

/// How the receiver responds to requests. In the modes that *accept* a request, the notification
/// counts as received even if the aggregator sees a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ResponseMode {
    /// Accepts and responds with 200.
    Healthy,
    /// Does not listen.
    Down,
    /// Accepts and responds after the timeout.
    Slow,
    /// Accepts and responds with 500.
    Failing,
    /// Rejects with 429.
    Busy,
    /// Accepts and closes the connection without a response.
    Silent,
}

impl ResponseMode {
    /// All modes except `Healthy`.
    pub(super) const FAILURE_MODES: [Self; 5] = [
        Self::Down,
        Self::Slow,
        Self::Failing,
        Self::Busy,
        Self::Silent,
    ];

    /// Returns the description for reports.
    pub(super) fn description(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Down => "down",
            Self::Slow => "slow",
            Self::Failing => "returns 500",
            Self::Busy => "returns 429",
            Self::Silent => "does not respond",
        }
    }
}

/// A recorded request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Arrival {
    /// Notification ID.
    pub(super) id: String,
    /// Delivery attempt number.
    pub(super) attempt: u64,
    /// Whether the request is marked as a possible duplicate.
    pub(super) is_marked: bool,
    pub(super) mode: ResponseMode,
    /// Alert ID; `None` for a rate-limit summary.
    pub(super) alert_id: Option<String>,
    /// Number of alerts in the notification.
    pub(super) alerts: u64,
}

type Arrivals = Arc<Mutex<Vec<Arrival>>>;

/// A running receiver, stopped on drop.
#[derive(Debug)]
pub(super) struct Receiver {
    address: SocketAddr,
    mode: Option<watch::Sender<ResponseMode>>,
    arrivals: Arrivals,
    thread: Option<JoinHandle<()>>,
}

impl Receiver {
    /// Starts a receiver in `Healthy` mode.
    ///
    /// # Errors
    /// Fails if it cannot bind to `address`.
    pub(super) fn start(address: IpAddr) -> anyhow::Result<Self> {
        // This only finds a free port. The server binds it again each time it comes up.
        let listener =
            TcpListener::bind((address, 0)).context("failed to listen for notifications")?;
        let address = listener
            .local_addr()
            .context("failed to get the receiver's address")?;
        drop(listener);

        let arrivals = Arrivals::default();
        let (mode, mode_rx) = watch::channel(ResponseMode::Healthy);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("failed to create a runtime")?;
        let server_arrivals = arrivals.clone();
        let thread = std::thread::Builder::new()
            .name("receiver".to_owned())
            .spawn(move || runtime.block_on(serve(address, mode_rx, server_arrivals)))
            .context("failed to start the receiver")?;
        Ok(Self {
            address,
            mode: Some(mode),
            arrivals,
            thread: Some(thread),
        })
    }

    /// Returns the URL for notifications.
    pub(super) fn url(&self) -> String {
        format!("http://{}/hook", self.address)
    }

    pub(super) fn set_mode(&self, mode: ResponseMode) {
        if let Some(current) = &self.mode {
            current.send_replace(mode);
        }
    }

    /// Returns all received requests.
    pub(super) fn arrivals(&self) -> Vec<Arrival> {
        self.arrivals.lock().clone()
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        // Dropping the sender stops the server.
        self.mode = None;
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

/// Accepts notifications. While the mode is `Down`, the port is closed.
async fn serve(address: SocketAddr, mut mode: watch::Receiver<ResponseMode>, arrivals: Arrivals) {
    // Listen whenever the mode isn't `Down`. Once the sender is dropped, `wait_for` or
    // `has_changed` returns an error and the loop exits.
    while mode
        .wait_for(|mode| *mode != ResponseMode::Down)
        .await
        .is_ok()
        && mode.has_changed().is_ok()
    {
        let Ok(listener) = tokio::net::TcpListener::bind(address).await else {
            tokio::time::sleep(BIND_RETRY_DELAY).await;
            continue;
        };

        // Dropping the set closes all connections when the mode changes to `Down`.
        let mut connections = JoinSet::new();
        let mut until_down = mode.clone();
        loop {
            tokio::select! {
                accepted = listener.accept() => if let Ok((connection, _)) = accepted {
                    connections.spawn(handle_connection(connection, mode.clone(), arrivals.clone()));
                },
                _ = until_down.wait_for(|mode| *mode == ResponseMode::Down) => break,
                Some(_) = connections.join_next() => {}
            }
        }
    }
}

async fn handle_connection(
    connection: TcpStream,
    mode: watch::Receiver<ResponseMode>,
    arrivals: Arrivals,
) {
    let service = service_fn(|request| handle_request(request, mode.clone(), arrivals.clone()));
    // Errors are expected: some modes close the connection.
    http1::Builder::new()
        .serve_connection(TokioIo::new(connection), service)
        .await
        .ok();
}

/// Records a request and responds according to the mode. Returning an error closes the connection
/// without a response.
async fn handle_request(
    request: Request<Incoming>,
    mode: watch::Receiver<ResponseMode>,
    arrivals: Arrivals,
) -> anyhow::Result<Response<String>> {
    let (head, body) = request.into_parts();
    let body = Limited::new(body, BODY_BYTES_MAX)
        .collect()
        .await
        .map_err(|error| anyhow::anyhow!(error))?
        .to_bytes();

    let mode = *mode.borrow();
    let arrival = Arrival::from_request(&head.headers, &body, mode);
    arrivals.lock().push(arrival);

    let mut response = Response::new(String::new());
    match mode {
        ResponseMode::Healthy => {}
        ResponseMode::Slow => tokio::time::sleep(SLOW_RESPONSE_DELAY).await,
        ResponseMode::Failing => *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR,
        ResponseMode::Busy => {
            *response.status_mut() = StatusCode::TOO_MANY_REQUESTS;
            response.headers_mut().insert(RETRY_AFTER, 1.into());
        }
        ResponseMode::Silent | ResponseMode::Down => anyhow::bail!("no response"),
    }
    Ok(response)
}

impl Arrival {
    fn from_request(headers: &HeaderMap, body: &[u8], mode: ResponseMode) -> Self {
        let header = |name: &str| {
            headers
                .get(name)
                .and_then(|value| value.to_str().ok())
                .unwrap_or_default()
        };
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let envelope = &body["tiercel"];
        Self {
            id: header("webhook-id").to_owned(),
            attempt: header("x-attempt").parse().unwrap_or_default(),
            is_marked: header("x-possible-duplicate") == "true",
            mode,
            alert_id: envelope["alert_id"].as_str().map(str::to_owned),
            alerts: envelope["alerts"].as_u64().unwrap_or_default(),
        }
    }
}

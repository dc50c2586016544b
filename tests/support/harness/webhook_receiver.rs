//! A webhook receiver that records every POST request and responds with 200.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::Context;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::HeaderMap;
use axum::routing::post;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

/// Maximum request body size. Notifications are much smaller.
const BODY_BYTES_MAX: usize = 1 << 20;

/// A recorded request.
#[derive(Debug, Clone)]
pub struct Delivery {
    /// Headers, with lowercase names.
    pub headers: Vec<(String, String)>,
    /// The parsed body, or `Null` if it isn't JSON.
    pub body: Value,
}

impl Delivery {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(header, _)| header == name)
            .map(|(_, value)| value.as_str())
    }
}

type Deliveries = Arc<Mutex<Vec<Delivery>>>;

/// A running receiver, stopped when dropped.
#[derive(Debug)]
pub struct WebhookReceiver {
    address: SocketAddr,
    deliveries: Deliveries,
    /// Dropping the runtime closes the listener and all connections.
    runtime: Option<Runtime>,
}

impl WebhookReceiver {
    /// Starts a receiver on a free loopback port.
    ///
    /// # Errors
    /// Fails if no port can be bound.
    pub fn start() -> anyhow::Result<Self> {
        Self::start_at((Ipv4Addr::LOCALHOST, 0).into())
    }

    /// Starts a receiver on `address`.
    ///
    /// # Errors
    /// Fails if the address cannot be bound.
    pub fn start_at(address: SocketAddr) -> anyhow::Result<Self> {
        let deliveries = Deliveries::default();
        let router = Router::new()
            .fallback(post(record_request))
            .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
            .with_state(deliveries.clone());

        let listener = std::net::TcpListener::bind(address).context("failed to listen")?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;

        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        runtime.spawn(async move {
            axum::serve(tokio::net::TcpListener::from_std(listener)?, router).await
        });
        Ok(Self {
            address,
            deliveries,
            runtime: Some(runtime),
        })
    }

    /// Returns the URL for notifications.
    pub fn url(&self) -> String {
        format!("http://{}/hook", self.address)
    }

    /// Returns the number of received requests.
    pub fn delivery_count(&self) -> usize {
        self.deliveries.lock().len()
    }

    /// Returns the received requests in order.
    pub fn deliveries(&self) -> Vec<Delivery> {
        self.deliveries.lock().clone()
    }
}

impl Drop for WebhookReceiver {
    fn drop(&mut self) {
        // A runtime can't be dropped inside another runtime, so drop it on a separate thread.
        let runtime = self.runtime.take();
        drop(std::thread::spawn(move || drop(runtime)).join());
    }
}

async fn record_request(State(deliveries): State<Deliveries>, headers: HeaderMap, body: Bytes) {
    let headers = headers.iter().map(|(name, value)| {
        (
            name.to_string(),
            String::from_utf8_lossy(value.as_bytes()).into_owned(),
        )
    });
    let delivery = Delivery {
        headers: headers.collect(),
        body: serde_json::from_slice(&body).unwrap_or(Value::Null),
    };
    deliveries.lock().push(delivery);
}

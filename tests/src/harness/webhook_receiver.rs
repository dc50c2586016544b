//! Webhook receiver that responds with 200 and stores all requests.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread::JoinHandle;

use actix_web::dev::ServerHandle;
use actix_web::{App, HttpRequest, HttpResponse, HttpServer, web};
use anyhow::Context;
use serde_json::Value;

/// Limit for request bodies; notifications are much smaller.
const BODY_BYTES_MAX: usize = 1 << 20;

/// Received request.
#[derive(Debug, Clone)]
pub struct Delivery {
    /// Headers, with lower-case names.
    pub headers: Vec<(String, String)>,
    /// Body; `Null` if it is not JSON.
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

/// Running receiver; stopped when dropped.
#[derive(Debug)]
pub struct WebhookReceiver {
    address: SocketAddr,
    deliveries: Deliveries,
    server: ServerHandle,
    thread: Option<JoinHandle<()>>,
}

impl WebhookReceiver {
    /// Starts a receiver on a free port of loopback.
    ///
    /// # Errors
    /// Fails if it cannot listen.
    pub fn start() -> anyhow::Result<Self> {
        Self::start_at((Ipv4Addr::LOCALHOST, 0).into())
    }

    /// Starts a receiver on this address.
    ///
    /// # Errors
    /// Fails if it cannot listen there.
    pub fn start_at(address: SocketAddr) -> anyhow::Result<Self> {
        let deliveries = Deliveries::default();
        let kept = deliveries.clone();
        let (report, started) = mpsc::channel();
        let thread = std::thread::Builder::new()
            .name("webhook".to_owned())
            .spawn(move || serve(address, kept, &report))
            .context("failed to start the webhook thread")?;
        let (address, server) = started
            .recv()
            .context("the webhook receiver exited at start")??;
        Ok(Self {
            address,
            deliveries,
            server,
            thread: Some(thread),
        })
    }

    /// Returns the URL for notifications.
    pub fn url(&self) -> String {
        format!("http://{}/hook", self.address)
    }

    /// Returns the number of received requests.
    pub fn deliveries_len(&self) -> usize {
        self.deliveries
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .len()
    }

    /// Returns the received requests in order.
    pub fn deliveries(&self) -> Vec<Delivery> {
        self.deliveries
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

impl Drop for WebhookReceiver {
    fn drop(&mut self) {
        // `stop` only sends the request; joining the thread waits for the server.
        drop(self.server.stop(false));
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

fn serve(
    address: SocketAddr,
    deliveries: Deliveries,
    report: &mpsc::Sender<anyhow::Result<(SocketAddr, ServerHandle)>>,
) {
    actix_web::rt::System::new().block_on(async move {
        let data = web::Data::new(deliveries);
        let server = HttpServer::new(move || {
            let limit = web::PayloadConfig::new(BODY_BYTES_MAX);
            App::new()
                .app_data(data.clone())
                .app_data(limit)
                .default_service(web::post().to(keep))
        });
        let bound = server
            .workers(1)
            .disable_signals()
            .bind(address)
            .context("failed to listen");
        let started = bound.and_then(|server| {
            let address = *server
                .addrs()
                .first()
                .context("failed to read the address")?;
            Ok((address, server.run()))
        });
        match started {
            Ok((address, running)) => {
                drop(report.send(Ok((address, running.handle()))));
                drop(running.await);
            }
            Err(error) => drop(report.send(Err(error))),
        }
    });
}

async fn keep(
    request: HttpRequest,
    deliveries: web::Data<Deliveries>,
    body: web::Bytes,
) -> HttpResponse {
    let headers = request.headers().iter();
    let headers = headers.map(|(name, value)| {
        (
            name.to_string(),
            String::from_utf8_lossy(value.as_bytes()).into_owned(),
        )
    });
    let delivery = Delivery {
        headers: headers.collect(),
        body: serde_json::from_slice(&body).unwrap_or(Value::Null),
    };
    deliveries
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .push(delivery);
    HttpResponse::Ok().finish()
}

//! Server startup, the accept loop and graceful shutdown.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use rustls::ServerConfig;
use tiercel_tls::{Handshaker, PendingPeers, Rejections};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{warn, warn_span};

use crate::connection::Shared;
use crate::ledger::Ledger;
use crate::limits::Limits;
use crate::listener::{Acceptor, Listener};

/// How long to back off after `accept` fails, for example when the process is out of file
/// descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The maximum number of accepted connections whose tasks haven't started yet. Additional
/// connections wait in the kernel's backlog. Without this limit, a burst of new connections would
/// allocate memory before the connections that they evict have released theirs.
const UNSTARTED_CONNECTIONS_MAX: usize = 32;

/// How long to wait for in-flight requests during shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// A server that has not started yet.
#[derive(Debug)]
pub struct Server {
    key: &'static str,
    limits: Limits,
    router: Router,
    rejections: Rejections,
    tls: Option<ServerConfig>,
    redirects_to_https: bool,
    fleet_connections_max: Option<usize>,
}

impl Server {
    /// Creates a plaintext server. `key` is the configuration key that sets the listener's address.
    /// It identifies the listener in logs.
    pub fn new(key: &'static str, limits: Limits, router: Router, rejections: Rejections) -> Self {
        Self {
            key,
            limits,
            // Build the routes once instead of on every request.
            router: router.with_state(()),
            rejections,
            tls: None,
            redirects_to_https: false,
            fleet_connections_max: None,
        }
    }

    /// Enables TLS, unless `tls` is `None`.
    #[must_use]
    pub fn with_tls(self, tls: impl Into<Option<ServerConfig>>) -> Self {
        Self {
            tls: tls.into(),
            ..self
        }
    }

    /// Redirects `http://` requests on a TLS listener to `https://`.
    #[must_use]
    pub fn with_redirect_to_https(self) -> Self {
        Self {
            redirects_to_https: true,
            ..self
        }
    }

    /// Prepares a gRPC listener for thousands of certificates, where per-certificate limits no
    /// longer bound memory. Limits the total number of connections, and counts the data in their
    /// flow control windows toward [`Limits::buffered_bytes_max`].
    #[must_use]
    pub fn for_fleet(self, connections_max: usize) -> Self {
        Self {
            fleet_connections_max: Some(connections_max),
            ..self
        }
    }

    /// Returns a future that serves until `stop` is canceled and then drains in-flight requests.
    /// Must be called from the tokio runtime that will run the future.
    ///
    /// # Errors
    ///
    /// Fails if the socket can't be registered with the runtime.
    pub fn serve(
        self,
        listener: Listener,
        stop: CancellationToken,
    ) -> io::Result<impl Future<Output = ()> + Send + use<>> {
        let acceptor = Acceptor::new(listener)?;

        let anonymous_peers = PendingPeers::new(self.limits.anonymous_connections_max);
        let handshaker = self.tls.map(|config| {
            Handshaker::new(config, anonymous_peers.clone(), self.rejections.clone())
                .with_redirect(self.redirects_to_https)
        });
        let shared = Shared {
            span: warn_span!("listener", key = self.key),
            limits: self.limits,
            router: self.router,
            handshaker,
            anonymous_peers,
            ledger: Ledger::new(&self.limits, self.fleet_connections_max),
            charges_unread_data: self.fleet_connections_max.is_some(),
            rejections: self.rejections,
            stop,
        };

        Ok(accept_loop(acceptor, Arc::new(shared)))
    }

    /// Serves on dedicated threads, so that handlers and the rest of the process can't delay each
    /// other. Dropping the returned handle doesn't stop the server.
    ///
    /// # Errors
    ///
    /// Fails if the threads can't be spawned.
    pub fn start(self, listener: Listener, threads: usize) -> io::Result<RunningServer> {
        let runtime = build_runtime(threads)?;
        let running = RunningServer::default();
        let serving = {
            let _entered = runtime.enter();
            self.serve(listener, running.stop.clone())
        };

        let signal_stopped_on_drop = running.stopped.clone().drop_guard();
        let serving = match serving {
            Ok(serving) => serving,
            Err(error) => {
                // Dropping a runtime blocks, which tokio forbids if the caller is async.
                runtime.shutdown_background();
                return Err(error);
            }
        };
        std::thread::Builder::new()
            .name("http".to_owned())
            .spawn(move || {
                runtime.block_on(serving);
                runtime.shutdown_background();
                drop(signal_stopped_on_drop);
            })?;

        Ok(running)
    }
}

/// A handle to a server running on dedicated threads.
#[derive(Debug, Clone, Default)]
pub struct RunningServer {
    stop: CancellationToken,
    stopped: CancellationToken,
}

impl RunningServer {
    /// Closes the listener and waits for in-flight requests to finish.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.stopped.cancelled().await;
    }
}

fn build_runtime(threads: usize) -> io::Result<Runtime> {
    let mut builder = if threads == 1 {
        Builder::new_current_thread()
    } else {
        Builder::new_multi_thread()
    };
    builder
        .worker_threads(threads)
        .thread_name("http")
        .enable_all()
        .build()
}

/// Accepts connections until the server is stopped. Dropping this future closes all of them.
async fn accept_loop(acceptor: Acceptor, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    let unstarted = Arc::new(Semaphore::new(UNSTARTED_CONNECTIONS_MAX));

    loop {
        let next = async {
            let permit = unstarted.clone().acquire_owned().await;
            (permit, acceptor.accept().await)
        };
        let (permit, accepted) = tokio::select! {
            next = next => next,
            Some(_) = connections.join_next() => continue,
            () = shared.stop.cancelled() => break,
        };

        match accepted {
            Ok(socket) => {
                let shared = shared.clone();
                connections.spawn(async move {
                    drop(permit);
                    shared.serve(socket).await;
                });
            }
            Err(error) => {
                warn!(parent: &shared.span, %error, "failed to accept connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }

    drop(acceptor);
    let all_closed = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(STOP_TIMEOUT, all_closed)
        .await
        .is_err()
    {
        warn!(parent: &shared.span, "timed out waiting for in-flight requests; closing remaining connections");
    }
}

//! Falco's web server (`/healthz`, `/versions`, `/metrics`): the status server of the agent on Falco's address.

use std::net::SocketAddr;
use std::sync::mpsc::sync_channel;

use anyhow::Context as _;
use tiercel_agent::metrics;
use tiercel_agent::status::{self, Readiness, Status};

/// Starts the server on its own thread, until the process exits. Also installs the metrics recorder.
pub(super) fn serve(listen: SocketAddr) -> anyhow::Result<()> {
    let metrics = metrics::install().context("failed to install the metrics recorder")?;
    let status = Status {
        readiness: Readiness::default(),
        metrics,
        engine_name: "tiercel_ebpf",
        refresh: Box::new(|| {}),
        rules: None,
    };
    let (result, started) = sync_channel(1);
    let body = move || {
        actix_rt::System::new().block_on(async move {
            let server = status::serve(listen, status);
            let is_running = server.is_ok();
            // The receiver exists until it has the result.
            drop(result.send(server.map(drop)));
            if is_running {
                std::future::pending::<()>().await;
            }
        });
    };
    std::thread::Builder::new().name("web".to_owned()).spawn(body)?;
    started.recv().context("failed to start the web server")?
}

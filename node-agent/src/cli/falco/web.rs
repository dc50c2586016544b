//! Falco's web server (`/healthz`, `/versions`, `/metrics`): the status server of the agent on Falco's address.

use std::net::SocketAddr;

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
    let body = move || {
        actix_rt::System::new().block_on(async move {
            status::serve(listen, status);
            std::future::pending::<()>().await;
        });
    };
    std::thread::Builder::new().name("web".to_owned()).spawn(body).context("failed to start the web server")?;
    Ok(())
}

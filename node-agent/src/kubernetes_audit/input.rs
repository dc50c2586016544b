//! Connects the configured audit sources to the detection stage.

use std::sync::Arc;

use actix::prelude::*;
use tiercel_detection::event::AuditEvent;
use tiercel_tls::{HttpsFiles, check_validity};
use tracing::{error, info};

use super::{AuditSink, Overloaded, Webhook, serve, tail};
use crate::config::{KubernetesAuditConfig, WebhookConfig};

/// A batch of audit events to evaluate.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct AuditBatch(pub Vec<AuditEvent>);

/// Starts the configured sources. The caller must stop the returned webhook, if any, before
/// stopping the detection stage.
///
/// # Errors
/// Returns an error if the webhook server fails to start. Invalid TLS files are only logged.
pub fn start(
    config: &KubernetesAuditConfig,
    detect: &Recipient<AuditBatch>,
) -> anyhow::Result<Option<Webhook>> {
    if let Some(file) = &config.file {
        tail(file.clone(), config.read_from_start, sink(detect.clone()));
        info!(file = %file.display(), "tailing audit log");
    }

    let Some(WebhookConfig { listen, path, tls }) = &config.webhook else {
        return Ok(None);
    };
    if let Some(tls) = tls
        && let Err(error) = check_validity(&tls.certificate, &tls.key)
    {
        error!(%error, "the API server cannot connect to the audit webhook");
    }
    let tls = tls
        .as_ref()
        .map(|tls| HttpsFiles::new(&tls.certificate, &tls.key, tls.client_ca.as_deref()));
    if let Some(error) = tls.as_ref().and_then(HttpsFiles::error) {
        error!(
            error,
            "audit webhook will reject connections until its TLS files are valid"
        );
    }
    let tls = tls.map(HttpsFiles::into_config);
    serve(*listen, path, tls, sink(detect.clone())).map(Some)
}

/// Returns a sink that waits for each batch to be evaluated, so a busy detection stage applies
/// backpressure to the API server or the log reader.
fn sink(detect: Recipient<AuditBatch>) -> AuditSink {
    Arc::new(move |events| {
        let evaluation = detect.send(AuditBatch(events));
        Box::pin(async move { evaluation.await.map_err(|_| Overloaded) })
    })
}

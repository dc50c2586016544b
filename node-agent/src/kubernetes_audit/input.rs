//! Connects the configured audit inputs to the detection stage.

use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::prelude::*;
use parking_lot::Mutex;
use tiercel_agent_host::health::{Check, report_problem};
use tiercel_agent_host::shutdown;
use tiercel_agent_uplink::UplinkHandle;
use tiercel_detection::event::AuditEvent;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::health::InputHealth;
use super::intake::{AuditSink, Intake, NotStored};
use super::tail::Tail;
use super::webhook::{Webhook, serve};
use crate::config::KubernetesAuditConfig;

const TAIL_STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// A batch of audit events to evaluate. The result is whether they raised any alerts.
#[derive(Debug, Message)]
#[rtype(result = "bool")]
pub struct AuditBatch(pub Vec<AuditEvent>);

/// The running inputs.
#[derive(Debug)]
pub struct AuditInputs {
    webhook: Option<Webhook>,
    tail: Option<JoinHandle<()>>,
    stop_tail: CancellationToken,
    health: Vec<Arc<Mutex<InputHealth>>>,
}

impl AuditInputs {
    /// Starts the configured inputs.
    ///
    /// # Errors
    /// Returns an error if the webhook server fails to start. Invalid TLS files are only logged.
    pub fn start(
        config: &KubernetesAuditConfig,
        detect: &Recipient<AuditBatch>,
        uplink: Option<&UplinkHandle>,
    ) -> anyhow::Result<Self> {
        let mut health = Vec::new();
        let mut intake = |name| {
            let input = InputHealth::new(name, config.idle_timeout, Instant::now());
            let input = Arc::new(Mutex::new(input));
            health.push(Arc::clone(&input));
            let sink = DetectSink {
                detect: detect.clone(),
                uplink: uplink.cloned(),
                needs_commit: false,
            };
            Intake::new(Box::new(sink), input)
        };

        let webhook = config
            .webhook
            .as_ref()
            .map(|webhook| serve(webhook, intake("webhook")))
            .transpose()?;
        let stop_tail = CancellationToken::new();
        let tail = config.file.as_ref().map(|file| {
            let tail = Tail::new(file.clone(), config, intake("file"));
            info!(file = %file.display(), "tailing audit log");
            actix_rt::spawn(tail.run(stop_tail.clone()))
        });
        Ok(Self {
            webhook,
            tail,
            stop_tail,
            health,
        })
    }

    /// Returns a function that updates the health component.
    pub fn health_probe(&self) -> impl Fn() + Send + Sync + use<> {
        let inputs = self.health.clone();
        move || {
            let problems = inputs
                .iter()
                .filter_map(|input| input.lock().problem(Instant::now()));
            report_problem(
                Check::KubernetesAudit,
                problems.reduce(|all, next| format!("{all}; {next}")),
            );
        }
    }

    /// Finishes the batches in progress. Call this before stopping the detection stage.
    pub async fn stop(self) {
        self.stop_tail.cancel();
        if let Some(webhook) = self.webhook {
            webhook.stop().await;
        }
        if let Some(tail) = self.tail {
            let deadline = Instant::now() + TAIL_STOP_TIMEOUT;
            shutdown::step("kubernetes_audit", deadline.into(), tail).await;
        }
    }
}

struct DetectSink {
    detect: Recipient<AuditBatch>,
    uplink: Option<UplinkHandle>,
    needs_commit: bool,
}

impl DetectSink {
    fn send(&self, events: Vec<AuditEvent>) -> Result<bool, NotStored> {
        let evaluation = self.detect.send(AuditBatch(events));
        Handle::current()
            .block_on(evaluation)
            .map_err(|_| NotStored)
    }
}

impl AuditSink for DetectSink {
    fn evaluate(&mut self, events: Vec<AuditEvent>) {
        // If detection has stopped, the commit fails too.
        self.needs_commit |= self.send(events).unwrap_or(true);
    }

    fn commit(&mut self) -> Result<(), NotStored> {
        if !self.needs_commit {
            return Ok(());
        }

        // Detection handles another message only after the uplink has accepted its earlier alerts.
        self.send(Vec::new())?;
        if !self.uplink.as_ref().is_none_or(UplinkHandle::sync) {
            return Err(NotStored);
        }
        self.needs_commit = false;
        Ok(())
    }
}

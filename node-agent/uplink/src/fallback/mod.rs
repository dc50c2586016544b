//! The fallback output: critical alerts that the cluster does not ack in time are also written to a
//! local output, each once. They stay in the spool, and reach the cluster later under the same ID.

mod deadline;
#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::time::{Duration, Instant};

use tiercel_alert::{Alert, FieldValue};
use tiercel_proto::{Envelope, Lane};

use self::deadline::Deadline;
use super::spool::{FallbackBatch, Spool};

/// How often alerts are written. The worker calls [`Fallback::tick`] at least as often.
const INTERVAL: Duration = Duration::from_millis(500);

/// The limit for the alerts per interval; further alerts wait in the spool. With the default of
/// `net.unix.max_dgram_qlen`, the socket of the system log accepts this many datagrams at once.
const ALERTS_MAX: usize = 10;

/// The limit for the alerts that are written during shutdown if the disk fails. This many fit into
/// the queue of an output.
const LAST_ALERTS_MAX: usize = 4_096;

/// How long the output may take to write the remaining alerts during shutdown.
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);

/// Where a [`Fallback`] writes overdue alerts.
pub trait FallbackOutput: Debug + Send {
    /// Queues alerts without blocking.
    fn try_send(&self, alerts: &[Alert]);

    /// Counts alerts that left the spool before they could be written.
    fn count_missing(&self, alerts: u64);

    /// Returns how many of the queued alerts have been written or have failed.
    fn completed(&self) -> u64;

    /// Writes the queued alerts and closes the output. Returns false if the deadline passes first.
    fn finish(&mut self, deadline: Instant) -> bool;
}

/// The fallback output and its progress.
#[derive(Debug)]
pub struct Fallback {
    after: Duration,
    output: Box<dyn FallbackOutput>,
    deadline: Deadline,
    next_at: Instant,
    /// Alerts sent to the output.
    sent: u64,
    is_active: bool,
}

impl Fallback {
    /// Creates a fallback that writes each critical alert to `output` unless it is acked within
    /// `after`. For alerts of earlier runs, this time starts at `now`.
    pub fn new(after: Duration, output: impl FallbackOutput + 'static, now: Instant) -> Self {
        Self {
            after,
            output: Box::new(output),
            deadline: Deadline::new(after, now),
            next_at: now,
            sent: 0,
            is_active: false,
        }
    }

    /// Sends overdue alerts to the output, if it has written all previous ones.
    pub(super) fn tick(&mut self, spool: &mut Spool, now: Instant) {
        if now < self.next_at {
            return;
        }
        self.next_at = now + INTERVAL;

        let next = spool.next_critical();
        let overdue = self.deadline.overdue(next, now);
        // Alerts that the spool may evict soon are written early.
        let end = if spool.is_half_full(Lane::Critical) {
            Some(next)
        } else {
            overdue
        };
        let end = end.filter(|end| spool.has_unacked_critical(*end));
        self.set_active(end.is_some());

        if self.output.completed() >= self.sent {
            spool.confirm_fallback();
            if let Some(end) = end {
                self.send(spool.next_fallback_batch(end, ALERTS_MAX));
            }
        }
    }

    /// Waits until the output has written all alerts. If the disk of the spool fails, first sends
    /// all critical alerts, which would otherwise be lost when the process exits.
    pub(super) fn finish(&mut self, spool: &mut Spool, now: Instant) {
        if spool.counts().is_degraded {
            self.send(spool.next_fallback_batch(spool.next_critical(), LAST_ALERTS_MAX));
        }
        if self.output.finish(now + FINISH_TIMEOUT) && self.output.completed() >= self.sent {
            spool.confirm_fallback();
        }
    }

    fn send(&mut self, batch: FallbackBatch) {
        self.output.count_missing(batch.missing);
        let alerts: Vec<Alert> = batch.alerts.into_iter().map(marked).collect();
        self.sent += alerts.len() as u64;
        self.output.try_send(&alerts);
    }

    fn set_active(&mut self, is_active: bool) {
        match (std::mem::replace(&mut self.is_active, is_active), is_active) {
            (false, true) => {
                tracing::warn!(after = ?self.after, "cluster does not ack critical alerts, writing them to the fallback output");
            }
            (true, false) => tracing::info!("cluster acks critical alerts again"),
            (true, true) | (false, false) => {}
        }
    }
}

/// Marks an alert as written by the fallback, and adds the ID that it has in the cluster.
fn marked(Envelope { id, mut alert }: Envelope) -> Alert {
    let output = format!(
        "{} | tiercel.fallback=true tiercel.alert_id={id}",
        alert.output
    );
    alert.output = output.into();

    let fields = &mut alert.fields;
    fields.push((
        "tiercel.alert_id".into(),
        FieldValue::Text(id.to_string().into()),
    ));
    fields.push(("tiercel.fallback".into(), FieldValue::Bool(true)));
    fields.sort_by(|(left, _), (right, _)| left.cmp(right));
    alert
}

//! Writes critical alerts to a local fallback output if the cluster doesn't ack them in time. Each
//! alert is written once, remains in the spool and reaches the cluster later under the same ID.

mod deadline;
#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::time::{Duration, Instant};

use tiercel_alert::{Alert, FieldValue};
use tiercel_proto::{Envelope, Lane};

use self::deadline::DeadlineTracker;
use super::spool::{FallbackBatch, Spool};

/// How often alerts are written. The worker calls [`Fallback::tick`] at least this often.
const INTERVAL: Duration = Duration::from_millis(500);

/// The maximum number of alerts to write per interval; the rest wait in the spool. The limit is the
/// number of datagrams that the syslog socket can queue with the default `net.unix.max_dgram_qlen`.
const ALERTS_PER_INTERVAL_MAX: usize = 10;

/// The maximum number of alerts to write at shutdown if the disk is failing. Sized to fit an
/// output's queue.
const SHUTDOWN_ALERTS_MAX: usize = 4_096;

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
    ack_timeout: Duration,
    output: Box<dyn FallbackOutput>,
    deadlines: DeadlineTracker,
    next_tick_at: Instant,
    /// The number of alerts sent to the output.
    sent: u64,
    is_active: bool,
}

impl Fallback {
    /// Creates a fallback that writes each critical alert to `output` unless it is acked within
    /// `ack_timeout`. For alerts from earlier runs, the timeout starts at `now`.
    pub fn new(ack_timeout: Duration, output: impl FallbackOutput + 'static, now: Instant) -> Self {
        Self {
            ack_timeout,
            output: Box::new(output),
            deadlines: DeadlineTracker::new(ack_timeout, now),
            next_tick_at: now,
            sent: 0,
            is_active: false,
        }
    }

    /// Sends overdue alerts to the output, unless it is still writing the previous batch.
    pub(super) fn tick(&mut self, spool: &mut Spool, now: Instant) {
        if now < self.next_tick_at {
            return;
        }
        self.next_tick_at = now + INTERVAL;

        let next = spool.next_critical_sequence();
        let overdue = self.deadlines.overdue_before(next, now);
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
                self.send(spool.next_fallback_batch(end, ALERTS_PER_INTERVAL_MAX));
            }
        }
    }

    /// Waits up to [`FINISH_TIMEOUT`] for the output to write its queued alerts. If the spool's
    /// disk is failing, first queues the remaining critical alerts, which would otherwise be lost
    /// when the process exits.
    pub(super) fn finish(&mut self, spool: &mut Spool, now: Instant) {
        if spool.counts().is_disk_failing {
            self.send(
                spool.next_fallback_batch(spool.next_critical_sequence(), SHUTDOWN_ALERTS_MAX),
            );
        }
        if self.output.finish(now + FINISH_TIMEOUT) && self.output.completed() >= self.sent {
            spool.confirm_fallback();
        }
    }

    fn send(&mut self, batch: FallbackBatch) {
        self.output.count_missing(batch.missing);
        let alerts: Vec<Alert> = batch.alerts.into_iter().map(mark_as_fallback).collect();
        self.sent += alerts.len() as u64;
        self.output.try_send(&alerts);
    }

    fn set_active(&mut self, is_active: bool) {
        match (std::mem::replace(&mut self.is_active, is_active), is_active) {
            (false, true) => {
                tracing::warn!(after = ?self.ack_timeout, "cluster is not acking critical alerts, writing them to the fallback output");
            }
            (true, false) => tracing::info!("cluster is acking critical alerts again"),
            (true, true) | (false, false) => {}
        }
    }
}

/// Marks an alert as written by the fallback, and adds its alert ID.
fn mark_as_fallback(Envelope { id, mut alert }: Envelope) -> Alert {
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

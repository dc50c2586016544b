//! Reports processes that reach a capture limit that ordinary programs stay far below. Long command
//! lines are common, so a built-in rule decides which of those to report.

use std::sync::Arc;

use tiercel_agent_host::internal_alert::{self, number, text};
use tiercel_alert::{Alert, Priority, Text, Timestamp};
use tiercel_detection::OutputContext;
use tiercel_detection::event::{Event, LINEAGE_DEPTH_MAX, Process, path};

use crate::alert_limiter::{AlertLimiter, Attempt};

const RULE: &str = "Tiercel internal: capture limit reached";

/// Checks events against the limits and rate-limits the alerts.
#[derive(Debug, Default)]
pub(super) struct LimitReporter {
    limiter: AlertLimiter<LimitReached>,
    alerts: Vec<Alert>,
    latest_event_time: Timestamp,
}

impl LimitReporter {
    #[inline]
    pub(super) fn check(&mut self, event: &Event, context: &OutputContext) {
        self.latest_event_time = event.time;
        if let Some(path) = event.truncated_path() {
            self.report(Limit::Path, Some(path), event, context);
        }
        if path::is_truncated(&event.process.cgroup) {
            self.report(Limit::Cgroup, Some(&event.process.cgroup), event, context);
        }
        if event.lineage.len() >= LINEAGE_DEPTH_MAX {
            self.report(Limit::Ancestors, None, event, context);
        }
    }

    /// Returns the alerts that are due.
    pub(super) fn take_alerts(&mut self, context: &OutputContext) -> Vec<Alert> {
        let mut alerts = std::mem::take(&mut self.alerts);
        alerts.extend(self.limiter.expire(self.latest_event_time, context));
        alerts
    }

    /// Returns the summaries that aren't due yet.
    pub(super) fn finish(&mut self, context: &OutputContext) -> Vec<Alert> {
        self.limiter.finish(context)
    }

    #[cold]
    fn report(
        &mut self,
        limit: Limit,
        path: Option<&Text>,
        event: &Event,
        context: &OutputContext,
    ) {
        let reached = LimitReached {
            limit,
            path: path.cloned(),
            time: event.time,
            process: Arc::clone(&event.process),
            lineage: Arc::clone(&event.lineage),
        };
        self.alerts.extend(self.limiter.add(reached, context));
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Limit {
    Path,
    Cgroup,
    Ancestors,
}

#[derive(Debug)]
struct LimitReached {
    limit: Limit,
    path: Option<Text>,
    time: Timestamp,
    process: Arc<Process>,
    lineage: Arc<[Arc<Process>]>,
}

impl Attempt for LimitReached {
    const WINDOW_NS: u64 = 60_000_000_000;

    fn time(&self) -> Timestamp {
        self.time
    }

    /// Forking doesn't open a new window, and a decoy can only use up its own user's.
    fn is_similar(&self, other: &Self) -> bool {
        self.limit == other.limit
            && self.process.user.id == other.process.user.id
            && self.process.tree_scope() == other.process.tree_scope()
    }

    fn to_alert(&self, repeats: u64, context: &OutputContext) -> Alert {
        let process = &self.process;
        let (limit, problem) = match self.limit {
            Limit::Path => ("path", "used a path that is too long"),
            Limit::Cgroup => ("cgroup", "is in a cgroup that is too deep"),
            Limit::Ancestors => ("ancestors", "has too many ancestors"),
        };
        let message = format!(
            "{RULE}. Process {} {problem} to capture in full, so rules may miss what it does.",
            process.key.pid
        );

        let mut fields = vec![
            text("limit", limit),
            number("n_evts", repeats.max(1)),
            number("proc.pid", process.key.pid),
            text("proc.name", &process.name),
            text("proc.exepath", &process.exe_path),
            text("user.name", &process.user.name),
        ];
        fields.extend(self.path.iter().map(|path| text("path", path)));
        fields.extend(
            process
                .container
                .iter()
                .map(|container| text("container.id", &container.id)),
        );

        Alert {
            processes: process.summarize(&self.lineage),
            ..internal_alert::alert(
                context,
                RULE,
                Priority::Warning,
                &message,
                fields,
                self.time,
            )
        }
    }
}

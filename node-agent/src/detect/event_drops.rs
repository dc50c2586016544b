//! Reports how many events were dropped, when, and which cgroup was responsible.

use std::collections::BTreeMap;
use std::mem;

use tiercel_agent_capture::{CgroupDrops, Class, DropReport};
use tiercel_agent_enrich::containers::container_id_in_path;
use tiercel_agent_host::internal_alert::{self, number, text};
use tiercel_alert::{Alert, FieldValue, InternalRule, Priority, Text, Timestamp, TokenBucket};
use tiercel_config::pluralize;
use tiercel_detection::OutputContext;

use crate::config::{DropAction, DropPolicy};

/// A cgroup gets its own alert only if at least this many of its events were dropped since the
/// previous alert. Smaller counts are normal on a busy machine.
const CGROUP_DROPS_MIN: u64 = 1_000;

/// Events that were captured but not evaluated, by class and reason.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DroppedEvents {
    /// Events that maintain the process table: exec, fork, exit, credentials.
    pub critical: u64,
    /// Network events and filesystem changes, such as rename.
    pub normal: u64,
    /// Frequent events, such as open.
    pub bulk: u64,
    /// Bulk events that exceeded their cgroup's rate limit.
    pub rate_limited: u64,
    /// Records that could not be decoded.
    pub malformed: u64,
    /// BPF program runs that the kernel skipped. Their event class is unknown.
    pub skipped: u64,
    /// The number of processes (not events) that are in the capture scope but aren't being
    /// monitored.
    pub untracked: u64,
}

impl DroppedEvents {
    /// Totals the counters in a report.
    pub fn from_report(report: &DropReport) -> Self {
        let mut dropped = Self {
            rate_limited: report.rate_limited(),
            malformed: report.malformed,
            skipped: report.skipped,
            untracked: report.untracked,
            ..Self::default()
        };
        for counters in &report.classes {
            match counters.class {
                Class::Critical => dropped.critical += counters.dropped,
                Class::Normal => dropped.normal += counters.dropped,
                Class::Bulk => dropped.bulk += counters.dropped,
            }
        }
        dropped
    }

    /// Returns the number of dropped events that could have affected the process table.
    pub fn affecting_process_table(self) -> u64 {
        self.critical + self.normal + self.malformed + self.skipped
    }

    /// Returns the number of dropped events.
    pub fn total(self) -> u64 {
        self.critical + self.normal + self.bulk + self.rate_limited + self.malformed + self.skipped
    }

    /// Returns the drop count for each class, along with its metric label.
    pub fn by_class(self) -> [(&'static str, u64); 6] {
        [
            ("critical", self.critical),
            ("normal", self.normal),
            ("bulk", self.bulk),
            ("rate_limited", self.rate_limited),
            ("malformed", self.malformed),
            ("skipped", self.skipped),
        ]
    }

    fn since(self, earlier: Self) -> Self {
        Self {
            critical: self.critical.saturating_sub(earlier.critical),
            normal: self.normal.saturating_sub(earlier.normal),
            bulk: self.bulk.saturating_sub(earlier.bulk),
            rate_limited: self.rate_limited.saturating_sub(earlier.rate_limited),
            malformed: self.malformed.saturating_sub(earlier.malformed),
            skipped: self.skipped.saturating_sub(earlier.skipped),
            untracked: self.untracked.saturating_sub(earlier.untracked),
        }
    }
}

/// The actions to take in response to dropped events.
#[derive(Debug, Default)]
pub(super) struct DropNotice {
    pub(super) alerts: Vec<Alert>,
    pub(super) log_message: Option<String>,
    /// Whether to stop the agent.
    pub(super) exit: bool,
}

/// Applies the drop policy and tracks which drops have already been reported.
#[derive(Debug)]
pub(super) struct DropReporter {
    actions: Vec<DropAction>,
    threshold: f64,
    rate_limit: TokenBucket,
    /// The baseline for counting unreported drops. It advances when drops are reported, and
    /// whenever the drop ratio doesn't exceed the threshold.
    reported: DropReport,
    latest: DropReport,
    /// When `reported` was updated.
    reported_at: Timestamp,
}

impl DropReporter {
    /// Creates a reporter. `now` is the capture start time.
    pub(super) fn new(policy: DropPolicy, now: Timestamp) -> Self {
        Self {
            actions: policy.actions,
            threshold: policy.threshold,
            rate_limit: TokenBucket::new(policy.rate, policy.max_burst),
            reported: DropReport::default(),
            latest: DropReport::default(),
            reported_at: now,
        }
    }

    /// Records the latest counters and returns any actions that are due.
    pub(super) fn update(
        &mut self,
        report: DropReport,
        now: Timestamp,
        context: &OutputContext,
    ) -> DropNotice {
        // The counters are cumulative, so subtract the baseline before computing the drop ratio.
        self.latest = report;
        let dropped = self.unreported();
        let captured = self
            .latest
            .captured()
            .saturating_sub(self.reported.captured());
        let ratio = dropped.total() as f64 / captured.max(1) as f64;

        // Treat drops at or below the threshold as reported so that they don't accumulate.
        // Untracked processes bypass the threshold because they aren't monitored at all.
        if dropped.untracked == 0 && ratio <= self.threshold {
            self.reported = self.latest.clone();
            self.reported_at = now;
            return DropNotice::default();
        }

        // If the actions are rate-limited, the drops are reported later.
        if self.rate_limit.take(now) {
            self.report(now, context)
        } else {
            DropNotice::default()
        }
    }

    /// Reports any remaining drops at shutdown.
    pub(super) fn finish(&mut self, now: Timestamp, context: &OutputContext) -> DropNotice {
        if self.unreported() == DroppedEvents::default() {
            DropNotice::default()
        } else {
            self.report(now, context)
        }
    }

    fn unreported(&self) -> DroppedEvents {
        DroppedEvents::from_report(&self.latest).since(DroppedEvents::from_report(&self.reported))
    }

    /// Returns the configured actions for all unreported drops, and starts a new interval.
    fn report(&mut self, now: Timestamp, context: &OutputContext) -> DropNotice {
        let dropped = self.unreported();
        let reported = mem::replace(&mut self.reported, self.latest.clone());
        let interval = Interval {
            dropped,
            dropped_since_startup: DroppedEvents::from_report(&self.latest).total(),
            cgroups: drops_by_cgroup(&reported.cgroups, &self.latest.cgroups),
            start: mem::replace(&mut self.reported_at, now),
            end: now,
        };

        let mut notice = DropNotice::default();
        for action in &self.actions {
            match action {
                DropAction::Ignore => {}
                DropAction::Log => notice.log_message = Some(interval.message()),
                DropAction::Alert => {
                    notice.alerts.push(interval.drop_alert(context));
                    notice.alerts.extend(interval.cgroup_alert(context));
                }
                DropAction::Exit => notice.exit = true,
            }
        }
        notice
    }
}

/// Returns the cgroups whose events were dropped between two reports, most drops first. A counter
/// that decreased is assumed to have been reset.
fn drops_by_cgroup(before: &[CgroupDrops], after: &[CgroupDrops]) -> Vec<CgroupDrops> {
    let before: BTreeMap<u64, &CgroupDrops> =
        before.iter().map(|drops| (drops.id, drops)).collect();
    let increase = |current: u64, previous: u64| current.checked_sub(previous).unwrap_or(current);

    let mut cgroups = Vec::new();
    for latest in after {
        let earlier = before.get(&latest.id);
        let cgroup = CgroupDrops {
            dropped: increase(latest.dropped, earlier.map_or(0, |drops| drops.dropped)),
            rate_limited: increase(
                latest.rate_limited,
                earlier.map_or(0, |drops| drops.rate_limited),
            ),
            ..latest.clone()
        };
        if cgroup.undelivered() > 0 {
            cgroups.push(cgroup);
        }
    }
    cgroups.sort_by_key(|cgroup| std::cmp::Reverse(cgroup.undelivered()));
    cgroups
}

fn cgroup_fields(cgroup: &CgroupDrops) -> Vec<(Text, FieldValue)> {
    let mut fields = vec![number("cgroup.id", cgroup.id)];
    if let Some(path) = &cgroup.path {
        fields.push(text("cgroup.path", path));
        fields.extend(container_id_in_path(path).map(|id| text("container.id", &id)));
    }
    fields
}

/// An interval in which events were dropped.
struct Interval {
    dropped: DroppedEvents,
    dropped_since_startup: u64,
    cgroups: Vec<CgroupDrops>,
    start: Timestamp,
    end: Timestamp,
}

impl Interval {
    fn message(&self) -> String {
        let nanoseconds = self.end.0.saturating_sub(self.start.0);
        let seconds = nanoseconds.div_ceil(1_000_000_000);
        let mut message = format!(
            "{}. {} dropped in the last {seconds}s.",
            InternalRule::EventDrop,
            pluralize(self.dropped.total(), "event")
        );
        if self.dropped.skipped > 0 {
            message += &format!(
                " The kernel skipped {} BPF program runs because many tasks were preempted while \
                 running the programs.",
                self.dropped.skipped
            );
        }
        if self.dropped.untracked > 0 {
            message += &format!(
                " {} processes are not monitored because the scope table is full.",
                self.dropped.untracked
            );
        }
        message
    }

    /// Builds an alert that summarizes the interval's drops and identifies the cgroup that dropped
    /// the most events.
    fn drop_alert(&self, context: &OutputContext) -> Alert {
        let dropped = self.dropped;
        let mut fields = vec![
            number("n_drops", dropped.total()),
            number("n_drops_critical", dropped.critical),
            number("n_drops_normal", dropped.normal),
            number("n_drops_bulk", dropped.bulk),
            number("n_drops_rate_limited", dropped.rate_limited),
            number("n_drops_malformed", dropped.malformed),
            number("n_drops_skipped", dropped.skipped),
            number("n_drops_since_start", self.dropped_since_startup),
            number("n_processes_untracked", dropped.untracked),
            number("interval_start_ns", self.start.0),
            number("interval_end_ns", self.end.0),
        ];

        if let Some(worst_cgroup) = self.cgroups.first() {
            fields.push(number("n_drops_cgroup", worst_cgroup.undelivered()));
            fields.extend(cgroup_fields(worst_cgroup));
        }

        // Losing exec, fork or credential events leaves the process table inaccurate.
        let rule = InternalRule::EventDrop;
        let priority = if dropped.critical > 0 {
            Priority::Critical
        } else {
            Priority::Warning
        };
        internal_alert::alert(context, rule, priority, &self.message(), fields, self.end)
    }

    /// Builds an alert for the cgroup with the most drops, if it reached [`CGROUP_DROPS_MIN`].
    fn cgroup_alert(&self, context: &OutputContext) -> Option<Alert> {
        let worst_cgroup = self
            .cgroups
            .first()
            .filter(|cgroup| cgroup.undelivered() >= CGROUP_DROPS_MIN)?;
        let mut fields = cgroup_fields(worst_cgroup);
        fields.extend([
            number("n_drops", worst_cgroup.undelivered()),
            number("n_drops_rate_limited", worst_cgroup.rate_limited),
            number("n_cgroups", self.cgroups.len() as u64),
            number("interval_start_ns", self.start.0),
            number("interval_end_ns", self.end.0),
        ]);

        let name = worst_cgroup.path.as_ref().map_or_else(
            || format!("with ID {}", worst_cgroup.id),
            ToString::to_string,
        );
        let rule = InternalRule::EventRateLimitExceeded;
        let message = format!(
            "{rule}. Cgroup {name} is generating more events than the agent can process: {} \
             dropped because a buffer was full, {} over the rate limit.",
            worst_cgroup.dropped, worst_cgroup.rate_limited,
        );
        Some(internal_alert::alert(
            context,
            rule,
            Priority::Warning,
            &message,
            fields,
            self.end,
        ))
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use jiff::tz::TimeZone;
    use tiercel_agent_capture::ClassDrops;

    use super::*;

    /// Builds a report from cumulative drop counts. Critical drops are attributed to a cgroup with
    /// a known path, and the rest to a cgroup without one.
    fn report(critical: u64, bulk: u64, rate_limited: u64) -> DropReport {
        let class_drops = |class, dropped, rate_limited| ClassDrops {
            class,
            cpu: 0,
            captured: 1000 + dropped + rate_limited,
            dropped,
            rate_limited,
        };
        DropReport {
            classes: vec![
                class_drops(Class::Critical, critical, 0),
                class_drops(Class::Bulk, bulk, rate_limited),
            ],
            cgroups: vec![
                CgroupDrops {
                    id: 7,
                    path: Some("/system.slice/db.service".into()),
                    dropped: critical,
                    rate_limited: 0,
                },
                CgroupDrops {
                    id: 9,
                    path: None,
                    dropped: bulk,
                    rate_limited,
                },
            ],
            ..DropReport::default()
        }
    }

    /// Feeds in a report for each `(second, critical, bulk, rate_limited)` step and checks the
    /// resulting actions.
    #[track_caller]
    fn check(policy: DropPolicy, steps: &[(u64, u64, u64, u64)], expected: Expect) {
        let context = OutputContext::new("web-1".into(), TimeZone::UTC);
        let mut reporter = DropReporter::new(policy, Timestamp(0));
        let mut text = String::new();
        let mut end = Timestamp(0);
        let mut print = |prefix: &str, notice: DropNotice| {
            text.extend(
                notice
                    .alerts
                    .iter()
                    .map(|alert| format!("{prefix}{}\n", alert.output)),
            );
            text.extend(notice.exit.then(|| format!("{prefix}exit\n")));
        };
        for &(second, critical, bulk, rate_limited) in steps {
            end = Timestamp(second * 1_000_000_000);
            print(
                "",
                reporter.update(report(critical, bulk, rate_limited), end, &context),
            );
        }
        print("end ", reporter.finish(end, &context));
        expected.assert_eq(&text);
    }

    #[test]
    fn no_alert_without_drops() {
        check(
            DropPolicy::default(),
            &[(1, 0, 0, 0), (2, 0, 0, 0)],
            expect![[""]],
        );
    }

    #[test]
    fn each_drop_is_reported_once_with_its_interval() {
        check(
            DropPolicy::default(),
            &[
                (1, 0, 0, 0),
                (2, 0, 5, 0),
                (3, 0, 9, 0),
                (4, 1, 9, 0),
                (13, 1, 9, 0),
                (14, 1, 10, 0),
                (20, 1, 11, 0),
            ],
            expect![[r#"
                00:00:02.000000000: Warning Tiercel internal: syscall event drop. 5 events dropped in the last 1s. (cgroup.id=9 interval_end_ns=2000000000 interval_start_ns=1000000000 n_drops=5 n_drops_bulk=5 n_drops_cgroup=5 n_drops_critical=0 n_drops_malformed=0 n_drops_normal=0 n_drops_rate_limited=0 n_drops_since_start=5 n_drops_skipped=0 n_processes_untracked=0)
                00:00:13.000000000: Critical Tiercel internal: syscall event drop. 5 events dropped in the last 11s. (cgroup.id=9 interval_end_ns=13000000000 interval_start_ns=2000000000 n_drops=5 n_drops_bulk=4 n_drops_cgroup=4 n_drops_critical=1 n_drops_malformed=0 n_drops_normal=0 n_drops_rate_limited=0 n_drops_since_start=10 n_drops_skipped=0 n_processes_untracked=0)
                end 00:00:20.000000000: Warning Tiercel internal: syscall event drop. 2 events dropped in the last 7s. (cgroup.id=9 interval_end_ns=20000000000 interval_start_ns=13000000000 n_drops=2 n_drops_bulk=2 n_drops_cgroup=2 n_drops_critical=0 n_drops_malformed=0 n_drops_normal=0 n_drops_rate_limited=0 n_drops_since_start=12 n_drops_skipped=0 n_processes_untracked=0)
            "#]],
        );
    }

    #[test]
    fn noisy_cgroup_gets_its_own_alert() {
        check(
            DropPolicy::default(),
            &[(1, 0, 0, 0), (2, 0, 600, 500)],
            expect![[r#"
                00:00:02.000000000: Warning Tiercel internal: syscall event drop. 1100 events dropped in the last 1s. (cgroup.id=9 interval_end_ns=2000000000 interval_start_ns=1000000000 n_drops=1100 n_drops_bulk=600 n_drops_cgroup=1100 n_drops_critical=0 n_drops_malformed=0 n_drops_normal=0 n_drops_rate_limited=500 n_drops_since_start=1100 n_drops_skipped=0 n_processes_untracked=0)
                00:00:02.000000000: Warning Tiercel internal: event rate limit exceeded. Cgroup with ID 9 is generating more events than the agent can process: 600 dropped because a buffer was full, 500 over the rate limit. (cgroup.id=9 interval_end_ns=2000000000 interval_start_ns=1000000000 n_cgroups=1 n_drops=1100 n_drops_rate_limited=500)
            "#]],
        );
    }

    #[test]
    fn exit_action_fires_only_above_threshold() {
        let policy = DropPolicy {
            threshold: 0.1,
            actions: vec![DropAction::Exit],
            ..DropPolicy::default()
        };
        check(
            policy,
            &[(1, 0, 100, 0), (2, 0, 100, 0), (3, 0, 2000, 0)],
            expect![[r#"
            exit
        "#]],
        );
    }
}

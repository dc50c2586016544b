//! Rate-limits tamper alerts by coalescing similar attempts by one process.

use std::mem::{Discriminant, discriminant};

use tiercel_alert::{Alert, Priority, Timestamp};
use tiercel_detection::OutputContext;

use super::tamper::{TamperAction, TamperAttempt};
use crate::alert_limiter::Attempt;

pub(super) type AlertLimiter = crate::alert_limiter::AlertLimiter<TamperAttempt>;

/// Attempts with the same key count as similar and share a window. The key includes the priority
/// and whether access was denied, so that minor or denied attempts can't mask a serious one.
#[derive(PartialEq)]
struct WindowKey {
    pid: u32,
    action: Discriminant<TamperAction>,
    priority: Priority,
    is_denied: bool,
}

impl WindowKey {
    fn new(attempt: &TamperAttempt) -> Self {
        Self {
            pid: attempt.process.pid,
            action: discriminant(&attempt.action),
            priority: attempt.action.priority(),
            is_denied: attempt.is_denied,
        }
    }
}

impl Attempt for TamperAttempt {
    type Alert = Alert;

    /// A tool that lists all BPF programs opens a dozen of the agent's programs in a row.
    const WINDOW_NS: u64 = 5_000_000_000;

    fn time(&self) -> Timestamp {
        self.time
    }

    fn is_similar(&self, other: &Self) -> bool {
        WindowKey::new(self) == WindowKey::new(other)
    }

    fn to_alert(&self, repeats: u64, context: &OutputContext) -> Alert {
        self.alert(repeats, context)
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use jiff::tz::TimeZone;

    use super::super::offending_process::OffendingProcess;
    use super::super::tamper::BpfCommand;
    use super::*;

    /// Feeds each `(second, pid, action)` step to a new limiter and checks the resulting alert
    /// messages.
    #[track_caller]
    fn check(steps: impl IntoIterator<Item = (u64, u32, TamperAction)>, expected: Expect) {
        let context = OutputContext::new("web-1".into(), TimeZone::UTC);
        let mut limiter = AlertLimiter::default();
        let mut alerts = Vec::new();
        for (second, pid, action) in steps {
            let process = OffendingProcess {
                pid,
                name: "sh".into(),
                user: "root".into(),
                ..OffendingProcess::default()
            };
            let attempt = TamperAttempt {
                time: Timestamp(second * 1_000_000_000),
                action,
                process,
                is_denied: false,
            };
            alerts.extend(limiter.add(attempt, &context));
        }
        alerts.extend(limiter.finish(&context));

        // Strip the parenthesized fields, which start with `n_attempts`.
        let text: String = alerts
            .iter()
            .map(|alert| format!("{}\n", alert.output.split(" (n_attempts").next().unwrap()))
            .collect();
        expected.assert_eq(&text);
    }

    fn signal(number: i32, from_kernel: bool, from_manager: bool) -> TamperAction {
        TamperAction::Signal {
            number,
            from_kernel,
            from_manager,
        }
    }

    #[test]
    fn signal_is_critical_unless_from_manager_or_terminal() {
        check(
            [
                (1, 1, signal(15, false, true)),
                (2, 9, signal(15, false, false)),
                (3, 8, signal(2, true, false)),
            ],
            expect![[r"
                00:00:01.000000000: Notice Tiercel internal: signal sent to agent. sh (process 1, user root) sent SIGTERM to the agent.
                00:00:02.000000000: Critical Tiercel internal: signal sent to agent. sh (process 9, user root) sent SIGTERM to the agent.
                00:00:03.000000000: Notice Tiercel internal: signal sent to agent. The kernel sent SIGINT to the agent while sh (process 8, user root) was running.
            "]],
        );
    }

    #[test]
    fn coalesces_similar_attempts_per_process() {
        let open = |id| TamperAction::Bpf {
            command: BpfCommand::Open,
            object: "program",
            id,
        };
        let steps = (1..=12)
            .map(|id| (1, 7, open(id)))
            .chain([(1, 8, open(1)), (7, 7, open(3))]);
        check(
            steps,
            expect![[r"
                00:00:01.000000000: Warning Tiercel internal: agent BPF objects accessed. sh (process 7, user root) opened the agent's BPF program 1.
                00:00:01.000000000: Warning Tiercel internal: agent BPF objects accessed. sh (process 8, user root) opened the agent's BPF program 1.
                00:00:01.000000000: Warning Tiercel internal: agent BPF objects accessed. sh (process 7, user root) opened the agent's BPF program 12, the last of 11 similar attempts.
                00:00:07.000000000: Warning Tiercel internal: agent BPF objects accessed. sh (process 7, user root) opened the agent's BPF program 3.
            "]],
        );
    }
}

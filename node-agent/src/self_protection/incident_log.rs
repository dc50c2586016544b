//! Limits the alerts about similar incidents: the first one causes an alert, all others within a window cause one more.

use std::collections::VecDeque;
use std::mem::{Discriminant, discriminant};

use tiercel_alert::{Alert, Priority, Timestamp};
use tiercel_detection::OutputContext;

use super::incident::{Incident, TamperAction};

/// Time in which incidents of the same kind and process are combined. A tool that lists all BPF programs opens a dozen of the
/// agent.
const WINDOW_NS: u64 = 5_000_000_000;

/// Open windows. Above this limit the oldest one is closed early.
const WINDOWS_MAX: usize = 256;

/// The incidents of one kind and one process.
#[derive(Debug)]
struct Window {
    first: Timestamp,
    latest: Incident,
    repeats: u64,
}

impl Window {
    /// Returns what similar incidents have in common. A serious incident stays out of the window of minor or denied ones.
    fn key(incident: &Incident) -> (u32, Discriminant<TamperAction>, Priority, bool) {
        (
            incident.process.pid,
            discriminant(&incident.action),
            incident.action.priority(),
            incident.is_denied,
        )
    }

    fn alert(self, context: &OutputContext) -> Option<Alert> {
        (self.repeats > 0).then(|| self.latest.alert(self.repeats, context))
    }
}

/// The open windows, oldest first.
#[derive(Debug, Default)]
pub(super) struct IncidentLog {
    windows: VecDeque<Window>,
}

impl IncidentLog {
    /// Adds an incident and returns the alerts that are due.
    pub(super) fn add(&mut self, incident: Incident, context: &OutputContext) -> Vec<Alert> {
        let mut alerts = self.expire(incident.time, context);
        if let Some(window) = self
            .windows
            .iter_mut()
            .find(|it| Window::key(&it.latest) == Window::key(&incident))
        {
            window.repeats += 1;
            window.latest = incident;
            return alerts;
        }
        if self.windows.len() == WINDOWS_MAX {
            alerts.extend(
                self.windows
                    .pop_front()
                    .and_then(|window| window.alert(context)),
            );
        }
        alerts.push(incident.alert(0, context));
        self.windows.push_back(Window {
            first: incident.time,
            latest: incident,
            repeats: 0,
        });
        alerts
    }

    /// Closes expired windows and returns their alerts.
    pub(super) fn expire(&mut self, now: Timestamp, context: &OutputContext) -> Vec<Alert> {
        let is_expired = |window: &mut Window| now.0.saturating_sub(window.first.0) >= WINDOW_NS;
        let expired = std::iter::from_fn(|| self.windows.pop_front_if(is_expired));
        expired.filter_map(|window| window.alert(context)).collect()
    }

    /// Closes all windows and returns their alerts.
    pub(super) fn finish(&mut self, context: &OutputContext) -> Vec<Alert> {
        self.windows
            .drain(..)
            .filter_map(|window| window.alert(context))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use jiff::tz::TimeZone;

    use super::super::incident::BpfCommand;
    use super::super::offending_process::OffendingProcess;
    use super::*;

    /// Each step: second, process ID, action.
    #[track_caller]
    fn check(steps: impl IntoIterator<Item = (u64, u32, TamperAction)>, expected: Expect) {
        let context = OutputContext::new("web-1".into(), TimeZone::UTC);
        let mut log = IncidentLog::default();
        let mut lines = Vec::new();
        for (second, pid, action) in steps {
            let process = OffendingProcess {
                pid,
                name: "sh".into(),
                user: "root".into(),
                ..OffendingProcess::default()
            };
            let incident = Incident {
                time: Timestamp(second * 1_000_000_000),
                action,
                process,
                is_denied: false,
            };
            lines.extend(log.add(incident, &context));
        }
        lines.extend(log.finish(&context));
        let text: String = lines
            .iter()
            .map(|alert| format!("{}\n", alert.output.split(" (n_times").next().unwrap()))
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
    fn signal_is_critical_unless_it_comes_from_the_manager_or_a_terminal() {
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
    fn similar_incidents_of_a_process_are_combined() {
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
                00:00:01.000000000: Warning Tiercel internal: agent BPF objects accessed. sh (process 7, user root) opened BPF program 1 of the agent.
                00:00:01.000000000: Warning Tiercel internal: agent BPF objects accessed. sh (process 8, user root) opened BPF program 1 of the agent.
                00:00:01.000000000: Warning Tiercel internal: agent BPF objects accessed. sh (process 7, user root) opened BPF program 12 of the agent, the last of 11 similar accesses.
                00:00:07.000000000: Warning Tiercel internal: agent BPF objects accessed. sh (process 7, user root) opened BPF program 3 of the agent.
            "]],
        );
    }
}

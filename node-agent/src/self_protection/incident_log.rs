//! Limits the alerts about similar incidents. The first incident causes an alert and opens a window
//! of time. All similar incidents within that window are summarised in one more alert.

use std::collections::VecDeque;
use std::mem::{Discriminant, discriminant};

use tiercel_alert::{Alert, Priority, Timestamp};
use tiercel_detection::OutputContext;

use super::incident::{Incident, TamperAction};

/// Time in which incidents of the same kind and process are combined. For example, a tool that
/// lists all BPF programs opens a dozen of the agent's programs.
const WINDOW_NS: u64 = 5_000_000_000;

/// Limit of open windows. When it is reached, the oldest window is closed early.
const WINDOWS_MAX: usize = 256;

/// The incidents of one kind and one process.
#[derive(Debug)]
struct Window {
    first: Timestamp,
    latest: Incident,
    repeats: u64,
}

/// What the incidents in one window have in common. The key includes the priority and whether the
/// access was denied, so that minor or denied incidents cannot hide a serious one.
#[derive(PartialEq)]
struct WindowKey {
    pid: u32,
    action: Discriminant<TamperAction>,
    priority: Priority,
    is_denied: bool,
}

impl WindowKey {
    fn of(incident: &Incident) -> Self {
        Self {
            pid: incident.process.pid,
            action: discriminant(&incident.action),
            priority: incident.action.priority(),
            is_denied: incident.is_denied,
        }
    }
}

impl Window {
    /// Returns the alert that summarises the window; `None` if the first incident was not repeated.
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
    /// Adds an incident and returns the alerts that are due. The first incident of its kind is
    /// reported at once, and opens a window. Similar incidents in that window are only counted, and
    /// reported in one alert when the window closes.
    pub(super) fn add(&mut self, incident: Incident, context: &OutputContext) -> Vec<Alert> {
        let mut alerts = self.expire(incident.time, context);

        let key = WindowKey::of(&incident);
        let similar = self
            .windows
            .iter_mut()
            .find(|window| WindowKey::of(&window.latest) == key);
        if let Some(window) = similar {
            window.repeats += 1;
            window.latest = incident;
            return alerts;
        }

        if self.windows.len() == WINDOWS_MAX
            && let Some(oldest) = self.windows.pop_front()
        {
            alerts.extend(oldest.alert(context));
        }

        let repeats = 0;
        alerts.push(incident.alert(repeats, context));
        self.windows.push_back(Window {
            first: incident.time,
            latest: incident,
            repeats,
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

    /// Adds an incident to a new log for each step (second, process ID, action), and compares the
    /// resulting alerts without their fields.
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

        // The fields follow the message in parentheses, and `n_attempts` is the first of them.
        let text: String = lines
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

//! The one answer to "does capture work?", for `doctor`, `/readyz` and the cluster.

use std::collections::BTreeSet;
use std::time::Instant;

use tiercel_health::State;

use super::{CapabilityMatrix, Hook, HookState};

/// How many of the affected rules a verdict names.
const NAMED_RULES_MAX: usize = 3;

/// The state of the component `capture`, with the reason for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    pub state: State,
    pub reason: String,
}

impl CapabilityMatrix {
    /// Judges the capture of this kernel.
    ///
    /// Capture has failed without an essential hook, or if no probe arrives. It is degraded if an
    /// optional hook has failed. A hook that the kernel cannot provide is only mentioned, because
    /// it would keep every node with that kernel degraded.
    pub fn verdict(&self, now: Instant) -> Verdict {
        let (essential, optional): (Vec<&Hook>, Vec<&Hook>) = self
            .hooks
            .iter()
            .filter(|hook| matches!(hook.state, HookState::Failed(_)))
            .partition(|hook| hook.is_essential);

        let (state, reason) = if !essential.is_empty() {
            (State::Failed, self.describe_missing(&essential))
        } else if !self.has_passed_probe(now) {
            let reason = "the hooks are attached, but the agent's own test event does not arrive, \
                so all rules are affected; run `tiercel-agent doctor`, and check for dropped events";
            (State::Failed, reason.to_owned())
        } else if !optional.is_empty() {
            (State::Degraded, self.describe_missing(&optional))
        } else if self.sees_only_itself {
            let reason = "the agent is alone in its PID namespace, and captures no process outside \
                of it; share the PID namespace of the node (hostPID: true), or mount the node's \
                /proc below HOST_ROOT";
            (State::Degraded, reason.to_owned())
        } else {
            (State::Ok, self.describe_working())
        };
        Verdict { state, reason }
    }

    /// Returns whether a recent probe has arrived.
    pub fn has_passed_probe(&self, now: Instant) -> bool {
        self.probe.are_recent(self.captures_syscalls, now)
    }

    fn describe_working(&self) -> String {
        let unsupported: Vec<&Hook> = self
            .hooks
            .iter()
            .filter(|hook| matches!(hook.state, HookState::Unsupported(_)))
            .collect();

        let mut sentences = vec!["a test event has passed from the kernel to detection".to_owned()];
        if !unsupported.is_empty() {
            sentences.push(self.describe_missing(&unsupported));
        }
        sentences.extend(self.notes.iter().cloned());
        sentences.join("; ")
    }

    /// Says what is not captured without these hooks, why, and which rules that affects. The reason
    /// is that of the first hook, because hooks usually fail for the same one.
    fn describe_missing(&self, hooks: &[&Hook]) -> String {
        let names: Vec<&str> = hooks.iter().map(|hook| hook.name).collect();
        let rules: BTreeSet<&str> = hooks
            .iter()
            .flat_map(|hook| &hook.rules)
            .map(|rule| &**rule)
            .collect();

        let reason = match (&hooks[0].state, &self.obstacle) {
            (HookState::Failed(_), Some(obstacle)) => obstacle.clone(),
            (HookState::Failed(error), None) => {
                format!("{error}; update the kernel or the agent, or report this error")
            }
            (state, _) => state.to_string(),
        };
        format!(
            "{reason}; without the hooks {}, {}",
            names.join(", "),
            describe_rules(&rules)
        )
    }
}

fn describe_rules(rules: &BTreeSet<&str>) -> String {
    let named: Vec<String> = rules
        .iter()
        .take(NAMED_RULES_MAX)
        .map(|rule| format!("\"{rule}\""))
        .collect();

    match rules.len() {
        0 => "no rule misses events, but alerts can lack details".to_owned(),
        1 => format!("the rule {} can miss events", named[0]),
        count => format!(
            "{count} rules can miss events, such as {}",
            named.join(", ")
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{BackEnd, ProbeArrivals};

    const ATTACHED: HookState = HookState::Attached(BackEnd::Typed);

    /// Returns the capabilities with an essential and an optional hook, just after a probe.
    fn matrix(essential: HookState, optional: HookState) -> CapabilityMatrix {
        let hook = |name, is_essential, rule: &str, state| Hook {
            name,
            purpose: "",
            needed_for: String::new(),
            is_essential,
            rules: vec![rule.into()],
            state,
        };
        CapabilityMatrix {
            hooks: vec![
                hook("sys_exit", true, "Shadow read", essential),
                hook("io_uring_complete", false, "Connect", optional),
            ],
            captures_syscalls: true,
            probe: ProbeArrivals::all_at(Instant::now()),
            ..CapabilityMatrix::default()
        }
    }

    #[track_caller]
    fn check(matrix: &CapabilityMatrix, state: State, part_of_reason: &str) {
        let verdict = matrix.verdict(Instant::now());
        assert_eq!(verdict.state, state, "{verdict:?}");
        assert!(verdict.reason.contains(part_of_reason), "{verdict:?}");
    }

    #[test]
    fn only_essential_hooks_make_capture_fail() {
        let failed = || HookState::Failed("rejected".to_owned());
        let unsupported = HookState::Unsupported("too old");

        check(&matrix(ATTACHED, ATTACHED), State::Ok, "has passed");
        check(&matrix(ATTACHED, unsupported), State::Ok, "too old");
        check(&matrix(ATTACHED, failed()), State::Degraded, "\"Connect\"");
        check(&matrix(failed(), failed()), State::Failed, "Shadow read");
    }

    #[test]
    fn known_obstacle_replaces_the_error_of_the_kernel() {
        let locked_down = CapabilityMatrix {
            obstacle: Some("lockdown".to_owned()),
            ..matrix(HookState::Failed("rejected".to_owned()), ATTACHED)
        };
        check(&locked_down, State::Failed, "lockdown; without the hooks");
    }

    #[test]
    fn capture_fails_before_the_first_probe_and_when_probes_stop() {
        let mut matrix = matrix(ATTACHED, ATTACHED);
        let later = Instant::now() + Duration::from_secs(61);
        assert_eq!(matrix.verdict(later).state, State::Failed);

        matrix.probe = ProbeArrivals::default();
        check(&matrix, State::Failed, "does not arrive");
    }
}

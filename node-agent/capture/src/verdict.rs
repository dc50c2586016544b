//! The single source of truth for capture health, used by `doctor`, `/readyz` and the cluster.

use std::collections::BTreeSet;
use std::time::Instant;

use tiercel_health::State;

use super::{CapabilityMatrix, Hook, HookState};

/// Maximum number of affected rules to list in a verdict.
const LISTED_RULES_MAX: usize = 3;

/// The `capture` component's state, with a human-readable reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    pub state: State,
    pub reason: String,
}

impl CapabilityMatrix {
    /// Determines capture health on this kernel.
    ///
    /// The state is `Failed` if an essential hook failed or the agent's probes (test events) aren't
    /// arriving, and `Degraded` if an optional hook failed or the agent can't see other processes.
    /// Hooks that the kernel doesn't support appear in the reason but don't affect the state, since
    /// every node with that kernel would otherwise be permanently degraded.
    pub fn verdict(&self, now: Instant) -> Verdict {
        let (essential, optional): (Vec<&Hook>, Vec<&Hook>) = self
            .hooks
            .iter()
            .filter(|hook| hook.state.has_failed())
            .partition(|hook| hook.is_essential);

        let (state, reason) = if !essential.is_empty() {
            (State::Failed, self.describe_missing(&essential))
        } else if !self.has_passed_probe(now) {
            let reason = "the hooks are attached, but the agent's test events are not arriving, so all \
                 rules are affected; run `tiercel-agent doctor` and check for dropped events";
            (State::Failed, reason.to_owned())
        } else if !optional.is_empty() {
            (State::Degraded, self.describe_missing(&optional))
        } else if self.sees_only_itself {
            let reason = "the agent is alone in its PID namespace and cannot capture processes outside it; \
                 share the node's PID namespace (hostPID: true) or mount the node's /proc under \
                 HOST_ROOT";
            (State::Degraded, reason.to_owned())
        } else {
            (State::Ok, self.describe_healthy())
        };
        Verdict { state, reason }
    }

    /// Returns whether a probe arrived recently.
    pub fn has_passed_probe(&self, now: Instant) -> bool {
        self.probe_arrivals.are_recent(self.captures_syscalls, now)
    }

    fn describe_healthy(&self) -> String {
        let unsupported: Vec<&Hook> = self
            .hooks
            .iter()
            .filter(|hook| matches!(hook.state, HookState::Unsupported(_)))
            .collect();

        let mut parts = vec!["a test event from the kernel reached detection".to_owned()];
        if !unsupported.is_empty() {
            parts.push(self.describe_missing(&unsupported));
        }
        parts.extend(self.notes.iter().cloned());
        parts.join("; ")
    }

    /// Describes why these hooks are missing and which rules are affected. Uses the first hook's
    /// reason, since hooks usually share a cause.
    fn describe_missing(&self, hooks: &[&Hook]) -> String {
        let names: Vec<&str> = hooks.iter().map(|hook| hook.name).collect();
        let rules: BTreeSet<&str> = hooks
            .iter()
            .flat_map(|hook| &hook.rules)
            .map(|rule| &**rule)
            .collect();

        let reason = match (&hooks[0].state, &self.failure_hint) {
            (HookState::Failed(_), Some(hint)) => hint.clone(),
            (HookState::Failed(error), None) => {
                format!("{error}; upgrade the kernel or the agent, or report this error")
            }
            (state, _) => state.to_string(),
        };
        format!(
            "{reason}; missing hooks: {}; {}",
            names.join(", "),
            describe_rules(&rules)
        )
    }
}

fn describe_rules(rules: &BTreeSet<&str>) -> String {
    let names: Vec<String> = rules
        .iter()
        .take(LISTED_RULES_MAX)
        .map(|rule| format!("\"{rule}\""))
        .collect();

    match rules.len() {
        0 => "no rules will miss events, but alerts may have less detail".to_owned(),
        1 => format!("rule {} may miss events", names[0]),
        count => format!(
            "{count} rules may miss events, including {}",
            names.join(", ")
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Backend, ProbeArrivals};

    const ATTACHED: HookState = HookState::Attached(Backend::Typed);

    /// Returns capabilities with one essential and one optional hook, right after a probe.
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
            probe_arrivals: ProbeArrivals::all_at(Instant::now()),
            ..CapabilityMatrix::default()
        }
    }

    #[track_caller]
    fn check(matrix: &CapabilityMatrix, state: State, expected_substring: &str) {
        let verdict = matrix.verdict(Instant::now());
        assert_eq!(verdict.state, state, "{verdict:?}");
        assert!(verdict.reason.contains(expected_substring), "{verdict:?}");
    }

    #[test]
    fn only_essential_hooks_make_capture_fail() {
        let failed = || HookState::Failed("rejected".to_owned());
        let unsupported = HookState::Unsupported("too old");

        check(&matrix(ATTACHED, ATTACHED), State::Ok, "reached detection");
        check(&matrix(ATTACHED, unsupported), State::Ok, "too old");
        check(&matrix(ATTACHED, failed()), State::Degraded, "\"Connect\"");
        check(&matrix(failed(), failed()), State::Failed, "Shadow read");
    }

    #[test]
    fn conflict_degrades_capture_without_generic_advice() {
        let conflict = matrix(ATTACHED, HookState::Conflict("remove it"));
        check(&conflict, State::Degraded, "remove it; missing hooks");
    }

    #[test]
    fn failure_hint_replaces_kernel_error() {
        let locked_down = CapabilityMatrix {
            failure_hint: Some("lockdown".to_owned()),
            ..matrix(HookState::Failed("rejected".to_owned()), ATTACHED)
        };
        check(&locked_down, State::Failed, "lockdown; missing hooks");
    }

    #[test]
    fn capture_fails_before_the_first_probe_and_when_probes_stop() {
        let mut matrix = matrix(ATTACHED, ATTACHED);
        let later = Instant::now() + Duration::from_secs(61);
        assert_eq!(matrix.verdict(later).state, State::Failed);

        matrix.probe_arrivals = ProbeArrivals::default();
        check(&matrix, State::Failed, "not arriving");
    }
}

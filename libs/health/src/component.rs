//! Merges check results into the components that operators see.

use std::collections::BTreeMap;

use crate::{CheckResult, ComponentKind, ComponentSpec, OnFailure, State};

/// The combined health of one or more checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Component {
    /// The name, such as `history` or `receiver/pager`.
    pub name: String,
    /// `None` for a check from a later release, which is shown as its own component.
    pub kind: Option<ComponentKind>,
    /// The worst state of any check.
    pub state: State,
    /// The reasons of all unhealthy checks, worst first. If there are none, those of the healthy ones.
    pub reason: String,
    /// When the component entered this state, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

impl Component {
    /// Returns the components that the checks belong to, sorted by name.
    pub fn merge<'a>(checks: impl IntoIterator<Item = &'a CheckResult>) -> Vec<Self> {
        let mut by_name: BTreeMap<String, Vec<&CheckResult>> = BTreeMap::new();
        for check in checks {
            let name = check.id.component_name();
            by_name.entry(name).or_default().push(check);
        }

        let components = by_name.into_iter();
        components
            .filter_map(|(name, checks)| Self::from_checks(name, checks))
            .collect()
    }

    fn from_checks(name: String, mut checks: Vec<&CheckResult>) -> Option<Self> {
        let state = checks.iter().map(|check| check.state).max()?;
        checks.retain(|check| state == State::Ok || check.state != State::Ok);
        checks.sort_by_key(|check| (check.state != state, check.since_ms));

        // An outage starts with its first failure and ends with its last recovery.
        let decisive = match state {
            State::Ok => checks.last()?,
            State::Degraded | State::Failed => checks.first()?,
        };
        let reasons: Vec<String> = checks
            .iter()
            .filter(|check| !check.reason.is_empty())
            .map(|check| match check.id.to_string() {
                label if label == name => check.reason.clone(),
                label => format!("{label}: {}", check.reason),
            })
            .collect();

        Some(Self {
            name,
            kind: decisive.id.component(),
            state,
            reason: reasons.join("; "),
            since_ms: decisive.since_ms,
        })
    }

    pub fn spec(&self) -> ComponentSpec {
        self.kind.map(ComponentKind::spec).unwrap_or_default()
    }

    /// Returns whether the component has failed, and that has the given effect.
    pub fn causes(&self, effect: OnFailure) -> bool {
        self.state == State::Failed && self.spec().on_failure == effect
    }

    /// Returns whether the component takes its process out of service.
    pub fn blocks_readiness(&self) -> bool {
        self.state == State::Failed && self.spec().on_failure != OnFailure::Warn
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::{Check, CheckId, CheckResult, Components, State};

    fn summary(components: &Components) -> Vec<String> {
        let all = components.all().into_iter();
        all.map(|one| format!("{} {}: {}", one.name, one.state.name(), one.reason))
            .collect()
    }

    #[test]
    fn checks_of_one_component_do_not_hide_each_other() {
        let components = Components::default();
        components.warn(Check::Activity, "copying", Duration::from_secs(100));
        components.set(Check::History, State::Failed, "disk is full");
        components.set(Check::HistoryReplica, State::Ok, "up to date");
        assert_eq!(
            summary(&components),
            ["history failed: disk is full; activity: copying"]
        );

        components.set(Check::History, State::Ok, "");
        assert_eq!(
            summary(&components),
            ["history degraded: activity: copying"]
        );
    }

    #[test]
    fn progress_of_one_check_does_not_hide_a_stall_of_another() {
        let components = Components::default();
        components.record_progress(Check::Batcher, Duration::ZERO);
        std::thread::sleep(Duration::from_millis(2));
        components.record_progress(Check::Dispatcher, Duration::from_secs(100));

        assert_eq!(
            summary(&components),
            ["pipeline failed: batcher: no progress for more than 0s"]
        );
    }

    #[test]
    fn receivers_and_unknown_checks_are_separate_components() {
        let components = Components::default();
        components.set(Check::Receiver.of("chat"), State::Failed, "403");
        components.set(Check::Receiver.of("pager"), State::Ok, "");
        components.set(Check::Output.of("file"), State::Degraded, "full");
        components.set(Check::Output.of("http"), State::Ok, "");
        components.overwrite(CheckResult {
            id: CheckId {
                name: "later".to_owned(),
                subject: String::new(),
            },
            state: State::Failed,
            reason: "broken".to_owned(),
            since_ms: 0,
        });

        assert_eq!(
            summary(&components),
            [
                "later failed: broken",
                "outputs degraded: output/file: full",
                "receiver/chat failed: 403",
                "receiver/pager ok: ",
            ]
        );
    }
}

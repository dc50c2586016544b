//! The health model. Each [`Check`] reports its own state, with a reason and a timestamp, to
//! [`Components`], the per-process registry. Readiness, listings, metrics and alerts only read that
//! state.
//!
//! Checks are stored and sent separately, and merged into [`Component`]s for operators. `table.rs`
//! lists both, and says what each failure means.
//!
//! The only workspace crates that this crate may depend on are `tiercel-disk` and `tiercel-panic`.

mod component;
mod crashes;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub use component::Component;
pub use crashes::RestartLog;
pub use table::{Check, ComponentKind, ComponentSpec, OnFailure};

/// How long a component remains degraded after data loss: long enough for the on-call engineer to
/// see it.
pub const LOSS_WARNING_DURATION: Duration = Duration::from_mins(15);

/// Reasons are truncated because they may quote a long server response.
const REASON_BYTES_MAX: usize = 1024;

/// Ordered from best to worst.
#[derive(
    Debug,
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
)]
#[serde(rename = "ComponentState", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum State {
    #[default]
    Ok,
    /// The component works, but needs attention.
    Degraded,
    /// The component isn't working.
    Failed,
}

impl State {
    pub const ALL: [Self; 3] = [Self::Ok, Self::Degraded, Self::Failed];

    /// Returns the name used in the REST API and in metrics.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Identifies a check within one process.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CheckId {
    /// A [`Check::name`]. A process from a later release may send one that this release lacks.
    pub name: String,
    /// The receiver, output or file, for a check that runs once for each. Otherwise empty.
    pub subject: String,
}

impl Check {
    /// Returns this check's ID for one receiver, output or file.
    pub fn of(self, subject: &str) -> CheckId {
        CheckId {
            name: self.name().to_owned(),
            subject: subject.to_owned(),
        }
    }
}

impl From<Check> for CheckId {
    fn from(check: Check) -> Self {
        check.of("")
    }
}

impl CheckId {
    /// Returns `None` if this release doesn't know the check.
    pub fn check(&self) -> Option<Check> {
        self.name.parse().ok()
    }

    pub fn is(&self, check: Check) -> bool {
        self.name == check.name()
    }

    pub fn component(&self) -> Option<ComponentKind> {
        self.check().map(Check::component)
    }

    /// Returns the [`Component::name`]. Each receiver and each unknown check is its own component.
    pub fn component_name(&self) -> String {
        match self.component() {
            Some(ComponentKind::Receiver) | None => self.to_string(),
            Some(kind) => kind.name().to_owned(),
        }
    }
}

impl fmt::Display for CheckId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.subject.is_empty() { "" } else { "/" };
        write!(formatter, "{}{separator}{}", self.name, self.subject)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckResult {
    pub id: CheckId,
    pub state: State,
    /// A human-readable reason for the state. May be empty if the state is `ok`.
    pub reason: String,
    /// When the check entered this state, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

impl CheckResult {
    /// Returns an `ok` result with no reason.
    pub fn healthy(id: CheckId, since_ms: u64) -> Self {
        Self {
            id,
            since_ms,
            ..Self::default()
        }
    }
}

/// A shared handle to this process's check registry.
#[derive(Debug, Clone, Default)]
pub struct Components(Arc<Mutex<BTreeMap<CheckId, TrackedCheck>>>);

#[derive(Debug)]
struct TrackedCheck {
    check: CheckResult,
    /// The deadline for the next progress report, and the failed state to show if it is missed.
    stall: Option<(Instant, CheckResult)>,
    /// A temporary warning: its expiry, and the degraded state to show in place of `Ok` until then.
    warning: Option<(Instant, CheckResult)>,
}

impl TrackedCheck {
    fn new(check: CheckResult) -> Self {
        Self {
            check,
            stall: None,
            warning: None,
        }
    }

    /// Returns the check's state at `now`, accounting for stalls and warnings.
    fn effective_at(&self, now: Instant) -> &CheckResult {
        match (self.check.state, &self.stall, &self.warning) {
            (State::Ok | State::Degraded, Some((deadline, stalled)), _) if now > *deadline => {
                stalled
            }
            (State::Ok, _, Some((until, warning))) if now < *until => warning,
            (State::Ok | State::Degraded | State::Failed, _, _) => &self.check,
        }
    }
}

impl Components {
    /// Registers a check as healthy. This is a no-op if it already exists.
    pub fn add(&self, id: impl Into<CheckId>) {
        self.update(id.into(), |_| {});
    }

    /// Sets the state of a check. `since_ms` changes only with the state, not with the reason.
    pub fn set(&self, id: impl Into<CheckId>, state: State, reason: &str) {
        self.update(id.into(), |TrackedCheck { check, .. }| {
            if check.state != state {
                check.state = state;
                check.since_ms = now_ms();
            }
            check.reason = truncate_reason(reason);
        });
    }

    /// Marks a check as degraded, or as healthy if `problem` is `None`.
    pub fn report_problem(&self, id: impl Into<CheckId>, problem: Option<String>) {
        match problem {
            Some(reason) => self.set(id, State::Degraded, &reason),
            None => self.set(id, State::Ok, ""),
        }
    }

    /// Reports a one-time problem, such as data loss. An otherwise healthy check is shown as
    /// degraded for `duration`.
    pub fn warn(&self, id: impl Into<CheckId>, reason: &str, duration: Duration) {
        self.update(id.into(), |tracked| {
            let now = Instant::now();
            let active = tracked.warning.as_ref().filter(|(until, _)| now < *until);
            let since_ms = active.map_or_else(now_ms, |(_, warning)| warning.since_ms);
            let warning = CheckResult {
                id: tracked.check.id.clone(),
                state: State::Degraded,
                reason: truncate_reason(reason),
                since_ms,
            };
            tracked.warning = Some((now + duration, warning));
        });
    }

    /// Records that the check made progress. It is considered failed unless it reports progress
    /// again within `timeout`.
    pub fn record_progress(&self, id: impl Into<CheckId>, timeout: Duration) {
        let reason = format!("no progress for more than {}s", timeout.as_secs());
        self.update(id.into(), |tracked| {
            let stalled = CheckResult {
                id: tracked.check.id.clone(),
                state: State::Failed,
                reason,
                since_ms: now_ms(),
            };
            let now = Instant::now();
            let state = tracked.effective_at(now).state;
            if state == State::Failed && tracked.check.state != State::Failed {
                tracked.check.since_ms = stalled.since_ms;
            }
            tracked.stall = Some((now + timeout, stalled))
        });
    }

    /// Overwrites a check with the state reported by another process.
    pub fn overwrite(&self, check: CheckResult) {
        self.0
            .lock()
            .insert(check.id.clone(), TrackedCheck::new(check));
    }

    pub fn retain(&self, keep: impl Fn(&CheckId) -> bool) {
        self.0.lock().retain(|id, _| keep(id));
    }

    /// Returns all components, sorted by name.
    pub fn all(&self) -> Vec<Component> {
        Component::merge(&self.checks())
    }

    /// Returns every check's current result.
    pub fn checks(&self) -> Vec<CheckResult> {
        self.checks_at(Instant::now())
    }

    fn checks_at(&self, now: Instant) -> Vec<CheckResult> {
        self.0
            .lock()
            .values()
            .map(|tracked| tracked.effective_at(now).clone())
            .collect()
    }

    fn update(&self, id: CheckId, change: impl FnOnce(&mut TrackedCheck)) {
        let healthy = |id: &CheckId| TrackedCheck::new(CheckResult::healthy(id.clone(), now_ms()));
        change(self.0.lock().entry(id).or_insert_with_key(healthy));
    }
}

fn truncate_reason(reason: &str) -> String {
    let mut reason = reason.to_owned();
    reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
    reason.shrink_to_fit();
    reason
}

fn now_ms() -> u64 {
    let since_epoch = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}

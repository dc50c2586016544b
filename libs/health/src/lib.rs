//! The health model. Each component reports its own state, with a reason and a timestamp. Health
//! checks, listings, metrics and alerts only read that state.
//!
//! A [`Component`] is a part of a daemon, such as the history or a receiver, along with its
//! [`State`]. Start with [`Components`], the per-process registry that all components report to.
//!
//! The only workspace crates that this crate may depend on are `tiercel-disk` and `tiercel-panic`.

mod crashes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub use crashes::{RESTARTS_COMPONENT, RestartLog};

/// How long a component remains degraded after data loss: long enough for the on-call engineer to
/// see it.
pub const LOSS_WARNING_DURATION: Duration = Duration::from_mins(15);

/// Reasons are truncated because they may quote a long server response.
const REASON_BYTES_MAX: usize = 1024;

const RECEIVER_PREFIX: &str = "receiver/";

#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr,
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

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Component {
    /// The name, such as `history` or `receiver/pager`.
    pub name: String,
    pub state: State,
    /// A human-readable reason for the state. May be empty if the state is `ok`.
    pub reason: String,
    /// When the component entered this state, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

impl Component {
    /// Returns the component name for a receiver.
    pub fn name_for_receiver(receiver: &str) -> String {
        format!("{RECEIVER_PREFIX}{receiver}")
    }

    /// Returns whether this component has failed in a way that prevents its cluster member from
    /// sending notifications. If so, another member should take over as leader.
    pub fn is_fatal(&self) -> bool {
        self.state == State::Failed && ["batcher", "dispatcher"].contains(&&*self.name)
    }

    /// Returns whether this component takes the member out of service. A failed receiver never
    /// does.
    pub fn blocks_readiness(&self) -> bool {
        let essential = [
            "state",
            "member",
            "commits",
            "disk",
            "certificate",
            "parser",
            "critical_parser",
        ];
        self.is_fatal() || (self.state == State::Failed && essential.contains(&&*self.name))
    }

    /// Returns whether the component belongs to the cluster as a whole rather than to the member
    /// that reports it.
    pub fn is_cluster_wide(&self) -> bool {
        self.receiver().is_some() || ["agents", "members", "time"].contains(&&*self.name)
    }

    /// Returns the receiver name, if this is a receiver component.
    pub fn receiver(&self) -> Option<&str> {
        self.name.strip_prefix(RECEIVER_PREFIX)
    }
}

/// A shared handle to this process's component registry.
#[derive(Debug, Clone, Default)]
pub struct Components(Arc<Mutex<BTreeMap<String, TrackedComponent>>>);

#[derive(Debug)]
struct TrackedComponent {
    component: Component,
    /// The deadline for the next progress report, and the failed state to show if it is missed.
    stall: Option<(Instant, Component)>,
    /// A temporary warning: its expiry, and the degraded state to show in place of `Ok` until then.
    warning: Option<(Instant, Component)>,
}

impl TrackedComponent {
    fn new(component: Component) -> Self {
        Self {
            component,
            stall: None,
            warning: None,
        }
    }

    /// Returns the component's state at `now`, accounting for stalls and warnings.
    fn effective_at(&self, now: Instant) -> &Component {
        match (self.component.state, &self.stall, &self.warning) {
            (State::Ok | State::Degraded, Some((deadline, stalled)), _) if now > *deadline => {
                stalled
            }
            (State::Ok, _, Some((until, warning))) if now < *until => warning,
            (State::Ok | State::Degraded | State::Failed, _, _) => &self.component,
        }
    }
}

impl Components {
    /// Registers a component as healthy. This is a no-op if it already exists.
    pub fn add(&self, name: &str) {
        self.update(name, |_| {});
    }

    /// Sets the state of a component. `since_ms` changes only with the state, not with the reason.
    pub fn set(&self, name: &str, state: State, reason: &str) {
        self.update(name, |TrackedComponent { component, .. }| {
            if component.state != state {
                component.state = state;
                component.since_ms = now_ms();
            }
            component.reason = truncate_reason(reason);
        });
    }

    /// Reports a one-time problem, such as data loss. An otherwise healthy component is shown as
    /// degraded for `duration`.
    pub fn warn(&self, name: &str, reason: &str, duration: Duration) {
        self.update(name, |tracked| {
            let now = Instant::now();
            let active = tracked.warning.as_ref().filter(|(until, _)| now < *until);
            let since_ms = active.map_or_else(now_ms, |(_, warning)| warning.since_ms);
            let warning = Component {
                name: name.to_owned(),
                state: State::Degraded,
                reason: truncate_reason(reason),
                since_ms,
            };
            tracked.warning = Some((now + duration, warning));
        });
    }

    /// Records that the component made progress. It is considered failed unless it reports progress
    /// again within `timeout`.
    pub fn record_progress(&self, name: &str, timeout: Duration) {
        let reason = format!("no progress for more than {}s", timeout.as_secs());
        let stalled = Component {
            name: name.to_owned(),
            state: State::Failed,
            reason,
            since_ms: now_ms(),
        };
        self.update(name, |tracked| {
            let now = Instant::now();
            let state = tracked.effective_at(now).state;
            if state == State::Failed && tracked.component.state != State::Failed {
                tracked.component.since_ms = stalled.since_ms;
            }
            tracked.stall = Some((now + timeout, stalled))
        });
    }

    /// Overwrites a component with the state reported by another process.
    pub fn overwrite(&self, component: Component) {
        self.0
            .lock()
            .insert(component.name.clone(), TrackedComponent::new(component));
    }

    pub fn retain(&self, keep: impl Fn(&Component) -> bool) {
        self.0.lock().retain(|_, tracked| keep(&tracked.component));
    }

    /// Returns all components, sorted by name.
    pub fn all(&self) -> Vec<Component> {
        self.all_at(Instant::now())
    }

    fn all_at(&self, now: Instant) -> Vec<Component> {
        self.0
            .lock()
            .values()
            .map(|tracked| tracked.effective_at(now).clone())
            .collect()
    }

    fn update(&self, name: &str, change: impl FnOnce(&mut TrackedComponent)) {
        change(self.0.lock().entry(name.to_owned()).or_insert_with(|| {
            TrackedComponent::new(Component {
                name: name.to_owned(),
                since_ms: now_ms(),
                ..Component::default()
            })
        }));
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

#[cfg(test)]
mod tests {
    use super::*;

    fn state_after(components: &Components, seconds: u64) -> State {
        components.all_at(Instant::now() + Duration::from_secs(seconds))[0].state
    }

    #[test]
    fn stalled_component_fails() {
        let components = Components::default();
        components.record_progress("dispatcher", Duration::from_secs(100));
        components.set("dispatcher", State::Ok, "");
        assert_eq!(
            [0, 101].map(|seconds| state_after(&components, seconds)),
            [State::Ok, State::Failed]
        );
        components.record_progress("dispatcher", Duration::from_secs(1000));
        assert_eq!(state_after(&components, 101), State::Ok);
    }

    #[test]
    fn recovery_from_a_stall_resets_the_timestamp() {
        let components = Components::default();
        components.record_progress("disk", Duration::ZERO);
        let stalled_at = components.all()[0].since_ms;
        std::thread::sleep(Duration::from_millis(2));

        components.record_progress("disk", Duration::from_secs(100));
        assert!(components.all()[0].since_ms > stalled_at);
    }

    #[test]
    fn warning_overrides_ok_but_not_failed() {
        let components = Components::default();
        components.warn("archive", "dropped an alert", LOSS_WARNING_DURATION);
        components.set("archive", State::Ok, "");
        assert_eq!(
            [0, 901].map(|seconds| state_after(&components, seconds)),
            [State::Degraded, State::Ok]
        );
        components.set("archive", State::Failed, "403");
        assert_eq!(state_after(&components, 0), State::Failed);
    }

    #[test]
    fn timestamp_changes_only_with_state() {
        let components = Components::default();
        let failed = Component {
            name: "a".to_owned(),
            state: State::Failed,
            reason: "403".to_owned(),
            since_ms: 7,
        };
        components.overwrite(failed.clone());
        components.set("a", State::Failed, "500");
        assert_eq!(
            components.all(),
            [Component {
                reason: "500".to_owned(),
                ..failed
            }]
        );
        components.set("a", State::Ok, "");
        assert!(components.all()[0].since_ms > 7);
    }
}

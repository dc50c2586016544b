//! The health model: each component has one state, with reason and time. Only the component sets it; checks, lists, metrics
//! and alerts show it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

/// How long a loss is shown: long enough for a person who was alerted to look.
pub const LOSS_SHOWN: Duration = Duration::from_mins(15);

/// Reasons can quote the responses of servers.
const REASON_BYTES_MAX: usize = 1024;

const RECEIVER_PREFIX: &str = "receiver/";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "ComponentState", rename_all = "snake_case")]
pub enum State {
    #[default]
    Ok,
    /// It works, but needs attention.
    Degraded,
    /// It does not do its job.
    Failed,
}

impl State {
    pub const ALL: [Self; 3] = [Self::Ok, Self::Degraded, Self::Failed];

    /// Returns the name used in the REST API and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Degraded => "degraded",
            Self::Failed => "failed",
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Component {
    /// Such as `history` or `receiver/pager`.
    pub name: String,
    pub state: State,
    /// For people. Can be empty if the state is ok.
    pub reason: String,
    /// When it got this state, in milliseconds since 1970.
    pub since_ms: u64,
}

impl Component {
    /// Returns the name of the component for a receiver.
    pub fn name_of_receiver(receiver: &str) -> String {
        format!("{RECEIVER_PREFIX}{receiver}")
    }

    /// Whether an aggregator cannot serve because of it. No other component takes it out of service, least of all a receiver.
    pub fn is_fatal(&self) -> bool {
        self.state == State::Failed && ["batcher", "dispatcher"].contains(&&*self.name)
    }

    /// Returns the name of the receiver, if it is one. Receivers belong to the cluster, all others to one node.
    pub fn receiver(&self) -> Option<&str> {
        self.name.strip_prefix(RECEIVER_PREFIX)
    }
}

/// The components of this process. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Components(Arc<Mutex<BTreeMap<String, Entry>>>);

#[derive(Debug)]
struct Entry {
    component: Component,
    /// What it becomes at this time, unless it reports progress before.
    stall: Option<(Instant, Component)>,
    /// What it is until this time, instead of ok.
    warning: Option<(Instant, Component)>,
}

impl Components {
    /// Adds a component as ok, unless it exists.
    pub fn add(&self, name: &str) {
        self.update(name, |_| {});
    }

    /// Sets the state. Its time changes only with the state, not with the reason.
    pub fn set(&self, name: &str, state: State, reason: &str) {
        self.update(name, |Entry { component, .. }| {
            if component.state != state {
                (component.state, component.since_ms) = (state, now_ms());
            }
            component.reason = shortened(reason);
        });
    }

    /// Reports a loss that is over: for `duration`, the component is degraded instead of ok.
    pub fn warn(&self, name: &str, reason: &str, duration: Duration) {
        self.update(name, |entry| {
            let now = Instant::now();
            let shown = entry.warning.as_ref().filter(|(until, _)| now < *until);
            let since_ms = shown.map_or_else(now_ms, |(_, shown)| shown.since_ms);
            let warning = Component {
                name: name.to_owned(),
                state: State::Degraded,
                reason: shortened(reason),
                since_ms,
            };
            entry.warning = Some((now + duration, warning));
        });
    }

    /// Reports that the component is running. It fails unless it does so again within `timeout`.
    pub fn progress(&self, name: &str, timeout: Duration) {
        let reason = format!(
            "it has made no progress for more than {} s",
            timeout.as_secs()
        );
        let stalled = Component {
            name: name.to_owned(),
            state: State::Failed,
            reason,
            since_ms: now_ms(),
        };
        self.update(name, |entry| {
            entry.stall = Some((Instant::now() + timeout, stalled))
        });
    }

    /// Takes over what another process knows better.
    pub fn adopt(&self, component: Component) {
        self.lock().insert(
            component.name.clone(),
            Entry {
                component,
                stall: None,
                warning: None,
            },
        );
    }

    pub fn retain(&self, is_kept: impl Fn(&Component) -> bool) {
        self.lock().retain(|_, entry| is_kept(&entry.component));
    }

    /// Returns all components by name.
    pub fn all(&self) -> Vec<Component> {
        self.all_at(Instant::now())
    }

    fn all_at(&self, now: Instant) -> Vec<Component> {
        let current = |entry: &Entry| match (entry.component.state, &entry.stall, &entry.warning) {
            (State::Ok | State::Degraded, Some((deadline, stalled)), _) if now > *deadline => {
                stalled.clone()
            }
            (State::Ok, _, Some((until, warning))) if now < *until => warning.clone(),
            (State::Ok | State::Degraded | State::Failed, _, _) => entry.component.clone(),
        };
        self.lock().values().map(current).collect()
    }

    fn update(&self, name: &str, change: impl FnOnce(&mut Entry)) {
        change(self.lock().entry(name.to_owned()).or_insert_with(|| {
            let component = Component {
                name: name.to_owned(),
                since_ms: now_ms(),
                ..Component::default()
            };
            Entry {
                component,
                stall: None,
                warning: None,
            }
        }));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn shortened(reason: &str) -> String {
    reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned()
}

fn now_ms() -> u64 {
    let since_1970 = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state_after(components: &Components, seconds: u64) -> State {
        components.all_at(Instant::now() + Duration::from_secs(seconds))[0].state
    }

    #[test]
    fn component_that_stops_reporting_fails_without_its_help() {
        let components = Components::default();
        components.progress("dispatcher", Duration::from_secs(100));
        components.set("dispatcher", State::Ok, "");
        assert_eq!(
            [0, 101].map(|seconds| state_after(&components, seconds)),
            [State::Ok, State::Failed]
        );
        components.progress("dispatcher", Duration::from_secs(1000));
        assert_eq!(state_after(&components, 101), State::Ok);
    }

    #[test]
    fn warning_outlasts_successes_and_hides_no_failure() {
        let components = Components::default();
        components.warn("archive", "gave up an alert", LOSS_SHOWN);
        components.set("archive", State::Ok, "");
        assert_eq!(
            [0, 901].map(|seconds| state_after(&components, seconds)),
            [State::Degraded, State::Ok]
        );
        components.set("archive", State::Failed, "403");
        assert_eq!(state_after(&components, 0), State::Failed);
    }

    #[test]
    fn time_is_that_of_the_first_failure() {
        let components = Components::default();
        let failed = Component {
            name: "a".to_owned(),
            state: State::Failed,
            reason: "403".to_owned(),
            since_ms: 7,
        };
        components.adopt(failed.clone());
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

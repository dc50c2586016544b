//! The health model: each component has one state, with reason and time. Only the component sets
//! it; checks, lists, metrics and alerts show it.
//!
//! A [`Component`] is a part of a program, such as the history or a receiver, with its [`State`].
//! Start with [`Components`], the table of one process, to which all its parts report.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// How long a component stays degraded after a loss of data: long enough for a person who was
/// alerted to see it.
pub const LOSS_SHOWN: Duration = Duration::from_mins(15);

/// The limit for a reason, which may quote a long response of a server.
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
    /// The component does not do its job.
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
    /// Why the component has this state, for people. It can be empty if the state is ok.
    pub reason: String,
    /// When the component got this state, in milliseconds since 1970.
    pub since_ms: u64,
}

impl Component {
    /// Returns the name of the component for a receiver.
    pub fn name_of_receiver(receiver: &str) -> String {
        format!("{RECEIVER_PREFIX}{receiver}")
    }

    /// Whether this component has failed in a way that keeps its aggregator from sending
    /// notifications. Another aggregator should then become the leader.
    pub fn is_fatal(&self) -> bool {
        self.state == State::Failed && ["batcher", "dispatcher"].contains(&&*self.name)
    }

    /// Whether this component takes an aggregator out of service. A failed receiver never does.
    pub fn makes_unready(&self) -> bool {
        let essential = ["state", "member", "commits", "disk", "certificate"];
        self.is_fatal() || (self.state == State::Failed && essential.contains(&&*self.name))
    }

    /// Whether the component belongs to the whole cluster, and not to the node that reports it.
    pub fn is_of_cluster(&self) -> bool {
        self.receiver().is_some() || ["agents", "members", "time"].contains(&&*self.name)
    }

    /// Returns the name of the receiver, if this is the component of a receiver.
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
    /// The deadline for the next report of progress, and the failed state to show once it has
    /// passed.
    stall: Option<(Instant, Component)>,
    /// A temporary warning: its end time, and the degraded state to show instead of ok until then.
    warning: Option<(Instant, Component)>,
}

impl Entry {
    fn new(component: Component) -> Self {
        Self {
            component,
            stall: None,
            warning: None,
        }
    }

    /// Returns the component as it is shown at this time.
    fn shown_at(&self, now: Instant) -> &Component {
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
    /// Adds a component as ok, unless it exists.
    pub fn add(&self, name: &str) {
        self.update(name, |_| {});
    }

    /// Sets the state of a component. `since_ms` changes only with the state, not with the reason.
    pub fn set(&self, name: &str, state: State, reason: &str) {
        self.update(name, |Entry { component, .. }| {
            if component.state != state {
                component.state = state;
                component.since_ms = now_ms();
            }
            component.reason = shortened(reason);
        });
    }

    /// Reports a past loss of data. For `duration`, the component is shown as degraded instead of
    /// ok.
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

    /// Reports that the component is running. It counts as failed unless it reports progress again
    /// within `timeout`.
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

    /// Replaces a component by the state that another process has reported for it.
    pub fn adopt(&self, component: Component) {
        self.0
            .lock()
            .insert(component.name.clone(), Entry::new(component));
    }

    pub fn retain(&self, is_kept: impl Fn(&Component) -> bool) {
        self.0.lock().retain(|_, entry| is_kept(&entry.component));
    }

    /// Returns all components by name.
    pub fn all(&self) -> Vec<Component> {
        self.all_at(Instant::now())
    }

    fn all_at(&self, now: Instant) -> Vec<Component> {
        self.0
            .lock()
            .values()
            .map(|entry| entry.shown_at(now).clone())
            .collect()
    }

    fn update(&self, name: &str, change: impl FnOnce(&mut Entry)) {
        change(self.0.lock().entry(name.to_owned()).or_insert_with(|| {
            Entry::new(Component {
                name: name.to_owned(),
                since_ms: now_ms(),
                ..Component::default()
            })
        }));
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

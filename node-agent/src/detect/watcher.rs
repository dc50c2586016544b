//! Raises alerts for the cluster's watches.
//!
//! Watches aren't signed, so they are kept apart from the rules. The watcher works on copies of
//! events, and no rule, correlation or response policy sees its matches or waits for it.
//!
//! Overflow policy: in each [`WINDOW_NS`], a watch alerts once per login or process tree, for up to
//! [`ALERTS_PER_WINDOW_MAX`] of them. Additional ones degrade the `watches` check.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tiercel_agent_enrich::OnDemandState;
use tiercel_agent_host::health::{Check, components};
use tiercel_alert::{Alert, FieldValue, Priority, Redactor, Timestamp};
use tiercel_detection::OutputContext;
use tiercel_detection::engine::add_context;
use tiercel_detection::event::{
    Event, HashedFile, HostState as _, KindSet, Origin, ProcessKey, kinds,
};
use tiercel_detection::field::EventView;
use tiercel_detection::output::Format;
use tiercel_health::LOSS_WARNING_DURATION;

use super::pending_hashes::{PendingHashes, RaisedAlert};
use crate::watches::{WATCH_RULE, Watch, Watches};

const WINDOW_NS: u64 = 60_000_000_000;
const ALERTS_PER_WINDOW_MAX: usize = 20;

/// Can be generous, because only the watches wait.
const HASH_TIMEOUT: Duration = Duration::from_secs(15);

static OUTPUT: LazyLock<Format> = LazyLock::new(|| {
    Format::parse(
        "*connection=%fd.name server=%fd.sip name=%dns.name user=%user.name program=%proc.name \
         command=%proc.cmdline pid=%proc.pid exe=%proc.exepath script=%proc.script \
         parent=%proc.pname container_id=%container.id container_name=%container.name \
         container_image_repository=%container.image.repository k8s_pod_name=%k8s.pod.name \
         k8s_ns_name=%k8s.ns.name",
    )
    .expect("the format is valid")
});

#[derive(Debug, Default)]
pub(super) struct Watcher {
    watches: Watches,
    redactor: Option<Redactor>,
    /// The event kinds to capture. Empty unless a watch is active.
    kinds: KindSet,
    /// Not shared with the rules, so that watches can't use up their hashing budget.
    host_state: Option<Arc<OnDemandState>>,
    pub(super) pending_hashes: PendingHashes,
    window_start: Timestamp,
    /// The logins and process trees that were reported in this window, by watch index.
    reported: HashMap<usize, Vec<ProcessKey>>,
    alerts: Vec<RaisedAlert>,
}

impl Watcher {
    pub(super) fn new(is_live: bool) -> Self {
        let host_state = is_live.then(Arc::<OnDemandState>::default);
        Self {
            pending_hashes: PendingHashes::for_execs(host_state.clone(), HASH_TIMEOUT),
            host_state,
            ..Self::default()
        }
    }

    pub(super) fn set_watches(&mut self, watches: Watches, redactor: Option<Redactor>) {
        self.watches = watches;
        self.redactor = redactor;
        self.reported.clear();
    }

    pub(super) fn version(&self) -> u64 {
        self.watches.version
    }

    pub(super) fn kinds(&self) -> KindSet {
        self.kinds
    }

    /// Returns whether [`Self::kinds`] changed.
    pub(super) fn update_kinds(&mut self, now: Timestamp) -> bool {
        let required = if self.watches.any_active(now) {
            // DNS responses supply the domain behind a connection.
            KindSet::from_iter([kinds::EXECVE, kinds::CONNECT, kinds::DNS_QUERY, kinds::DNS])
        } else {
            KindSet::EMPTY
        };
        std::mem::replace(&mut self.kinds, required) != required
    }

    #[inline]
    pub(super) fn observe(&mut self, event: &Event, context: &OutputContext) {
        if !self.kinds.contains(event.kind) || !is_watchable(event) {
            return;
        }
        if !self.request_hashes(event) || self.pending_hashes.delay_event(event.clone()).is_some() {
            self.evaluate(event, context);
        }
    }

    /// Returns whether a hash that the watches need is still pending.
    pub(super) fn request_hashes(&self, event: &Event) -> bool {
        self.kinds.contains(event.kind)
            && self.watches.has_hashes()
            && self.pending_hashes.request_hashes(event)
    }

    pub(super) fn take_alerts(&mut self, context: &OutputContext) -> Vec<RaisedAlert> {
        for event in self.pending_hashes.take_ready_events() {
            self.evaluate(&event, context);
        }
        std::mem::take(&mut self.alerts)
    }

    fn evaluate(&mut self, event: &Event, context: &OutputContext) {
        if event.time.0.abs_diff(self.window_start.0) >= WINDOW_NS {
            self.window_start = event.time;
            self.reported.clear();
        }

        let sha256 = |file: HashedFile| self.host_state.as_ref()?.sha256(event, file);
        for (index, watch) in self.watches.find(event, sha256) {
            let subject = login_or_tree(event);
            let reported = self.reported.entry(index).or_default();
            if reported.contains(&subject) {
                continue;
            }

            let alert = build_alert(watch, event, context);
            if !is_in_scope(watch, &alert, self.redactor.as_ref()) {
                continue;
            }
            if reported.len() < ALERTS_PER_WINDOW_MAX {
                reported.push(subject);
                self.alerts.push(RaisedAlert::new(alert, event));
            } else {
                let reason = format!(
                    "the watch for {} matches too often, so some matches were not reported",
                    watch.value
                );
                components().warn(Check::Watches, &reason, LOSS_WARNING_DURATION);
            }
        }
    }
}

/// The cluster chooses the scope, so it could guess a secret if the scope saw unredacted text.
fn is_in_scope(watch: &Watch, alert: &Alert, redactor: Option<&Redactor>) -> bool {
    watch.scope.as_ref().is_none_or(|scope| {
        let mut redacted = alert.clone();
        if let Some(redactor) = redactor {
            redactor.redact(&mut redacted);
        }
        scope.matches_alert(&redacted)
    })
}

fn is_watchable(event: &Event) -> bool {
    match event.kind {
        kinds::EXECVE => event.result == Some(0),
        kinds::CONNECT => event.fd.as_ref().is_some_and(|fd| fd.socket.is_some()),
        kind => kind == kinds::DNS_QUERY,
    }
}

fn login_or_tree(event: &Event) -> ProcessKey {
    if let Some(Origin::RemoteLogin { connection, .. }) = event.process.origin.as_deref() {
        connection.server
    } else {
        event.process.tree()
    }
}

fn build_alert(watch: &Watch, event: &Event, context: &OutputContext) -> Alert {
    let priority = Priority::Critical;
    let rendered = OUTPUT
        .render(&EventView::new(event, context))
        .expect("the format tolerates missing fields");
    let output = format!(
        "{}: {} {WATCH_RULE} | indicator={} earlier_incident={} {}",
        context.format_timestamp(event.time),
        priority.name(),
        watch.value,
        watch.incident,
        rendered.text
    );

    let mut alert = Alert {
        time: event.time,
        rule: WATCH_RULE.into(),
        priority,
        source: "syscall".into(),
        hostname: context.hostname.clone(),
        output: output.into(),
        fields: rendered.fields,
        tags: [].into(),
        processes: Vec::new(),
    };
    alert
        .fields
        .sort_by(|(left, _), (right, _)| left.cmp(right));
    for (name, value) in [
        ("watch.value", &watch.value),
        ("watch.incident", &watch.incident),
    ] {
        alert.add_field(name, FieldValue::Text(value.as_str().into()));
    }
    add_context(&mut alert, event, context);
    alert
}

#[cfg(test)]
mod tests {
    use tiercel_proto::v1;

    use super::*;

    #[test]
    fn scope_cannot_match_a_redacted_secret() {
        let alert = Alert {
            time: Timestamp(0),
            rule: WATCH_RULE.into(),
            priority: Priority::Critical,
            source: "syscall".into(),
            hostname: "web-1".into(),
            output: "".into(),
            fields: vec![(
                "proc.cmdline".into(),
                FieldValue::Text("curl -u deploy:hunter2".into()),
            )],
            tags: [].into(),
            processes: Vec::new(),
        };
        let matches = |guess: &str, redactor: Option<&Redactor>| {
            let message = v1::Watch {
                value: "192.0.2.1".to_owned(),
                scope: format!("proc.cmdline contains {guess}"),
                ..v1::Watch::default()
            };
            is_in_scope(&Watch::parse(&message).unwrap(), &alert, redactor)
        };

        let redactor = Redactor::default();
        assert!(matches("hunter", None));
        assert!(matches("deploy", Some(&redactor)));
        assert!(!matches("hunter", Some(&redactor)));
    }
}

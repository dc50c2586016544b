//! The whole state as text, for snapshots in tests.

use std::fmt::{self, Write as _};

use tiercel_alert::Fingerprint;

use super::State;
use crate::delivery::outbox::{DeliveryState, PendingContent};
use crate::fleet::producers::Counted;
use crate::{Decision, InhibitionKey, PendingFinding};

impl State {
    /// Renders the whole state in a fixed order.
    pub(crate) fn render(&self) -> String {
        let mut text = String::new();
        self.write(&mut text)
            .expect("writing to a string does not fail");
        text
    }

    /// Writes the state as text, one line for each object.
    fn write(&self, text: &mut String) -> fmt::Result {
        let cluster = self
            .cluster_id
            .map_or_else(|| "-".to_owned(), |id| id.to_string());
        writeln!(text, "cluster {cluster} at {}", self.now)?;
        self.write_producers(text)?;

        for (Fingerprint(fingerprint), window) in self.findings.iter() {
            let duplicates = window.duplicates;
            let ends_at = window.ends_at;
            writeln!(
                text,
                "finding {fingerprint:x} first {} duplicates {duplicates} until {ends_at}",
                window.first_alert
            )?;
        }
        writeln!(text, "{} rate limits in use", self.rate_limits.len())?;
        for ((rule, receiver), open_summary) in self.rate_limit_summaries.iter() {
            let summary = &open_summary.summary;
            writeln!(
                text,
                "summary of {rule} for {receiver}: {} alerts until {}",
                summary.alerts, open_summary.ends_at
            )?;
        }

        for silence in self.silences() {
            let id = silence.id;
            let state = silence.state(self.now).name();
            let matchers = &silence.matchers;
            let from = silence.starts_at;
            let until = silence.ends_at;
            let alerts = silence.alerts;
            writeln!(
                text,
                "silence {id} {state} [{matchers}] {from} to {until}: {alerts} alerts"
            )?;
        }
        self.write_decisions(text)?;

        for (name, user) in self.users() {
            let login = user.login.name();
            let sessions = user.sessions_len(self.now);
            let tokens = user.tokens.len();
            writeln!(
                text,
                "user {name} {user}, login {login}, {sessions} sessions, {tokens} tokens"
            )?;
        }

        for (name, agent) in self.agents.iter() {
            let state = agent.state.name();
            let last_heartbeat_at = agent.last_heartbeat_at;
            let version = &agent.report.version;
            let notified = if agent.is_notified { ", notified" } else { "" };
            writeln!(
                text,
                "agent {name} {state}, last heartbeat at {last_heartbeat_at}{notified}, version {version}"
            )?;
        }

        for (name, archive) in self.archives.iter() {
            let number = archive.cursor.number;
            let archived = archive.archived;
            let rejected = archive.rejected;
            let missed = archive.missed;
            writeln!(
                text,
                "archive {name} at {number}: {archived} archived, {rejected} rejected, {missed} missed"
            )?;
        }

        for rollout in self.rule_bundles.iter() {
            writeln!(
                text,
                "rule bundle {} [{}] {:?}",
                rollout.bundle.version, rollout.bundle.selector, rollout.stage
            )?;
        }
        for (agent, report) in self.rule_bundles.reports(&self.agents) {
            writeln!(text, "agent {agent} {report:?}")?;
        }

        for version in self.config.iter() {
            writeln!(
                text,
                "config version {} {:x} by {}",
                version.number, version.digest, version.author
            )?;
        }

        for (receiver, reference, Fingerprint(fingerprint)) in self.sent_messages.iter() {
            writeln!(
                text,
                "message `{reference}` to {receiver} about finding {fingerprint:x}"
            )?;
        }
        self.write_outbox(text)?;
        for (id, dead_letter) in self.dead_letters.iter() {
            let receiver = &dead_letter.row.receiver;
            let about = dead_letter.row.content.about();
            let reason = dead_letter.reason.name();
            writeln!(
                text,
                "failed {id} to {receiver}: {about}, {reason} at {}: {}",
                dead_letter.at, dead_letter.error
            )?;
        }
        for (receiver, last_error) in self.last_errors() {
            writeln!(
                text,
                "last error of {receiver} at {}: {}",
                last_error.at, last_error.error
            )?;
        }

        self.write_counters(text)
    }

    /// Writes what delays or suppresses notifications: acknowledged and resolved findings, the
    /// sources of inhibitions, and the groups with the number of findings that they have gathered.
    fn write_decisions(&self, text: &mut String) -> fmt::Result {
        for (Fingerprint(fingerprint), finding) in self.tracked_findings() {
            match &finding.decision {
                Some(Decision::Acknowledged(it)) => {
                    let owner = &it.owner;
                    let ends_at = it.ends_at();
                    let alerts = it.alerts;
                    writeln!(
                        text,
                        "finding {fingerprint:x} acknowledged by {owner} until {ends_at}: {alerts} alerts"
                    )?;
                }
                Some(Decision::Resolved(it)) => {
                    writeln!(
                        text,
                        "finding {fingerprint:x} resolved by {}: {}",
                        it.owner,
                        it.classification.name()
                    )?;
                }
                None => {}
            }
        }
        for (InhibitionKey(key), until, source) in self.inhibition_sources.iter() {
            writeln!(text, "inhibition {key:x} by {source} until {until}")?;
        }
        for group in self.groups.iter() {
            let state = if group.is_resting { "idle" } else { "open" };
            let gathered = group
                .gathered
                .as_ref()
                .map_or(0, |content| content.findings_len());
            let receiver = &group.receiver;
            let labels = group.labels();
            let due = group.due;
            writeln!(
                text,
                "group {labels} for {receiver} {state} until {due}: {gathered} findings"
            )?;
        }
        Ok(())
    }

    fn write_producers(&self, text: &mut String) -> fmt::Result {
        for (spool, known) in self.producers.iter() {
            for ((generation, lane), counted) in &known.lanes {
                let (node, Counted { through, .. }) = (&known.owner, counted);
                writeln!(
                    text,
                    "producer {spool}/{generation}/{} {node} through {through}",
                    lane.number()
                )?;
            }
        }
        if self.direct_through > 0 {
            writeln!(text, "direct through {}", self.direct_through)?;
        }
        Ok(())
    }

    /// Writes one line for each pending notification: what it is about, then when it is due or who
    /// has claimed it. `suppressed` counts earlier alerts that the receiver was not notified about.
    fn write_outbox(&self, text: &mut String) -> fmt::Result {
        for (id, row) in self.outbox.iter() {
            match &row.content {
                PendingContent::Finding(PendingFinding {
                    alert_id,
                    suppressed,
                    alert,
                    ..
                }) => {
                    write!(
                        text,
                        "notification {id} to {}: {} {alert_id} suppressed {suppressed}",
                        row.receiver, alert.rule
                    )?;
                }
                PendingContent::RateLimitSummary(_)
                | PendingContent::Group(_)
                | PendingContent::Update(_)
                | PendingContent::GroupUpdate(_) => write!(
                    text,
                    "notification {id} to {}: {}",
                    row.receiver,
                    row.content.about()
                )?,
            }
            let result_unknown = if row.result_unknown {
                ", possible duplicate"
            } else {
                ""
            };
            match &row.delivery {
                DeliveryState::Pending { due, error } => {
                    let error = error
                        .as_deref()
                        .map(|error| format!(" after {error}"))
                        .unwrap_or_default();
                    writeln!(
                        text,
                        ", due at {due}{error}, {} attempts{result_unknown}",
                        row.attempts
                    )?;
                }
                DeliveryState::Claimed { owner, at, .. } => {
                    writeln!(
                        text,
                        ", attempt {} claimed at {at} by {owner}{result_unknown}",
                        row.attempts
                    )?;
                }
            }
        }
        Ok(())
    }

    /// Writes one line for each counter that is not 0.
    fn write_counters(&self, text: &mut String) -> fmt::Result {
        let counters = &self.counters;
        let numbers = [
            ("accepted", counters.accepted),
            ("retransmitted", counters.retransmitted),
            ("invalid", counters.invalid),
            (
                "acked by previous cluster",
                counters.acked_by_previous_cluster,
            ),
            ("gaps", counters.gaps),
            ("conflicts", counters.conflicts),
            ("producers rejected", counters.producers_rejected),
            ("producers expired", counters.producers_expired),
            ("duplicates", counters.duplicates),
            ("no route", counters.no_route),
            ("notified", counters.notified),
            ("rate limited", counters.rate_limited),
            ("silenced", counters.silenced),
            ("acknowledged", counters.acknowledged),
            ("inhibited", counters.inhibited),
            ("muted", counters.muted),
            ("expected", counters.expected),
            ("findings evicted", counters.findings_evicted),
            (
                "tracked findings evicted",
                counters.tracked_findings_evicted,
            ),
            (
                "inhibition sources evicted",
                counters.inhibition_sources_evicted,
            ),
            ("routed", counters.routed),
            ("routed notified", counters.routed_notified),
            ("routed rate limited", counters.routed_rate_limited),
            ("routed overflowed", counters.routed_overflowed),
            ("routed summarised", counters.routed_summarised),
            ("routed grouped", counters.routed_grouped),
            ("routed known", counters.routed_known),
            ("routed without quorum", counters.routed_without_quorum),
            ("routed gathered", counters.routed_gathered),
            ("routed cancelled", counters.routed_cancelled),
            ("group limit reached", counters.group_limit_reached),
            ("notifications", counters.notifications),
            ("delivered", counters.delivered),
            ("messages evicted", counters.messages_evicted),
            ("resent", counters.resent),
            ("dead letters evicted", counters.dead_letters_evicted),
            ("cancelled", counters.cancelled),
            ("coalesced", counters.coalesced),
            ("attempts", counters.attempts),
            ("retries", counters.retries),
            ("result unknown", counters.result_unknown),
            ("stale", counters.stale),
        ];
        for (name, number) in numbers.into_iter().filter(|(_, number)| *number > 0) {
            writeln!(text, "{name} {number}")?;
        }
        for (reason, number) in &counters.dropped {
            writeln!(text, "dropped ({reason}) {number}")?;
        }
        for (reason, number) in &counters.failed {
            writeln!(text, "failed ({}) {number}", reason.name())?;
        }
        Ok(())
    }
}

//! Renders the state as text for snapshot tests.

use std::fmt::{self, Write as _};

use super::State;
use crate::delivery::outbox::DeliveryState;
use crate::fleet::producers::LaneProgress;
use crate::keys::InhibitionKey;

impl State {
    /// Renders the main tables and the counters in a fixed order.
    pub(crate) fn render(&self) -> String {
        let mut text = String::new();
        self.write(&mut text)
            .expect("writing to a string does not fail");
        text
    }

    /// Writes one line per object.
    fn write(&self, text: &mut String) -> fmt::Result {
        let cluster = self
            .cluster_id
            .map_or_else(|| "-".to_owned(), |id| id.to_string());
        writeln!(text, "cluster {cluster} at {}", self.now)?;
        self.write_producers(text)?;

        self.write_incidents(text)?;
        writeln!(text, "{} rate limits in use", self.rate_limits.len())?;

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
        for (InhibitionKey(key), until, source) in self.inhibition_sources.iter() {
            writeln!(text, "inhibition {key:x} by {source} until {until}")?;
        }

        for (name, user) in self.users() {
            let login = user.login.name();
            let sessions = user.session_count(self.now);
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
            let notified = if agent.absence.is_some() {
                ", notified"
            } else {
                ""
            };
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

        self.write_conversations(text)?;
        self.write_outbox(text)?;
        for (id, dead_letter) in self.dead_letters.iter() {
            let receiver = &dead_letter.entry.receiver;
            let summary = dead_letter.entry.summary();
            let reason = dead_letter.reason.name();
            writeln!(
                text,
                "failed {id} to {receiver}: {summary}, {reason} at {}: {}",
                dead_letter.at, dead_letter.error
            )?;
        }
        for (receiver, last_error) in self.last_errors() {
            writeln!(
                text,
                "last error for {receiver} at {}: {}",
                last_error.at, last_error.error
            )?;
        }

        self.write_counters(text)
    }

    fn write_incidents(&self, text: &mut String) -> fmt::Result {
        for incident in self.incidents.iter() {
            writeln!(
                text,
                "incident {}: {}, {} findings, {} alerts",
                incident.origin,
                incident.status.name(),
                incident.finding_count(),
                incident.alerts
            )?;
        }
        Ok(())
    }

    /// Writes the findings that are waiting to be sent and the messages that can be updated.
    fn write_conversations(&self, text: &mut String) -> fmt::Result {
        for (name, receiver) in self.conversations.receivers() {
            for conversation in receiver.conversations.values() {
                if let Some(waiting) = &conversation.waiting {
                    let due = conversation.due;
                    writeln!(
                        text,
                        "waiting for {name} until {due}: {} findings",
                        waiting.len()
                    )?;
                }
            }
            for message in receiver.messages.values() {
                if let Some(reference) = &message.reference {
                    writeln!(
                        text,
                        "message `{reference}` to {name}: {}",
                        message.status.name()
                    )?;
                }
            }
        }
        Ok(())
    }

    fn write_producers(&self, text: &mut String) -> fmt::Result {
        for (spool, producer) in self.producers.iter() {
            for ((generation, lane), progress) in &producer.lanes {
                let (node, LaneProgress { through, .. }) = (&producer.owner, progress);
                writeln!(
                    text,
                    "producer {spool}/{generation}/{} {node} through {through}",
                    lane.number()
                )?;
            }
        }
        if self.last_direct_sequence > 0 {
            writeln!(text, "direct through {}", self.last_direct_sequence)?;
        }
        Ok(())
    }

    /// Writes one line per pending notification: its summary, then its due time or claim.
    /// `suppressed` counts earlier alerts that the receiver wasn't notified about.
    fn write_outbox(&self, text: &mut String) -> fmt::Result {
        for (id, outbox_entry) in self.outbox.iter() {
            write!(
                text,
                "notification {id} to {}: {}",
                outbox_entry.receiver,
                outbox_entry.summary()
            )?;
            if let Some(entry) = outbox_entry.digest.single() {
                write!(text, " {} suppressed {}", entry.alert_id, entry.suppressed)?;
            }
            let result_unknown = if outbox_entry.result_unknown {
                ", possible duplicate"
            } else {
                ""
            };
            match &outbox_entry.delivery {
                DeliveryState::Pending { due, error } => {
                    let error = error
                        .as_deref()
                        .map(|error| format!(" (last error: {error})"))
                        .unwrap_or_default();
                    writeln!(
                        text,
                        ", due at {due}{error}, {} attempts{result_unknown}",
                        outbox_entry.attempts
                    )?;
                }
                DeliveryState::Claimed { owner, at, .. } => {
                    writeln!(
                        text,
                        ", attempt {} claimed at {at} by {owner}{result_unknown}",
                        outbox_entry.attempts
                    )?;
                }
            }
        }
        Ok(())
    }

    /// Writes one line per nonzero counter.
    fn write_counters(&self, text: &mut String) -> fmt::Result {
        let counters = &self.counters;
        let counts = [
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
            ("overflowed", counters.overflowed),
            (
                "inhibition sources dropped",
                counters.inhibition_sources_dropped,
            ),
            ("routed", counters.routed),
            ("routed notified", counters.routed_notified),
            ("routed rate limited", counters.routed_rate_limited),
            ("routed overflowed", counters.routed_overflowed),
            ("routed grouped", counters.routed_grouped),
            ("routed known", counters.routed_known),
            ("routed sent later", counters.routed_sent_later),
            ("routed canceled", counters.routed_canceled),
            ("notifications", counters.notifications),
            ("delivered", counters.delivered),
            ("messages evicted", counters.messages_evicted),
            ("resent", counters.resent),
            ("dead letters evicted", counters.dead_letters_evicted),
            ("canceled", counters.canceled),
            ("attempts", counters.attempts),
            ("retries", counters.retries),
            ("result unknown", counters.result_unknown),
            ("stale", counters.stale),
        ];
        for (name, number) in counts.into_iter().filter(|(_, number)| *number > 0) {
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

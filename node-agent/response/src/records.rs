//! Queues response records for the detection thread, which sends them as alerts. Each record
//! describes a decision, such as applying or rejecting an action.
//!
//! Overflow policy: decisions that had no effect are summarized. The first of each kind is recorded
//! immediately, and repeats within the next minute are combined into one record with a count.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tiercel_agent_host::clock::now;
use tiercel_agent_host::internal_alert;
use tiercel_agent_host::metrics::{counter, counter_with};
use tiercel_agent_journal::mask_secrets;
use tiercel_agent_uplink::OutgoingAlert;
use tiercel_alert::{Alert, FieldValue, InternalRule, Priority, Redactor};
use tiercel_detection::OutputContext;
use tiercel_proto::response::{Action, Outcome, Record, Requester};
use tokio::sync::Notify;
use tracing::info;

use super::messages::{Origin, ResponseEntry};

const SOURCE: &str = "response";

const SUMMARY_PERIOD: Duration = Duration::from_mins(1);

/// The maximum number of separate summaries. Beyond this, decisions are grouped only by action and
/// outcome.
const SUMMARIES_MAX: usize = 128;

/// The maximum number of records queued for detection.
const PENDING_MAX: usize = 1_024;

/// The maximum time that a record is held back while the alert that triggered it may still be
/// waiting to be sent.
const ALERT_WAIT_MAX: Duration = Duration::from_secs(15);

/// Decisions with the same key are summarized together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SummaryKey {
    action: Action,
    outcome: Outcome,
    origin: Origin,
    /// The policy's rule or the user request's ID.
    cause: String,
    detail: String,
}

#[derive(Debug)]
struct Summary {
    started_at: Instant,
    /// The most recent repeat, with its count set to the number of repeats.
    latest_repeat: Option<ResponseEntry>,
}

#[derive(Debug)]
struct PendingRecord {
    entry: ResponseEntry,
    receipt: Option<u64>,
    queued_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Records {
    pending: Vec<PendingRecord>,
    summaries: BTreeMap<SummaryKey, Summary>,
    /// The budget limit that was reached. Cleared when `take_budget_alert` raises the alert.
    budget_alert_reason: Option<String>,
    /// Wakes the detection thread.
    pub(super) queued: Arc<Notify>,
}

/// Selects which records to release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Release {
    /// Only records that have waited for `ALERT_WAIT_MAX`. Used while alerts are waiting for file
    /// hashes. A record must not overtake its alert, because the alert opens the incident that the
    /// record belongs to.
    Overdue,
    Due,
    /// Used at shutdown.
    All,
}

impl Records {
    pub(super) fn add(&mut self, entry: ResponseEntry, receipt: Option<u64>, now: Instant) {
        let Record {
            action, outcome, ..
        } = entry.record;
        let labels = [("action", action.name()), ("result", outcome.name())];
        let description = "Response actions that were requested by a policy or user, or that expired, by action \
             and result.";
        counter_with("tiercel_agent_responses_total", description, &labels).increment(1);

        let can_summarize = receipt.is_none() && !outcome.has_effect();
        if can_summarize && self.summarize(&entry, now) {
            return;
        }
        self.enqueue(entry, receipt, now);
    }

    pub(super) fn set_budget_exhausted(&mut self, reason: String) {
        self.budget_alert_reason = Some(reason);
        self.queued.notify_one();
    }

    /// Adds a decision to its summary. Returns `false` if it's the first of its kind, in which case
    /// the caller must record it in full.
    fn summarize(&mut self, entry: &ResponseEntry, now: Instant) -> bool {
        let record = &entry.record;
        let mut key = SummaryKey {
            action: record.action,
            outcome: record.outcome,
            origin: entry.origin.clone(),
            cause: match &record.requester {
                Requester::Policy { rule } => rule.clone(),
                Requester::User { .. } => record.id.clone(),
            },
            detail: record.detail.clone(),
        };
        if self.summaries.len() >= SUMMARIES_MAX && !self.summaries.contains_key(&key) {
            key.origin.clear();
            key.cause.clear();
            key.detail.clear();
        }

        let Some(summary) = self.summaries.get_mut(&key) else {
            let summary = Summary {
                started_at: now,
                latest_repeat: None,
            };
            self.summaries.insert(key, summary);
            return false;
        };
        let previous_count = summary
            .latest_repeat
            .take()
            .map_or(0, |previous| previous.record.count);
        summary.latest_repeat.insert(entry.clone()).record.count = previous_count + 1;
        true
    }

    fn enqueue(&mut self, entry: ResponseEntry, receipt: Option<u64>, queued_at: Instant) {
        let record = &entry.record;
        info!(
            id = record.id,
            requester = record.requester.to_string(),
            "response: {}",
            record.describe().escape_debug()
        );

        if self.pending.len() < PENDING_MAX {
            self.pending.push(PendingRecord {
                entry,
                receipt,
                queued_at,
            });
            self.queued.notify_one();
        } else {
            let description = "Response records that were logged but not sent because the queue to detection \
                 was full.";
            counter("tiercel_agent_response_records_lost_total", description).increment(1);
        }
    }

    /// Removes and returns the records that are ready, with their receipts.
    pub(super) fn take(
        &mut self,
        release: Release,
        now: Instant,
    ) -> Vec<(ResponseEntry, Option<u64>)> {
        let is_expired = |_: &SummaryKey, summary: &mut Summary| {
            release == Release::All || now >= summary.started_at + SUMMARY_PERIOD
        };
        let expired = self.summaries.extract_if(.., is_expired);
        for entry in Vec::from_iter(expired.filter_map(|(_, summary)| summary.latest_repeat)) {
            self.enqueue(entry, None, now);
        }

        let is_ready = |pending: &mut PendingRecord| {
            release != Release::Overdue || now >= pending.queued_at + ALERT_WAIT_MAX
        };
        let ready = self.pending.extract_if(.., is_ready);
        ready
            .map(|pending| (pending.entry, pending.receipt))
            .collect()
    }

    pub(super) fn take_budget_alert(&mut self, context: &OutputContext) -> Option<Alert> {
        let reason = self.budget_alert_reason.take()?;
        let rule = InternalRule::ResponseBudgetExhausted;
        let message = format!(
            "{rule}: {reason}. Actions over this limit are dry runs. Check \
             for a misconfigured policy or an ongoing attack."
        );
        let fields = Vec::new();
        Some(internal_alert::alert(
            context,
            rule,
            Priority::Critical,
            &message,
            fields,
            now(),
        ))
    }
}

/// Builds the alert that describes a record, and attaches the record to it. Secrets in the record
/// are masked here. The alert is masked later, like any other alert.
pub(super) fn to_outgoing(
    ResponseEntry { mut record, origin }: ResponseEntry,
    context: &OutputContext,
    redactor: Option<&Redactor>,
) -> OutgoingAlert {
    let alert = to_alert(&record, origin, context);

    record.target = mask_secrets(&record.target, redactor);
    record.detail = mask_secrets(&record.detail, redactor);
    if let Requester::User { note, .. } = &mut record.requester {
        *note = mask_secrets(note, redactor);
    }
    OutgoingAlert {
        alert,
        response: Some(Box::new(record)),
    }
}

fn to_alert(record: &Record, origin: Origin, context: &OutputContext) -> Alert {
    let message = if record.outcome == Outcome::Expired {
        format!("Response ended: {}", record.describe())
    } else {
        format!("Response by {}: {}", record.requester, record.describe())
    };
    let rule = InternalRule::Response;
    let mut alert =
        internal_alert::alert(context, rule, Priority::Notice, &message, Vec::new(), now());

    alert.source = SOURCE.into();
    for (name, value) in record.fields() {
        alert.add_field(&name, value);
    }
    for (name, value) in origin {
        alert.add_field(&name, FieldValue::Text(value.into()));
    }
    alert
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_in_a_record_are_masked() {
        let command = "mysql --password=hunter2";
        let requester = Requester::User {
            author: "ada".to_owned(),
            note: command.to_owned(),
            incident: String::new(),
        };
        let record = Record {
            target: command.to_owned(),
            detail: command.to_owned(),
            ..Record::new("a1".to_owned(), Action::Kill, requester)
        };
        let entry = ResponseEntry {
            record,
            origin: Origin::new(),
        };

        let outgoing = to_outgoing(
            entry,
            &OutputContext::new("web-1".into(), jiff::tz::TimeZone::UTC),
            Some(&Redactor::default()),
        );
        let debug_output = format!("{:?}", outgoing.response.unwrap());
        assert!(
            debug_output.contains("mysql") && !debug_output.contains("hunter2"),
            "{debug_output}"
        );
    }

    #[test]
    fn rejection_flood_is_summarized_with_accurate_counts() {
        let start = Instant::now();
        let mut records = Records::default();
        for number in 0..10_000 {
            let rule = "Miner".to_owned();
            let record = Record {
                outcome: if number % 1_000 == 0 {
                    Outcome::Applied
                } else {
                    Outcome::Rejected
                },
                ..Record::new(number.to_string(), Action::Kill, Requester::Policy { rule })
            };
            let origin = [("container.name".to_owned(), (number % 500).to_string())].into();
            records.add(ResponseEntry { record, origin }, None, start);
        }

        assert_eq!(records.take(Release::Overdue, start), []);
        let taken = records.take(Release::Due, start + SUMMARY_PERIOD);
        let taken = Vec::from_iter(taken.into_iter().map(|(entry, _)| entry.record));
        assert_eq!(taken.iter().map(|record| record.count).sum::<u64>(), 10_000);
        assert_eq!(
            taken
                .iter()
                .filter(|record| record.outcome == Outcome::Applied)
                .count(),
            10
        );
        assert!(taken.len() <= 2 * (SUMMARIES_MAX + 1) + 10);
    }
}

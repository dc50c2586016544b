//! The records on their way to detection, which sends them as alerts.
//!
//! Overflow policy: decisions without an effect are summarised. The first of its kind is recorded at
//! once, and those that follow within a minute are one further record with their number.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tiercel_agent_host::clock::now;
use tiercel_agent_host::internal_alert;
use tiercel_agent_host::metrics::{counter, counter_with};
use tiercel_agent_journal::masked;
use tiercel_agent_uplink::Outgoing;
use tiercel_alert::{Alert, FieldValue, Priority, Redactor};
use tiercel_detection::OutputContext;
use tiercel_proto::response::{Action, Outcome, Record, Requester};
use tracing::info;

use super::messages::{Entry, Origin};

/// The rule and source of the alert that describes a record.
const RULE: &str = "Tiercel response";
const SOURCE: &str = "response";

const BUDGET_RULE: &str = "Tiercel response budget used up";

const SUMMARY_PERIOD: Duration = Duration::from_mins(1);

/// Limit for the kinds of decisions that are summarised separately. Beyond it, decisions of further
/// kinds share one summary if they have the same action and result.
const KINDS_MAX: usize = 128;

/// Limit for the records that wait for detection.
const WAITING_MAX: usize = 1_024;

/// A record waits at most this long for the alert that has caused it.
const ALERT_WAIT_MAX: Duration = Duration::from_secs(15);

/// What decisions must share to be summarised.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    action: Action,
    outcome: Outcome,
    origin: Origin,
    /// The rule of a policy, or the ID of a person's request.
    cause: String,
    detail: String,
}

#[derive(Debug)]
struct Summary {
    began_at: Instant,
    /// The latest of the repetitions, with their number as its count.
    repeated: Option<Entry>,
}

#[derive(Debug)]
struct Waiting {
    entry: Entry,
    receipt: Option<u64>,
    since: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Records {
    waiting: Vec<Waiting>,
    summaries: BTreeMap<Kind, Summary>,
    /// Which limit of the budget was reached. It is set until `take_budget_alert` raises the alert.
    used_up_budget: Option<String>,
}

/// Which records may leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Release {
    /// Only the records that have waited for `ALERT_WAIT_MAX`. This applies while alerts wait for
    /// their hashes: a record must follow its alert, because the cluster needs the incident first.
    Overdue,
    Due,
    /// The agent stops.
    All,
}

impl Records {
    pub(super) fn add(&mut self, entry: Entry, receipt: Option<u64>, now: Instant) {
        let Record {
            action, outcome, ..
        } = entry.record;
        let labels = [("action", action.name()), ("result", outcome.name())];
        let description = "Policy requests, user requests and expirations, by action and result.";
        counter_with("tiercel_agent_responses_total", description, &labels).increment(1);

        let is_routine = receipt.is_none() && !outcome.has_effect();
        if is_routine && self.summarise(&entry, now) {
            return;
        }
        self.enqueue(entry, receipt, now);
    }

    pub(super) fn add_used_up_budget(&mut self, reason: String) {
        self.used_up_budget = Some(reason);
    }

    /// Counts a decision in the summary of its kind. Returns false if the decision is the first of
    /// its kind, which the caller must record in full.
    fn summarise(&mut self, entry: &Entry, now: Instant) -> bool {
        let record = &entry.record;
        let mut kind = Kind {
            action: record.action,
            outcome: record.outcome,
            origin: entry.origin.clone(),
            cause: match &record.requester {
                Requester::Policy { rule } => rule.clone(),
                Requester::User { .. } => record.id.clone(),
            },
            detail: record.detail.clone(),
        };
        if self.summaries.len() >= KINDS_MAX && !self.summaries.contains_key(&kind) {
            kind.origin.clear();
            kind.cause.clear();
            kind.detail.clear();
        }

        let Some(summary) = self.summaries.get_mut(&kind) else {
            let summary = Summary {
                began_at: now,
                repeated: None,
            };
            self.summaries.insert(kind, summary);
            return false;
        };
        let earlier = summary.repeated.take().map_or(0, |it| it.record.count);
        summary.repeated.insert(entry.clone()).record.count = earlier + 1;
        true
    }

    fn enqueue(&mut self, entry: Entry, receipt: Option<u64>, since: Instant) {
        let record = &entry.record;
        info!(
            id = record.id,
            by = record.requester.to_string(),
            "response: {}",
            record.describe().escape_debug()
        );

        if self.waiting.len() < WAITING_MAX {
            self.waiting.push(Waiting {
                entry,
                receipt,
                since,
            });
        } else {
            let description =
                "Records of responses that were only logged, because detection took none.";
            counter("tiercel_agent_response_records_lost_total", description).increment(1);
        }
    }

    /// Removes the records that may leave, each with its receipt.
    pub(super) fn take(&mut self, release: Release, now: Instant) -> Vec<(Entry, Option<u64>)> {
        let is_over = |_: &Kind, summary: &mut Summary| {
            release == Release::All || now >= summary.began_at + SUMMARY_PERIOD
        };
        let ended = self.summaries.extract_if(.., is_over);
        for entry in Vec::from_iter(ended.filter_map(|(_, summary)| summary.repeated)) {
            self.enqueue(entry, None, now);
        }

        let may_leave =
            |it: &mut Waiting| release != Release::Overdue || now >= it.since + ALERT_WAIT_MAX;
        let leaving = self.waiting.extract_if(.., may_leave);
        leaving.map(|it| (it.entry, it.receipt)).collect()
    }

    pub(super) fn take_budget_alert(&mut self, context: &OutputContext) -> Option<Alert> {
        let reason = self.used_up_budget.take()?;
        let message = format!(
            "{BUDGET_RULE}: {reason}. Further actions are dry runs until the budget has room again. \
             Check whether a policy is wrong, or an attack goes on."
        );
        let fields = Vec::new();
        Some(internal_alert::alert(
            context,
            BUDGET_RULE,
            Priority::Critical,
            &message,
            fields,
            now(),
        ))
    }
}

/// Attaches a record to the alert that describes it. Secrets in the record are masked here; those
/// in the alert are masked later, as for any alert.
pub(super) fn to_outgoing(
    Entry { mut record, origin }: Entry,
    context: &OutputContext,
    redactor: Option<&Redactor>,
) -> Outgoing {
    let alert = to_alert(&record, origin, context);

    record.target = masked(&record.target, redactor);
    record.detail = masked(&record.detail, redactor);
    if let Requester::User { note, .. } = &mut record.requester {
        *note = masked(note, redactor);
    }
    Outgoing {
        alert,
        response: Some(Box::new(record)),
    }
}

fn to_alert(record: &Record, origin: Origin, context: &OutputContext) -> Alert {
    let message = format!("Response by {}: {}", record.requester, record.describe());
    let mut alert =
        internal_alert::alert(context, RULE, Priority::Notice, &message, Vec::new(), now());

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
        let entry = Entry {
            record,
            origin: Origin::new(),
        };

        let outgoing = to_outgoing(
            entry,
            &OutputContext::new("web-1".into(), jiff::tz::TimeZone::UTC),
            Some(&Redactor::default()),
        );
        let sent = format!("{:?}", outgoing.response.unwrap());
        assert!(
            sent.contains("mysql") && !sent.contains("hunter2"),
            "{sent}"
        );
    }

    #[test]
    fn flood_of_rejections_is_a_few_records_whose_counts_add_up() {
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
            records.add(Entry { record, origin }, None, start);
        }

        assert_eq!(records.take(Release::Overdue, start), []);
        let taken = records.take(Release::Due, start + SUMMARY_PERIOD);
        let taken = Vec::from_iter(taken.into_iter().map(|(entry, _)| entry.record));
        assert_eq!(taken.iter().map(|it| it.count).sum::<u64>(), 10_000);
        assert_eq!(
            taken
                .iter()
                .filter(|it| it.outcome == Outcome::Applied)
                .count(),
            10
        );
        assert!(taken.len() <= 2 * (KINDS_MAX + 1) + 10);
    }
}

//! Rate-limit summaries: alerts above the rate limit of their rule are counted and reported in one
//! notification.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tiercel_alert::{Priority, Text};
use tiercel_proto::AlertId;

use super::rate_limits::RateLimited;
use crate::policy::OTHER_RULES;
use crate::{HostAlerts, PendingFinding, RateLimitSummary, Sender, StoredAlert, UnixMillis};

/// Limit for open summaries. Agents send the rule names, so their number must be bounded.
const SUMMARIES_MAX: usize = 16_384;

/// Limit for hosts in a summary, at about 100 bytes each. Half of them are kept for the first host
/// of each sender, because senders can invent host names.
const HOSTS_MAX: usize = 100;
/// Number of alert IDs in a summary.
const SAMPLES_MAX: usize = 3;

/// Open summaries, one for each rule and receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct RateLimitSummaries {
    open: BTreeMap<(Text, Text), OpenSummary>,
    /// Index by end time.
    by_end: BTreeSet<(UnixMillis, Text, Text)>,
}

/// Rate-limited alerts of one rule for one receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OpenSummary {
    pub(crate) summary: RateLimitSummary,
    pub(crate) ends_at: UnixMillis,
}

impl RateLimitSummaries {
    /// Adds a finding to the summary of its rule for the receiver. `limited` is `None` if the
    /// finding is within the rate limits, but too much is pending for the receiver. Returns whether
    /// it is one of the samples.
    pub(crate) fn count(
        &mut self,
        receiver: &Text,
        finding: &PendingFinding,
        limited: Option<&RateLimited>,
        interval_ms: u64,
    ) -> bool {
        let alert = &finding.alert;
        let now = finding.received_at;
        let rule = limited.map_or(&alert.rule, |limited| &limited.summary_rule);
        let mut key = (rule.clone(), receiver.clone());

        // If there are too many summaries, further rules share one.
        if self.open.len() >= SUMMARIES_MAX && !self.open.contains_key(&key) {
            key.0 = OTHER_RULES.into();
        }

        let by_end = &mut self.by_end;
        let open_summary = self.open.entry(key).or_insert_with_key(|(rule, receiver)| {
            let ends_at = now.plus_ms(interval_ms);
            by_end.insert((ends_at, rule.clone(), receiver.clone()));
            OpenSummary {
                summary: RateLimitSummary::begin(rule, alert.priority, now),
                ends_at,
            }
        });

        // The summary shows whether there was a recent notification about the same resource.
        let is_notified = limited.is_some_and(|limited| limited.is_notified);
        open_summary
            .summary
            .add(alert, finding.alert_id, now, is_notified);
        open_summary.summary.samples.last() == Some(&finding.alert_id)
    }

    /// Returns the summaries whose interval has ended, with their receivers.
    pub(crate) fn finish(&mut self, now: UnixMillis) -> Vec<(Text, RateLimitSummary)> {
        let mut finished = Vec::new();
        while self
            .by_end
            .first()
            .is_some_and(|(ends_at, _, _)| *ends_at <= now)
        {
            let Some((_, rule, receiver)) = self.by_end.pop_first() else {
                break;
            };
            if let Some(open_summary) = self.open.remove(&(rule, receiver.clone())) {
                finished.push((receiver, open_summary.summary));
            }
        }
        finished
    }

    /// When the next summary ends.
    pub(crate) fn next_due(&self) -> Option<UnixMillis> {
        self.by_end.first().map(|(ends_at, _, _)| *ends_at)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&(Text, Text), &OpenSummary)> {
        self.open.iter()
    }
}

impl RateLimitSummary {
    pub(crate) fn begin(rule: &Text, priority: Priority, now: UnixMillis) -> Self {
        Self {
            rule: rule.clone(),
            priority,
            since: now,
            until: now,
            alerts: 0,
            hosts: BTreeMap::new(),
            alerts_of_other_hosts: 0,
            samples: Vec::new(),
            examples: Vec::new(),
        }
    }

    pub(crate) fn add(
        &mut self,
        alert: &StoredAlert,
        id: AlertId,
        now: UnixMillis,
        is_notified: bool,
    ) {
        self.priority = self.priority.min(alert.priority);
        self.until = now;
        self.alerts += 1;
        self.count_host(
            (alert.originator(), alert.hostname.clone()),
            HostAlerts {
                alerts: 1,
                is_notified,
            },
        );
        if self.samples.len() < SAMPLES_MAX {
            self.samples.push(id);
        }
    }

    /// Adds alerts without details.
    pub(crate) fn add_unseen(&mut self, alerts: u64) {
        self.alerts += alerts;
        self.alerts_of_other_hosts += alerts;
    }

    /// Merges a later summary of the same rule.
    pub(crate) fn merge(&mut self, later: Self) {
        self.priority = self.priority.min(later.priority);
        self.until = later.until;
        self.alerts += later.alerts;
        self.alerts_of_other_hosts += later.alerts_of_other_hosts;
        for (host, alerts) in later.hosts {
            self.count_host(host, alerts);
        }
        let room = SAMPLES_MAX - self.samples.len();
        self.samples.extend(later.samples.into_iter().take(room));
    }

    fn count_host(&mut self, host: (Sender, Text), later: HostAlerts) {
        let first_of_sender = (host.0.clone(), Text::default());
        let is_first = self
            .hosts
            .range(first_of_sender..)
            .next()
            .is_none_or(|((sender, _), _)| *sender != host.0);
        let hosts_max = if is_first { HOSTS_MAX } else { HOSTS_MAX / 2 };
        if self.hosts.len() >= hosts_max && !self.hosts.contains_key(&host) {
            self.alerts_of_other_hosts += later.alerts;
            return;
        }
        let known = self.hosts.entry(host).or_default();
        known.alerts += later.alerts;
        known.is_notified |= later.is_notified;
    }
}

//! The JSON form of a notification: a Falco-compatible alert, plus a `tiercel` object with cluster
//! metadata.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::{Value, json};
use tiercel_alert::{Alert, FieldValue, Priority, Text, Timestamp};
use tiercel_config::pluralize;
use tiercel_state::{
    Content, Finding, FindingGroup, FindingSpread, HostAlerts, IncidentThread, Notification,
    NotificationEvent, RateLimitSummary, Sender, UnixMillis, rfc3339,
};

/// The event source for synthetic alerts that represent a group or rate-limit summary.
const SOURCE: &str = "tiercel";

const SUMMARY_TAG: &str = "tiercel_rate_limit_summary";

const GROUP_TAG: &str = "tiercel_group";

/// The document's `tiercel` object.
#[derive(Debug, Serialize)]
struct Envelope<'a> {
    kind: &'static str,
    /// Stable across retries, so that receivers can deduplicate.
    notification_id: String,
    /// The number shown by the Receivers page and `tiercelctl dead-letters list`.
    notification_number: u64,
    receiver: &'a str,
    attempt: u32,
    possible_duplicate: bool,
    created_at: String,
    first_seen: String,
    last_seen: String,
    /// Number of alerts in this notification.
    alerts: u64,
    /// The incident's ID. For a group, this is the incident of the most severe finding.
    #[serde(skip_serializing_if = "Option::is_none")]
    incident: Option<String>,
    /// Set if the receiver uses one thread per incident group.
    #[serde(skip_serializing_if = "Option::is_none")]
    thread: Option<Value>,
    #[serde(flatten)]
    content: EnvelopeContent<'a>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum EnvelopeContent<'a> {
    Finding {
        alert_id: String,
        fingerprint: String,
        /// The finding's workload or host.
        resource: String,
        /// The number of duplicates in the deduplication window as of this attempt.
        duplicates: u64,
        /// The number of alerts suppressed since the finding's last notification.
        suppressed_before: u64,
        sender: Value,
    },
    Change {
        change: Value,
    },
    RateLimitSummary {
        samples: Vec<String>,
    },
    Group {
        /// Labels that the findings have in common.
        group: BTreeMap<String, String>,
        findings: Vec<GroupEntry<'a>>,
        /// The IDs of all the findings' incidents.
        incidents: Vec<String>,
        /// The number of additional findings that aren't listed.
        omitted: u64,
    },
}

/// A set of findings within a group that differ only by resource.
#[derive(Debug, Serialize)]
struct GroupEntry<'a> {
    rule: &'a str,
    priority: &'static str,
    resources: Vec<&'a str>,
    /// Full details for one of the findings. Only a limited number of entries include an example.
    #[serde(flatten)]
    example: Option<Example>,
}

#[derive(Debug, Serialize)]
struct Example {
    alert_id: String,
    incident: Option<String>,
    fingerprint: String,
    resource: String,
    received_at: String,
    duplicates: u64,
    suppressed_before: u64,
    sender: Value,
    /// The alert in Falco's JSON format.
    alert: Value,
}

/// The parts of an [`Envelope`] that depend on the kind of notification.
struct ContentParts<'a> {
    kind: &'static str,
    first_seen: UnixMillis,
    last_seen: UnixMillis,
    alerts: u64,
    content: EnvelopeContent<'a>,
}

/// Per-rule totals within a group.
struct RuleTotals<'a> {
    priority: Priority,
    findings: u64,
    resources: BTreeSet<&'a str>,
}

/// Returns the key that identifies this message to the receiver.
pub(crate) fn key(notification: &Notification) -> String {
    match &notification.content {
        Content::Finding(_) | Content::Group(_) => notification.message.to_string(),
        // Include the hour. Summaries are never resolved, so with a constant key the service would
        // treat all of a rule's later summaries as repeats of the first one.
        Content::RateLimitSummary(summary) => format!(
            "rate limit {} {}",
            summary.since.timestamp().strftime("%Y-%m-%dT%H"),
            summary.rule
        ),
    }
}

/// Renders the document as one line.
pub(crate) fn render(notification: &Notification) -> String {
    let alert = as_alert(notification);
    alert.document_with(envelope(notification)).to_line()
}

pub(crate) fn to_value(notification: &Notification) -> Value {
    let alert = as_alert(notification);
    alert.document_with(envelope(notification)).to_value()
}

/// Returns a finding's alert, or a synthetic alert for a group or summary.
pub(crate) fn as_alert(notification: &Notification) -> Cow<'_, Alert> {
    match &notification.content {
        Content::Finding(finding) => Cow::Borrowed(&finding.alert),
        Content::RateLimitSummary(summary) => Cow::Owned(summary_alert(summary)),
        Content::Group(group) => Cow::Owned(group_alert(group)),
    }
}

fn envelope(notification: &Notification) -> Envelope<'_> {
    tiercel_panic::plant("rendering", notification);

    let mut parts = match &notification.content {
        Content::Finding(finding) => finding_content(finding),
        Content::RateLimitSummary(summary) => summary_content(summary),
        Content::Group(group) => group_content(group),
    };
    if let NotificationEvent::Changed(change) = &notification.event {
        let change = json!({
            "status": change.status.name(),
            "assignee": change.assignee.as_deref(),
            "classification": change.classification.map(|verdict| verdict.name()),
            "by": change.by.as_deref(),
            "note": &*change.note,
        });
        parts.kind = "incident_change";
        parts.alerts = 0;
        parts.content = EnvelopeContent::Change { change };
    }

    Envelope {
        kind: parts.kind,
        notification_id: notification.key.to_string(),
        notification_number: notification.id.0,
        receiver: &notification.receiver,
        attempt: notification.attempt,
        possible_duplicate: notification.possible_duplicate,
        created_at: rfc3339(notification.created_at),
        first_seen: rfc3339(parts.first_seen),
        last_seen: rfc3339(parts.last_seen),
        alerts: parts.alerts,
        incident: incident_id(&notification.content),
        thread: notification.incident.as_ref().map(thread_json),
        content: parts.content,
    }
}

fn incident_id(content: &Content) -> Option<String> {
    let id = match content {
        Content::Finding(finding) => finding.incident,
        Content::Group(group) => group
            .spreads
            .iter()
            .find_map(|spread| spread.example.as_ref()?.incident),
        Content::RateLimitSummary(_) => None,
    };
    id.map(|id| id.to_string())
}

fn thread_json(thread: &IncidentThread) -> Value {
    json!({
        "name": thread.incident.origin.to_string(),
        "findings": thread.incident.finding_count(),
        "reply": thread.is_reply,
    })
}

fn finding_content(finding: &Finding) -> ContentParts<'_> {
    let content = EnvelopeContent::Finding {
        alert_id: finding.alert_id.to_string(),
        fingerprint: finding.fingerprint.to_string(),
        resource: finding.resource.to_string(),
        duplicates: finding.duplicates,
        suppressed_before: finding.suppressed_before,
        sender: sender_json(&finding.sender),
    };

    ContentParts {
        kind: "alert",
        first_seen: finding.received_at,
        last_seen: finding.last_alert_at,
        alerts: 1 + finding.duplicates,
        content,
    }
}

fn summary_content(summary: &RateLimitSummary) -> ContentParts<'_> {
    let samples = summary.samples.iter().map(ToString::to_string).collect();
    ContentParts {
        kind: "rate_limit_summary",
        first_seen: summary.since,
        last_seen: summary.until,
        alerts: summary.alerts,
        content: EnvelopeContent::RateLimitSummary { samples },
    }
}

fn group_content(group: &FindingGroup) -> ContentParts<'_> {
    // Count one alert per finding, plus duplicates. Duplicate counts are only known for the example
    // findings.
    let duplicates = group
        .spreads
        .iter()
        .filter_map(|spread| spread.example.as_ref())
        .map(|finding| finding.duplicates);
    let alerts = group.finding_count() + duplicates.sum::<u64>();

    let content = EnvelopeContent::Group {
        group: group
            .labels
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect(),
        findings: group.spreads.iter().map(group_entry).collect(),
        incidents: group.incidents.iter().map(ToString::to_string).collect(),
        omitted: group.omitted,
    };

    ContentParts {
        kind: "group",
        first_seen: group.since,
        last_seen: group.until,
        alerts,
        content,
    }
}

fn group_entry(spread: &FindingSpread) -> GroupEntry<'_> {
    GroupEntry {
        rule: &spread.rule,
        priority: spread.priority.name(),
        resources: spread
            .resources
            .keys()
            .map(|resource| &**resource)
            .collect(),
        example: spread.example.as_ref().map(example),
    }
}

fn example(finding: &Finding) -> Example {
    Example {
        alert_id: finding.alert_id.to_string(),
        incident: finding.incident.map(|id| id.to_string()),
        fingerprint: finding.fingerprint.to_string(),
        resource: finding.resource.to_string(),
        received_at: rfc3339(finding.received_at),
        duplicates: finding.duplicates,
        suppressed_before: finding.suppressed_before,
        sender: sender_json(&finding.sender),
        alert: finding.alert.to_falco_value(),
    }
}

/// Describes the sender, which is authenticated. The alert's own contents, including its hostname,
/// are self-reported.
fn sender_json(sender: &Sender) -> Value {
    json!({"kind": sender.kind.name(), "name": &*sender.name})
}

/// Synthesizes an alert for a group, for integrations that only understand Falco's format.
fn group_alert(group: &FindingGroup) -> Alert {
    let time = Timestamp(group.until.0.saturating_mul(1_000_000));
    let labels = group
        .labels
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect::<Vec<_>>()
        .join(" ");
    let resources = join_names(group.resources().into_iter().map(|resource| &**resource));

    let timestamp = group.until.timestamp().strftime("%H:%M:%S.%9f");
    let findings = group.finding_count();
    let output = format!(
        "{timestamp}: {} {} ({}) {labels}{}",
        group.priority.name(),
        pluralize(findings, "finding"),
        list_rules(group),
        quote_examples(group),
    );

    Alert {
        time,
        rule: group.rule().into(),
        priority: group.priority,
        source: SOURCE.into(),
        hostname: group_hostname(group),
        output: output.into(),
        fields: vec![
            ("evt.time".into(), FieldValue::Unsigned(time.0)),
            (
                "tiercel.group.findings".into(),
                FieldValue::Unsigned(findings),
            ),
            (
                "tiercel.group.labels".into(),
                FieldValue::Text(labels.into()),
            ),
            (
                "tiercel.group.resources".into(),
                FieldValue::Text(resources.into()),
            ),
        ],
        tags: [GROUP_TAG.into()].into(),
        processes: Vec::new(),
    }
}

/// Lists a group's rules, most severe first, in the form `RULE: 3 on web-1, web-2`.
fn list_rules(group: &FindingGroup) -> String {
    // A rule can appear in more than one `FindingSpread`.
    let mut by_rule: BTreeMap<&str, RuleTotals<'_>> = BTreeMap::new();
    for spread in &group.spreads {
        let total = by_rule.entry(&spread.rule).or_insert_with(|| RuleTotals {
            priority: spread.priority,
            findings: 0,
            resources: BTreeSet::new(),
        });
        let resources = spread.resources.keys().map(|resource| &**resource);
        total.findings += spread.resources.values().sum::<u64>();
        total.resources.extend(resources);
    }

    // As in syslog, lower values are more severe.
    let mut rules: Vec<_> = by_rule.into_iter().collect();
    rules.sort_by_key(|(_, total)| total.priority);
    let entries: Vec<String> = rules
        .into_iter()
        .map(|(rule, total)| {
            format!(
                "{rule}: {} on {}",
                total.findings,
                join_names(total.resources)
            )
        })
        .collect();

    let list = entries.join(", ");
    match group.omitted {
        0 => list,
        omitted => format!("{list}, and {omitted} more"),
    }
}

/// The maximum number of alert outputs to quote for a group.
const EXAMPLES_MAX: usize = 5;

/// Returns a suffix that quotes the group's first few alerts.
fn quote_examples(group: &FindingGroup) -> String {
    // The findings in a `FindingSpread` differ only by resource, so one example is enough.
    // `group.spreads` is already sorted by severity.
    let examples: Vec<_> = group
        .spreads
        .iter()
        .filter_map(|spread| Some(spread.example.as_ref()?.alert.message()))
        .take(EXAMPLES_MAX)
        .collect();

    match examples.len() {
        0 => String::new(),
        shown if shown == group.spreads.len() => format!(": {}", examples.join("\n")),
        _ => format!(", for example: {}", examples.join("\n")),
    }
}

/// Returns the hostname if the group covers a single resource on a single host, or an empty string
/// otherwise.
fn group_hostname(group: &FindingGroup) -> Text {
    let mut hosts = group
        .spreads
        .iter()
        .filter_map(|spread| Some(&spread.example.as_ref()?.alert.hostname));
    let first = hosts.next().cloned().unwrap_or_default();

    let is_one_host =
        group.omitted == 0 && group.resources().len() == 1 && hosts.all(|host| *host == first);
    if is_one_host { first } else { "".into() }
}

/// The maximum number of resources to list in human-readable text. The `tiercel` object includes
/// all of them.
const LISTED_RESOURCES_MAX: usize = 30;

/// Joins names with commas, truncating long lists with a suffix such as `and 12 more`.
pub(super) fn join_names<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let mut names = names.into_iter();
    let listed: Vec<&str> = names.by_ref().take(LISTED_RESOURCES_MAX).collect();
    let list = listed.join(", ");
    match names.count() {
        0 => list,
        more => format!("{list} and {more} more"),
    }
}

/// Synthesizes an alert for a rate-limit summary, using the rule and priority of the rate-limited
/// alerts.
fn summary_alert(summary: &RateLimitSummary) -> Alert {
    let time = Timestamp(summary.until.0.saturating_mul(1_000_000));
    let hosts = summary.hosts.len();
    let text = format!(
        "{} for rule \"{}\" on {}{} between {} and {} exceeded the rate limit (hosts={})",
        pluralize(summary.alerts, "alert"),
        summary.rule,
        at_least_prefix(summary),
        pluralize(hosts, "host"),
        rfc3339(summary.since),
        rfc3339(summary.until),
        top_hosts(summary),
    );
    let timestamp = summary.until.timestamp().strftime("%H:%M:%S.%9f");

    Alert {
        time,
        rule: summary.rule.clone(),
        priority: summary.priority,
        source: SOURCE.into(),
        hostname: summary_hostname(summary),
        output: format!("{timestamp}: {} {text}", summary.priority.name()).into(),
        fields: vec![
            ("evt.time".into(), FieldValue::Unsigned(time.0)),
            (
                "tiercel.rate_limit.alerts".into(),
                FieldValue::Unsigned(summary.alerts),
            ),
            (
                "tiercel.rate_limit.hosts".into(),
                FieldValue::Text(top_hosts(summary).into()),
            ),
            (
                "tiercel.rate_limit.since".into(),
                FieldValue::Text(rfc3339(summary.since).into()),
            ),
            (
                "tiercel.rate_limit.until".into(),
                FieldValue::Text(rfc3339(summary.until).into()),
            ),
        ],
        tags: [SUMMARY_TAG.into()].into(),
        processes: Vec::new(),
    }
}

/// The maximum number of hosts to list in a rate-limit summary.
const LISTED_HOSTS_MAX: usize = 10;

/// Lists a rate-limit summary's hosts and alert counts, as in `web-2:1200 web-1:34`.
///
/// Hosts are picked round-robin across senders, so one sender can't crowd out the others by
/// spoofing hostnames.
pub(super) fn top_hosts(summary: &RateLimitSummary) -> String {
    // Prioritize hosts that haven't had a recent notification of their own, then sort by alert
    // count.
    let order = |host: &HostAlerts| (host.has_recent_notification, Reverse(host.alerts));

    // Rank each sender's hosts separately.
    let mut hosts: Vec<_> = summary.hosts.iter().collect();
    hosts.sort_by_key(|((sender, _), host)| (sender, order(host)));
    let by_sender = hosts.chunk_by(|((left, _), _), ((right, _), _)| left == right);
    let mut ranked: Vec<_> = by_sender
        .flat_map(|hosts| hosts.iter().enumerate())
        .collect();
    ranked.sort_by_key(|(rank, (_, host))| (*rank, order(host)));

    let entries = ranked
        .iter()
        .take(LISTED_HOSTS_MAX)
        .map(|(_, ((_, name), host))| format!("{name}:{}", host.alerts));
    let list = entries.collect::<Vec<_>>().join(" ");

    match hosts.len().saturating_sub(LISTED_HOSTS_MAX) {
        0 => list,
        rest => format!("{list} and {}{rest} more", at_least_prefix(summary)),
    }
}

/// Returns "at least " if the summary couldn't track every host.
fn at_least_prefix(summary: &RateLimitSummary) -> &'static str {
    if summary.other_host_alerts == 0 {
        ""
    } else {
        "at least "
    }
}

/// Returns the hostname if all of the summary's alerts are from one host, or an empty string
/// otherwise.
fn summary_hostname(summary: &RateLimitSummary) -> Text {
    let mut names = summary.hosts.keys().map(|(_, name)| name);
    match (names.next(), names.next()) {
        (Some(name), None) if summary.other_host_alerts == 0 => name.clone(),
        (Some(_), _) | (None, _) => "".into(),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;
    use crate::examples;

    #[track_caller]
    fn check(notification: &Notification, expected: Expect) {
        let line = render(notification);
        assert!(!line.contains('\n'));
        let document: serde_json::Value = serde_json::from_str(&line).unwrap();
        expected.assert_eq(&serde_json::to_string_pretty(&document).unwrap());
    }

    #[test]
    fn renders_finding_as_falco_alert() {
        check(
            &examples::finding(),
            expect![[r#"
                {
                  "hostname": "web-1",
                  "output": "10:33:53.419063181: Warning Sensitive file opened (file=/etc/shadow)",
                  "output_fields": {
                    "container.id": "host",
                    "fd.name": "/etc/shadow",
                    "k8s.ns.name": null,
                    "user.loginuid": 1000
                  },
                  "priority": "Warning",
                  "rule": "Read sensitive file",
                  "source": "syscall",
                  "tags": [
                    "T1555",
                    "host"
                  ],
                  "time": "2026-11-23T10:33:53.419063181Z",
                  "tiercel": {
                    "kind": "alert",
                    "notification_id": "00000000-0000-0000-0000-000000001234",
                    "notification_number": 7,
                    "receiver": "pager",
                    "attempt": 2,
                    "possible_duplicate": true,
                    "created_at": "2026-11-23T10:33:54.000Z",
                    "first_seen": "2026-11-23T10:33:53.500Z",
                    "last_seen": "2026-11-23T10:33:53.900Z",
                    "alerts": 5,
                    "incident": "5Dw8mHX2wYZfADG6WaEB0l-3-1-1",
                    "alert_id": "5Dw8mHX2wYZfADG6WaEB0l-3-1-42",
                    "fingerprint": "0000000000000000000000000000feed",
                    "resource": "web-1",
                    "duplicates": 4,
                    "suppressed_before": 1,
                    "sender": {
                      "kind": "agent",
                      "name": "web-1"
                    }
                  }
                }"#]],
        );
    }

    /// Summaries must also work with integrations that only understand Falco's format.
    #[test]
    fn renders_summary_as_falco_alert() {
        check(
            &examples::summary(),
            expect![[r#"
            {
              "hostname": "",
              "output": "10:33:50.250000000: Warning 1234 alerts for rule \"Read sensitive file\" on 2 hosts between 2026-11-23T10:33:20.000Z and 2026-11-23T10:33:50.250Z exceeded the rate limit (hosts=web-2:1200 web-1:34)",
              "output_fields": {
                "evt.time": 1795430030250000000,
                "tiercel.rate_limit.alerts": 1234,
                "tiercel.rate_limit.hosts": "web-2:1200 web-1:34",
                "tiercel.rate_limit.since": "2026-11-23T10:33:20.000Z",
                "tiercel.rate_limit.until": "2026-11-23T10:33:50.250Z"
              },
              "priority": "Warning",
              "rule": "Read sensitive file",
              "source": "tiercel",
              "tags": [
                "tiercel_rate_limit_summary"
              ],
              "time": "2026-11-23T10:33:50.250000000Z",
              "tiercel": {
                "kind": "rate_limit_summary",
                "notification_id": "00000000-0000-0000-0000-000000001234",
                "notification_number": 7,
                "receiver": "pager",
                "attempt": 2,
                "possible_duplicate": true,
                "created_at": "2026-11-23T10:33:54.000Z",
                "first_seen": "2026-11-23T10:33:20.000Z",
                "last_seen": "2026-11-23T10:33:50.250Z",
                "alerts": 1234,
                "samples": [
                  "5Dw8mHX2wYZfADG6WaEB0l-3-1-1",
                  "5Dw8mHX2wYZfADG6WaEB0l-3-1-2"
                ]
              }
            }"#]],
        );
    }

    /// The example lists two findings and omits seven. Those nine findings plus the first finding's
    /// four duplicates make 13 alerts.
    #[test]
    fn renders_group_as_falco_alert_with_findings() {
        check(
            &examples::group(),
            expect![[r#"
                {
                  "hostname": "",
                  "output": "10:33:53.900000000: Warning 9 findings (Read sensitive file: 2 on web-1, web-2, and 7 more) hostname=web-1: Sensitive file opened (file=/etc/shadow)",
                  "output_fields": {
                    "evt.time": 1795430033900000000,
                    "tiercel.group.findings": 9,
                    "tiercel.group.labels": "hostname=web-1",
                    "tiercel.group.resources": "web-1, web-2"
                  },
                  "priority": "Warning",
                  "rule": "Read sensitive file",
                  "source": "tiercel",
                  "tags": [
                    "tiercel_group"
                  ],
                  "time": "2026-11-23T10:33:53.900000000Z",
                  "tiercel": {
                    "kind": "group",
                    "notification_id": "00000000-0000-0000-0000-000000001234",
                    "notification_number": 7,
                    "receiver": "pager",
                    "attempt": 2,
                    "possible_duplicate": true,
                    "created_at": "2026-11-23T10:33:54.000Z",
                    "first_seen": "2026-11-23T10:33:53.500Z",
                    "last_seen": "2026-11-23T10:33:53.900Z",
                    "alerts": 13,
                    "incident": "5Dw8mHX2wYZfADG6WaEB0l-3-1-1",
                    "group": {
                      "hostname": "web-1"
                    },
                    "findings": [
                      {
                        "rule": "Read sensitive file",
                        "priority": "Warning",
                        "resources": [
                          "web-1",
                          "web-2"
                        ],
                        "alert_id": "5Dw8mHX2wYZfADG6WaEB0l-3-1-1",
                        "incident": "5Dw8mHX2wYZfADG6WaEB0l-3-1-1",
                        "fingerprint": "0000000000000000000000000000feed",
                        "resource": "web-1",
                        "received_at": "2026-11-23T10:33:53.500Z",
                        "duplicates": 4,
                        "suppressed_before": 1,
                        "sender": {
                          "kind": "agent",
                          "name": "web-1"
                        },
                        "alert": {
                          "hostname": "web-1",
                          "output": "10:33:53.419063181: Warning Sensitive file opened (file=/etc/shadow)",
                          "output_fields": {
                            "container.id": "host",
                            "fd.name": "/etc/shadow",
                            "k8s.ns.name": null,
                            "user.loginuid": 1000
                          },
                          "priority": "Warning",
                          "rule": "Read sensitive file",
                          "source": "syscall",
                          "tags": [
                            "T1555",
                            "host"
                          ],
                          "time": "2026-11-23T10:33:53.419063181Z"
                        }
                      }
                    ],
                    "incidents": [
                      "5Dw8mHX2wYZfADG6WaEB0l-3-1-1",
                      "5Dw8mHX2wYZfADG6WaEB0l-3-1-2"
                    ],
                    "omitted": 7
                  }
                }"#]],
        );
    }

    #[test]
    fn summary_lists_hosts_from_every_sender() {
        let Content::RateLimitSummary(mut summary) = examples::summary().content else {
            unreachable!()
        };
        let host = |sender: &str, name: String, alerts, has_recent_notification| {
            (
                (examples::agent(sender), name.into()),
                HostAlerts {
                    alerts,
                    has_recent_notification,
                },
            )
        };

        // One sender spoofs 50 hosts with about 900 alerts each. Three others each have one
        // already-notified host with about 100 alerts, and `db-1` has a single alert.
        summary.hosts = (0..50)
            .map(|n| host("noisy", format!("invented-{n:02}"), 900 - n, false))
            .collect();
        summary
            .hosts
            .extend((1..=3).map(|n| host(&format!("web-{n}"), format!("web-{n}"), 100 + n, true)));
        summary
            .hosts
            .extend([host("db-1", "db-1".to_owned(), 1, false)]);

        // Every sender's first host precedes the second spoofed host. Within that first round,
        // unnotified hosts come first, and ties are broken by alert count.
        let expected =
            "invented-00:900 db-1:1 web-3:103 web-2:102 web-1:101 invented-01:899 invented-02:898";
        assert!(
            top_hosts(&summary).starts_with(expected),
            "{}",
            top_hosts(&summary)
        );

        // Only 10 of the 54 hosts are listed. If some hosts are untracked, 44 is just a lower
        // bound.
        assert!(top_hosts(&summary).ends_with(" and 44 more"));
        summary.other_host_alerts = 7;
        assert!(top_hosts(&summary).ends_with(" and at least 44 more"));

        // A multi-host summary has no hostname.
        assert_eq!(&*summary_hostname(&summary), "");
    }
}

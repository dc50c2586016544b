//! The JSON document of a notification: the keys of Falco, which other programs read, and an object `tiercel` with what the
//! cluster adds.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::{Value, json};
use tiercel_alert::{Alert, FieldValue, Priority, Text, Timestamp};
use tiercel_state::{
    Content, Finding, FindingGroup, FindingSpread, HostAlerts, IncidentThread, Notification,
    RateLimitSummary, Sender, UnixMillis, rfc3339,
};

/// Event source of groups and summaries.
const SOURCE: &str = "tiercel";

const SUMMARY_TAG: &str = "tiercel_rate_limit_summary";

/// Starts the key of a message about a group.
pub const GROUP_KEY_PREFIX: &str = "group ";

const GROUP_TAG: &str = "tiercel_group";

/// The object `tiercel`.
#[derive(Debug, Serialize)]
struct Envelope<'a> {
    kind: &'static str,
    /// The same for all attempts, so that receivers can recognise duplicates.
    notification_id: String,
    /// The number in `tiercelctl notifications list`.
    notification_number: u64,
    receiver: &'a str,
    attempt: u32,
    possible_duplicate: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    without_quorum: bool,
    created_at: String,
    first_seen: String,
    last_seen: String,
    /// Number of alerts in this notification.
    alerts: u64,
    /// For receivers that get one thread for an incident.
    #[serde(skip_serializing_if = "Option::is_none")]
    incident: Option<Value>,
    #[serde(flatten)]
    content: EnvelopeContent<'a>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum EnvelopeContent<'a> {
    Finding {
        alert_id: String,
        fingerprint: String,
        /// Where it happened.
        resource: String,
        /// Duplicates within the deduplication window, until this attempt.
        duplicates: u64,
        /// Alerts of this finding since its last notification that were suppressed.
        suppressed_before: u64,
        sender: Value,
    },
    RateLimitSummary {
        samples: Vec<String>,
    },
    Group {
        /// Labels that the findings have in common.
        group: BTreeMap<String, String>,
        findings: Vec<GroupMember<'a>>,
        /// Further findings, which are only counted.
        omitted: u64,
    },
}

/// Findings of a group that differ only in their resources.
#[derive(Debug, Serialize)]
struct GroupMember<'a> {
    rule: &'a str,
    priority: &'static str,
    resources: Vec<&'a str>,
    /// One of the findings; absent beyond a limit.
    #[serde(flatten)]
    example: Option<Example>,
}

#[derive(Debug, Serialize)]
struct Example {
    alert_id: String,
    fingerprint: String,
    resource: String,
    received_at: String,
    duplicates: u64,
    suppressed_before: u64,
    sender: Value,
    /// The alert as Falco prints it.
    alert: Value,
}

/// Identifies the thread, finding, group or rule of a notification for its receiver.
pub(crate) fn key(notification: &Notification) -> String {
    if let Some(thread) = &notification.incident {
        return thread.root.to_string();
    }
    match &notification.content {
        Content::Finding(finding) => finding.fingerprint.to_string(),
        // Nothing resolves a summary, so its incident would swallow those of all later storms.
        Content::RateLimitSummary(summary) => format!(
            "rate limit {} {}",
            &rfc3339(summary.since)[..13],
            summary.rule
        ),
        Content::Group(group) => format!("{GROUP_KEY_PREFIX}{}", group.key),
    }
}

/// Renders the document as one line.
pub(crate) fn render(notification: &Notification) -> String {
    as_alert(notification).to_json_with(&envelope(notification))
}

/// Returns the alert of a finding, or an alert that summarises several.
pub(crate) fn as_alert(notification: &Notification) -> Cow<'_, Alert> {
    match &notification.content {
        Content::Finding(finding) => Cow::Borrowed(&finding.alert),
        Content::RateLimitSummary(summary) => Cow::Owned(summary_alert(summary)),
        Content::Group(group) => Cow::Owned(group_alert(group)),
    }
}

fn envelope(notification: &Notification) -> Envelope<'_> {
    let (kind, first_seen, last_seen, alerts, content) = match &notification.content {
        Content::Finding(finding) => finding_content(finding),
        Content::RateLimitSummary(summary) => summary_content(summary),
        Content::Group(group) => group_content(group),
    };
    Envelope {
        kind,
        notification_id: notification.key.to_string(),
        notification_number: notification.id.0,
        receiver: &notification.receiver,
        attempt: notification.attempt,
        possible_duplicate: notification.possible_duplicate,
        without_quorum: notification.without_quorum,
        created_at: rfc3339(notification.created_at),
        first_seen: rfc3339(first_seen),
        last_seen: rfc3339(last_seen),
        alerts,
        incident: notification.incident.as_ref().map(|IncidentThread { record, is_reply, .. }| {
            json!({"id": record.id.to_string(), "name": &*record.name, "findings": record.findings.len(), "reply": is_reply})
        }),
        content,
    }
}

fn finding_content(
    finding: &Finding,
) -> (
    &'static str,
    UnixMillis,
    UnixMillis,
    u64,
    EnvelopeContent<'_>,
) {
    let content = EnvelopeContent::Finding {
        alert_id: finding.alert_id.to_string(),
        fingerprint: finding.fingerprint.to_string(),
        resource: finding.resource.to_string(),
        duplicates: finding.duplicates,
        suppressed_before: finding.suppressed_before,
        sender: sender_json(&finding.sender),
    };
    (
        "alert",
        finding.received_at,
        finding.last_at,
        1 + finding.duplicates,
        content,
    )
}

fn summary_content(
    summary: &RateLimitSummary,
) -> (
    &'static str,
    UnixMillis,
    UnixMillis,
    u64,
    EnvelopeContent<'_>,
) {
    let samples = summary.samples.iter().map(ToString::to_string).collect();
    (
        "rate_limit_summary",
        summary.since,
        summary.until,
        summary.alerts,
        EnvelopeContent::RateLimitSummary { samples },
    )
}

fn group_content(
    group: &FindingGroup,
) -> (
    &'static str,
    UnixMillis,
    UnixMillis,
    u64,
    EnvelopeContent<'_>,
) {
    let duplicates = group
        .spreads
        .iter()
        .filter_map(|spread| spread.example.as_ref())
        .map(|finding| finding.duplicates);
    let alerts = group.findings_len() + duplicates.sum::<u64>();
    let content = EnvelopeContent::Group {
        group: group
            .labels
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect(),
        findings: group.spreads.iter().map(group_member).collect(),
        omitted: group.omitted,
    };
    ("group", group.since, group.until, alerts, content)
}

fn group_member(spread: &FindingSpread) -> GroupMember<'_> {
    GroupMember {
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
        fingerprint: finding.fingerprint.to_string(),
        resource: finding.resource.to_string(),
        received_at: rfc3339(finding.received_at),
        duplicates: finding.duplicates,
        suppressed_before: finding.suppressed_before,
        sender: sender_json(&finding.sender),
        alert: serde_json::from_str(&finding.alert.to_falco_json())
            .expect("an alert prints as JSON"),
    }
}

/// The sender as the cluster knows it. Everything else in an alert is what the sender says.
fn sender_json(sender: &Sender) -> Value {
    json!({"kind": sender.kind.name(), "name": &*sender.name})
}

/// A group as an alert, for programs that read only the keys of Falco.
fn group_alert(group: &FindingGroup) -> Alert {
    let time = Timestamp(group.until.0.saturating_mul(1_000_000));
    let labels = group
        .labels
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect::<Vec<_>>()
        .join(" ");
    let mut rules: BTreeMap<&str, (Priority, u64, BTreeSet<&str>)> = BTreeMap::new();
    for spread in &group.spreads {
        let first = || (spread.priority, 0, BTreeSet::new());
        let (_, findings, resources) = rules.entry(&spread.rule).or_insert_with(first);
        *findings += spread.resources.values().sum::<u64>();
        resources.extend(spread.resources.keys().map(|resource| &**resource));
    }
    let mut rules: Vec<_> = rules.into_iter().collect();
    rules.sort_by_key(|(_, (priority, _, _))| *priority);
    let named: Vec<String> = rules
        .into_iter()
        .map(|(rule, (_, findings, on))| format!("{rule}: {findings} on {}", names(on)))
        .collect();
    let omitted = if group.omitted == 0 {
        String::new()
    } else {
        format!(", and {} more", group.omitted)
    };
    // What happened is the same on all resources of a spread. The first is the most severe.
    let examples = group
        .spreads
        .iter()
        .filter_map(|spread| Some(spread.example.as_ref()?.alert.message()));
    let examples = examples.take(EXAMPLES_MAX).collect::<Vec<_>>();
    let message = match examples.len() {
        0 => String::new(),
        shown if shown == group.spreads.len() => format!(": {}", examples.join("\n")),
        _ => format!(", for example: {}", examples.join("\n")),
    };
    let resources = group.resources();
    let mut hosts = group
        .spreads
        .iter()
        .filter_map(|spread| Some(&spread.example.as_ref()?.alert.hostname));
    let first = hosts.next().cloned().unwrap_or_default();
    let is_one_host =
        group.omitted == 0 && resources.len() == 1 && hosts.all(|host| *host == first);
    let moment = group.until.timestamp().strftime("%H:%M:%S.%9f");
    let priority = group.priority;
    let findings = group.findings_len();
    let named = named.join(", ");
    Alert {
        time,
        rule: group.rule().into(),
        priority,
        source: SOURCE.into(),
        hostname: if is_one_host { first } else { "".into() },
        output: format!(
            "{moment}: {} {findings} findings ({named}{omitted}) {labels}{message}",
            priority.name()
        )
        .into(),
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
                FieldValue::Text(names(resources.into_iter().map(|it| &**it)).into()),
            ),
        ],
        tags: [GROUP_TAG.into()].into(),
        processes: Vec::new(),
    }
}

/// Outputs that the text of a group quotes.
const EXAMPLES_MAX: usize = 5;

/// Resources that a text names. The document contains all.
const RESOURCES_NAMED_MAX: usize = 30;

pub(super) fn names<'a>(resources: impl IntoIterator<Item = &'a str>) -> String {
    let mut resources = resources.into_iter();
    let named: Vec<&str> = resources.by_ref().take(RESOURCES_NAMED_MAX).collect();
    let named = named.join(", ");
    match resources.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// A summary as an alert, with the rule and priority of its alerts.
fn summary_alert(summary: &RateLimitSummary) -> Alert {
    let time = Timestamp(summary.until.0.saturating_mul(1_000_000));
    let hosts = summary.hosts.len();
    let text = format!(
        "{} alerts of rule \"{}\" on {}{hosts} host{} between {} and {} exceeded the rate limit (hosts={})",
        summary.alerts,
        summary.rule,
        if summary.alerts_of_other_hosts == 0 {
            ""
        } else {
            "at least "
        },
        if hosts == 1 { "" } else { "s" },
        rfc3339(summary.since),
        rfc3339(summary.until),
        top_hosts(summary),
    );
    let moment = summary.until.timestamp().strftime("%H:%M:%S.%9f");
    Alert {
        time,
        rule: summary.rule.clone(),
        priority: summary.priority,
        source: SOURCE.into(),
        hostname: only_host(summary),
        output: format!("{moment}: {} {text}", summary.priority.name()).into(),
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

/// Hosts that a summary names.
const HOSTS_NAMED_MAX: usize = 10;

/// Names one host of each sender before the others, so that a sender that invents host names cannot hide other senders.
/// Hosts without a notification of their own are first.
pub(super) fn top_hosts(summary: &RateLimitSummary) -> String {
    let order = |host: &HostAlerts| (host.is_notified, Reverse(host.alerts));
    let mut hosts: Vec<_> = summary.hosts.iter().collect();
    hosts.sort_by_key(|((sender, _), host)| (sender, order(host)));
    let by_sender = hosts.chunk_by(|((left, _), _), ((right, _), _)| left == right);
    let mut ranked: Vec<_> = by_sender
        .flat_map(|hosts| hosts.iter().enumerate())
        .collect();
    ranked.sort_by_key(|(rank, (_, host))| (*rank, order(host)));
    let named = ranked
        .iter()
        .take(HOSTS_NAMED_MAX)
        .map(|(_, ((_, name), host))| format!("{name}:{}", host.alerts));
    let named = named.collect::<Vec<_>>().join(" ");
    let at_least = if summary.alerts_of_other_hosts == 0 {
        ""
    } else {
        "at least "
    };
    match hosts.len().saturating_sub(HOSTS_NAMED_MAX) {
        0 => named,
        rest => format!("{named} and {at_least}{rest} more"),
    }
}

fn only_host(summary: &RateLimitSummary) -> Text {
    let mut names = summary.hosts.keys().map(|(_, name)| name);
    match (names.next(), names.next()) {
        (Some(name), None) if summary.alerts_of_other_hosts == 0 => name.clone(),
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
    fn finding_has_the_keys_of_its_alert() {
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
                    "alert_id": "abababababababababababababababab/3/1/42",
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

    #[test]
    fn summary_has_the_keys_of_an_alert() {
        check(
            &examples::summary(),
            expect![[r#"
            {
              "hostname": "",
              "output": "10:33:50.250000000: Warning 1234 alerts of rule \"Read sensitive file\" on 2 hosts between 2026-11-23T10:33:20.000Z and 2026-11-23T10:33:50.250Z exceeded the rate limit (hosts=web-2:1200 web-1:34)",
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
                  "abababababababababababababababab/3/1/1",
                  "abababababababababababababababab/3/1/2"
                ]
              }
            }"#]],
        );
    }

    #[test]
    fn group_has_the_keys_of_an_alert_and_contains_its_findings() {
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
                        "alert_id": "abababababababababababababababab/3/1/1",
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
                    "omitted": 7
                  }
                }"#]],
        );
    }

    #[test]
    fn summary_names_hosts_of_all_senders() {
        let Content::RateLimitSummary(mut summary) = examples::summary().content else {
            unreachable!()
        };
        let host = |sender: &str, name: String, alerts, is_notified| {
            (
                (examples::agent(sender), name.into()),
                HostAlerts {
                    alerts,
                    is_notified,
                },
            )
        };
        summary.hosts = (0..50)
            .map(|n| host("noisy", format!("invented-{n:02}"), 900 - n, false))
            .collect();
        summary
            .hosts
            .extend((1..=3).map(|n| host(&format!("web-{n}"), format!("web-{n}"), 100 + n, true)));
        summary
            .hosts
            .extend([host("db-1", "db-1".to_owned(), 1, false)]);
        let named =
            "invented-00:900 db-1:1 web-3:103 web-2:102 web-1:101 invented-01:899 invented-02:898";
        assert!(
            top_hosts(&summary).starts_with(named),
            "{}",
            top_hosts(&summary)
        );
        assert!(top_hosts(&summary).ends_with(" and 44 more"));
        summary.alerts_of_other_hosts = 7;
        assert!(top_hosts(&summary).ends_with(" and at least 44 more"));
        assert_eq!(&*only_host(&summary), "");
    }
}

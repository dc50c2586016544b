//! The JSON document of a notification: the keys of Falco, which other programs read, and an object
//! `tiercel` with what the cluster adds.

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

/// The event source of the alerts that stand for a group or for a rate-limit summary.
const SOURCE: &str = "tiercel";

const SUMMARY_TAG: &str = "tiercel_rate_limit_summary";

const GROUP_TAG: &str = "tiercel_group";

/// The object `tiercel` in the document: what the cluster adds to the keys of Falco.
#[derive(Debug, Serialize)]
struct Envelope<'a> {
    kind: &'static str,
    /// This ID is the same in all attempts, so that receivers can recognise duplicates.
    notification_id: String,
    /// The number in `tiercelctl notifications list` and `dead-letters list`.
    notification_number: u64,
    receiver: &'a str,
    attempt: u32,
    possible_duplicate: bool,
    created_at: String,
    first_seen: String,
    last_seen: String,
    /// Number of alerts in this notification.
    alerts: u64,
    /// The incident, if the receiver gets one thread for each incident.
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
        /// The workload or host of the finding.
        resource: String,
        /// Duplicates within the deduplication window, until this attempt.
        duplicates: u64,
        /// The number of suppressed alerts of this finding since its last notification.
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
        /// The number of further findings, which are not listed.
        omitted: u64,
    },
}

/// Findings of a group that differ only in their resources.
#[derive(Debug, Serialize)]
struct GroupMember<'a> {
    rule: &'a str,
    priority: &'static str,
    resources: Vec<&'a str>,
    /// One of the findings in full. Only a limited number of members have an example.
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

/// The parts of an [`Envelope`] that depend on the kind of notification.
struct ContentParts<'a> {
    kind: &'static str,
    first_seen: UnixMillis,
    last_seen: UnixMillis,
    alerts: u64,
    content: EnvelopeContent<'a>,
}

/// The findings of one rule within a group.
struct RuleFindings<'a> {
    priority: Priority,
    findings: u64,
    resources: BTreeSet<&'a str>,
}

/// Identifies the message of a notification for its receiver.
pub(crate) fn key(notification: &Notification) -> String {
    match &notification.content {
        Content::Finding(_) | Content::Group(_) => notification.message.to_string(),
        // The key of a summary contains the hour. Nothing resolves a summary, so with a constant
        // key the service would add all later summaries of the rule to its first incident.
        Content::RateLimitSummary(summary) => format!(
            "rate limit {} {}",
            &rfc3339(summary.since)[..13],
            summary.rule
        ),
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
    let parts = match &notification.content {
        Content::Finding(finding) => finding_content(finding),
        Content::RateLimitSummary(summary) => summary_content(summary),
        Content::Group(group) => group_content(group),
    };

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
        incident: notification.incident.as_ref().map(incident_json),
        content: parts.content,
    }
}

fn incident_json(thread: &IncidentThread) -> Value {
    json!({
        "id": thread.incident.id.to_string(),
        "name": thread.incident.origin.to_string(),
        "findings": thread.incident.findings_len(),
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
        last_seen: finding.last_at,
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

/// Returns the parts of the document that are specific to a group of findings.
fn group_content(group: &FindingGroup) -> ContentParts<'_> {
    // Each finding counts as one alert, plus its duplicates. A spread is a set of findings that
    // differ only in their resources. The group knows the duplicates only of the one example that a
    // spread can have.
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

    ContentParts {
        kind: "group",
        first_seen: group.since,
        last_seen: group.until,
        alerts,
        content,
    }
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

/// Returns the sender as the cluster has authenticated it. Everything else in an alert is only
/// what the sender claims.
fn sender_json(sender: &Sender) -> Value {
    json!({"kind": sender.kind.name(), "name": &*sender.name})
}

/// Returns an alert that describes a group, for programs that read only the keys of Falco.
fn group_alert(group: &FindingGroup) -> Alert {
    let time = Timestamp(group.until.0.saturating_mul(1_000_000));
    let labels = group
        .labels
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect::<Vec<_>>()
        .join(" ");
    let resources = names(group.resources().into_iter().map(|resource| &**resource));

    let moment = group.until.timestamp().strftime("%H:%M:%S.%9f");
    let findings = group.findings_len();
    let output = format!(
        "{moment}: {} {findings} findings ({}) {labels}{}",
        group.priority.name(),
        list_rules(group),
        quote_examples(group),
    );

    Alert {
        time,
        rule: group.rule().into(),
        priority: group.priority,
        source: SOURCE.into(),
        hostname: only_host_of_group(group),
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

/// Lists the rules of a group, the most severe first, each as `RULE: 3 on web-1, web-2`.
fn list_rules(group: &FindingGroup) -> String {
    // A spread is a set of findings that differ only in their resources, and has the number of
    // findings on each resource. A rule can have several spreads.
    let mut by_rule: BTreeMap<&str, RuleFindings<'_>> = BTreeMap::new();
    for spread in &group.spreads {
        let total = by_rule.entry(&spread.rule).or_insert_with(|| RuleFindings {
            priority: spread.priority,
            findings: 0,
            resources: BTreeSet::new(),
        });
        let resources = spread.resources.keys().map(|resource| &**resource);
        total.findings += spread.resources.values().sum::<u64>();
        total.resources.extend(resources);
    }

    // As in syslog, a smaller priority is more severe.
    let mut rules: Vec<_> = by_rule.into_iter().collect();
    rules.sort_by_key(|(_, total)| total.priority);
    let entries: Vec<String> = rules
        .into_iter()
        .map(|(rule, total)| format!("{rule}: {} on {}", total.findings, names(total.resources)))
        .collect();

    let list = entries.join(", ");
    match group.omitted {
        0 => list,
        omitted => format!("{list}, and {omitted} more"),
    }
}

/// The text of a group quotes the outputs of at most this many alerts.
const EXAMPLES_MAX: usize = 5;

/// Returns the end of the text of a group, which quotes its first alerts.
fn quote_examples(group: &FindingGroup) -> String {
    // A spread is a set of findings that differ only in their resources, so one example of each is
    // enough. The most severe spread comes first.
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

/// Returns the host name if the whole group is about one resource on one host, else an empty text.
fn only_host_of_group(group: &FindingGroup) -> Text {
    let mut hosts = group
        .spreads
        .iter()
        .filter_map(|spread| Some(&spread.example.as_ref()?.alert.hostname));
    let first = hosts.next().cloned().unwrap_or_default();

    let is_one_host =
        group.omitted == 0 && group.resources().len() == 1 && hosts.all(|host| *host == first);
    if is_one_host { first } else { "".into() }
}

/// A text names at most this many resources. The JSON document contains all of them.
const RESOURCES_NAMED_MAX: usize = 30;

/// Joins names with commas. A long list ends with `and 12 more`.
pub(super) fn names<'a>(resources: impl IntoIterator<Item = &'a str>) -> String {
    let mut resources = resources.into_iter();
    let named: Vec<&str> = resources.by_ref().take(RESOURCES_NAMED_MAX).collect();
    let named = named.join(", ");
    match resources.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Returns an alert that describes a rate-limit summary. It has the rule and the priority of the
/// alerts that exceeded the limit.
fn summary_alert(summary: &RateLimitSummary) -> Alert {
    let time = Timestamp(summary.until.0.saturating_mul(1_000_000));
    let hosts = summary.hosts.len();
    let text = format!(
        "{} alerts of rule \"{}\" on {}{hosts} host{} between {} and {} exceeded the rate limit (hosts={})",
        summary.alerts,
        summary.rule,
        at_least_prefix(summary),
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

/// A rate-limit summary names at most this many hosts.
const HOSTS_NAMED_MAX: usize = 10;

/// Lists the hosts of a rate-limit summary with their numbers of alerts: `web-2:1200 web-1:34`.
///
/// The list has one host of each sender before the second host of any sender, so that a sender that
/// invents host names cannot hide other senders.
pub(super) fn top_hosts(summary: &RateLimitSummary) -> String {
    // Hosts without a notification of their own come first, and then those with the most alerts.
    let order = |host: &HostAlerts| (host.is_notified, Reverse(host.alerts));

    // The rank of a host is its position among the hosts of its sender.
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

    match hosts.len().saturating_sub(HOSTS_NAMED_MAX) {
        0 => named,
        rest => format!("{named} and {}{rest} more", at_least_prefix(summary)),
    }
}

/// Returns the prefix "at least" for the number of hosts, if the summary could not track all hosts.
fn at_least_prefix(summary: &RateLimitSummary) -> &'static str {
    if summary.alerts_of_other_hosts == 0 {
        ""
    } else {
        "at least "
    }
}

/// Returns the host name if all alerts of the summary are from one host, else an empty text.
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

    /// `check` compares the JSON document of a notification with the snapshot. The alert of the
    /// example keeps the keys that it has in Falco, and all that Tiercel adds is below `tiercel`.
    /// The example has four duplicates, which makes five alerts.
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

    /// `check` compares the JSON document of a notification with the snapshot. A rate-limit summary
    /// must look like an alert of Falco too, for programs that read only those keys. In the
    /// example, 1,200 alerts from `web-2` and 34 from `web-1` have exceeded the limit.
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
                  "5Dw8mHX2wYZfADG6WaEB0l-3-1-1",
                  "5Dw8mHX2wYZfADG6WaEB0l-3-1-2"
                ]
              }
            }"#]],
        );
    }

    /// The example has two findings and omits seven more. With the four duplicates of the first
    /// finding, these nine findings have 13 alerts.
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
                        "alert_id": "5Dw8mHX2wYZfADG6WaEB0l-3-1-1",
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

        // One sender invents 50 hosts with about 900 alerts each. Three other senders have one host
        // each with about 100 alerts, and `db-1` has a single alert. Only those three hosts had a
        // notification, which is the last argument of `host`.
        summary.hosts = (0..50)
            .map(|n| host("noisy", format!("invented-{n:02}"), 900 - n, false))
            .collect();
        summary
            .hosts
            .extend((1..=3).map(|n| host(&format!("web-{n}"), format!("web-{n}"), 100 + n, true)));
        summary
            .hosts
            .extend([host("db-1", "db-1".to_owned(), 1, false)]);

        // `top_hosts` lists each host as `NAME:ALERTS`. The first host of every sender comes before
        // the second invented host. Among those first hosts, the hosts without a notification come
        // first, and within each of the two groups the hosts with more alerts.
        let named =
            "invented-00:900 db-1:1 web-3:103 web-2:102 web-1:101 invented-01:899 invented-02:898";
        assert!(
            top_hosts(&summary).starts_with(named),
            "{}",
            top_hosts(&summary)
        );

        // Ten of the 54 hosts are named. If there are untracked hosts too, 44 is only a lower
        // bound.
        assert!(top_hosts(&summary).ends_with(" and 44 more"));
        summary.alerts_of_other_hosts = 7;
        assert!(top_hosts(&summary).ends_with(" and at least 44 more"));

        // A summary of several hosts has no host name of its own.
        assert_eq!(&*only_host(&summary), "");
    }
}

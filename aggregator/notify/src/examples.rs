//! Example notifications and archive alerts for validating templates and testing receivers.

use std::sync::Arc;

use tiercel_alert::{Alert, Fingerprint, Priority, Text};
use tiercel_proto::{AlertId, Generation, Lane, Sequence, SpoolId};
use tiercel_state::{
    Content, Finding, FindingGroup, FindingSpread, HostAlerts, MessageKey, Notification,
    NotificationEvent, NotificationId, RateLimitSummary, Sender, SenderKind, UnixMillis,
};
use uuid::Uuid;

const ALERT: &str = r#"{"hostname":"web-1","output":"10:33:53.419063181: Warning Sensitive file opened (file=/etc/shadow)","output_fields":{"container.id":"host","fd.name":"/etc/shadow","k8s.ns.name":null,"user.loginuid":1000},"priority":"Warning","rule":"Read sensitive file","source":"syscall","tags":["T1555","host"],"time":"2026-11-23T10:33:53.419063181Z"}"#;

fn notification(content: Content) -> Notification {
    let message_key = if matches!(content, Content::Finding(_)) {
        0xfeed
    } else {
        0xbeef
    };
    Notification {
        id: NotificationId(7),
        key: Uuid::from_u128(0x1234),
        message: MessageKey(message_key),
        receiver: "pager".into(),
        created_at: UnixMillis(1_795_430_034_000),
        attempt: 2,
        possible_duplicate: true,
        event: NotificationEvent::Alert,
        reference: None,
        thread: None,
        link_key: None,
        incident: None,
        advice: None,
        content,
    }
}

fn alert_id(sequence: u64) -> AlertId {
    let generation = Generation(3);
    let sequence = Sequence(sequence);
    AlertId {
        spool: SpoolId([0xab; 16]),
        generation,
        lane: Lane::Important,
        sequence,
    }
}

/// One notification of each kind.
pub(super) fn all() -> [Notification; 3] {
    [finding(), group(), summary()]
}

pub(super) fn finding() -> Notification {
    notification(Content::Finding(make_finding(42)))
}

fn make_finding(sequence: u64) -> Finding {
    Finding {
        alert_id: alert_id(sequence),
        incident: Some(alert_id(1)),
        fingerprint: Fingerprint(0xfeed),
        resource: "web-1".into(),
        received_at: UnixMillis(1_795_430_033_500),
        last_alert_at: UnixMillis(1_795_430_033_900),
        duplicates: 4,
        suppressed_before: 1,
        sender: agent("web-1"),
        alert: Arc::new(Alert::from_falco_json(ALERT).expect("the example alert is valid")),
    }
}

pub(super) fn group() -> Notification {
    notification(Content::Group(FindingGroup {
        labels: vec![("hostname".into(), "web-1".into())],
        priority: Priority::Warning,
        since: UnixMillis(1_795_430_033_500),
        until: UnixMillis(1_795_430_033_900),
        spreads: vec![FindingSpread {
            rule: "Read sensitive file".into(),
            priority: Priority::Warning,
            resources: [("web-1".into(), 1), ("web-2".into(), 1)].into(),
            example: Some(make_finding(1)),
        }],
        incidents: vec![alert_id(1), alert_id(2)],
        omitted: 7,
    }))
}

pub(super) fn summary() -> Notification {
    notification(Content::RateLimitSummary(RateLimitSummary {
        rule: "Read sensitive file".into(),
        priority: Priority::Warning,
        since: UnixMillis(1_795_430_000_000),
        until: UnixMillis(1_795_430_030_250),
        alerts: 1234,
        hosts: [("web-1", 34), ("web-2", 1200)]
            .map(|(name, alerts)| host(name, alerts))
            .into(),
        other_host_alerts: 0,
        samples: vec![alert_id(1), alert_id(2)],
        examples: vec!["cat /etc/shadow".to_owned()],
    }))
}

fn host(name: &str, alerts: u64) -> ((Sender, Text), HostAlerts) {
    (
        (agent(name), name.into()),
        HostAlerts {
            alerts,
            has_recent_notification: true,
        },
    )
}

pub(super) fn agent(name: &str) -> Sender {
    Sender {
        kind: SenderKind::Agent,
        name: name.into(),
    }
}

pub(super) fn archived(sequence: u64) -> tiercel_state::ArchiveAlert {
    let Finding {
        alert_id,
        fingerprint,
        received_at,
        sender,
        alert,
        ..
    } = make_finding(sequence);
    let outcome = tiercel_state::AlertOutcome::NoRoute;
    tiercel_state::ArchiveAlert {
        alert_id,
        received_at,
        log_index: 7,
        log_offset: u32::try_from(sequence).unwrap_or_default(),
        fingerprint,
        incident: None,
        seen: 1,
        outcome,
        sender,
        alert,
    }
}

/// Turns `notification` into a reply to [`finding`], in an incident that spans the
/// given number of pods. `origin` is `[kind, user, address]`.
#[cfg(test)]
pub(super) fn into_reply(
    notification: Notification,
    origin: [&str; 3],
    pods: usize,
) -> Notification {
    let Content::Finding(finding) = finding().content else {
        unreachable!("the example is a finding")
    };
    let [kind, user, address] = origin;
    let origin = tiercel_alert::Origin {
        key: tiercel_alert::OriginKey(0),
        kind: serde_json::from_value(kind.into()).unwrap(),
        cluster: "".into(),
        host: "web-1".into(),
        user: user.into(),
        address: address.into(),
        name: "".into(),
        users: [].into(),
        token_workload: "".into(),
    };
    let locations = Vec::from_iter((0..pods).map(|pod| tiercel_state::IncidentLocation {
        hostname: "node-3".into(),
        pod: format!("cart-{pod}").into(),
        sender: finding.sender.clone(),
    }));

    // `Incident` has private fields, so it can only be deserialized. The keys are its serde tags.
    let incident = serde_json::json!({
        "1": finding.incident, "2": origin, "3": 0, "4": finding.sender, "5": finding.alert.priority,
        "6": 0, "7": 0, "8": 0, "9": 0, "10": 2, "11": 0, "12": [], "13": locations, "14": [],
        "15": 1, "16": "Open", "19": [], "20": {}, "21": {}, "22": false, "23": [],
    });

    let incident = Some(tiercel_state::IncidentThread {
        incident_group: tiercel_alert::IncidentGroupKey(0),
        incident: serde_json::from_value(incident).unwrap(),
        incident_count: 1,
        is_reply: true,
        priority: Some(finding.alert.priority),
        first_finding: Some(finding),
    });
    Notification {
        incident,
        ..notification
    }
}

//! Builds the links in a notification: links to the web UI and the rule's runbook, and signed links
//! for acknowledging an incident or silencing a rule without logging in.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tiercel_alert::{Alert, FieldValue, IncidentGroupKey, Priority, Text};
use tiercel_proto::AlertId;
use tiercel_state::{
    Content, Finding, IncidentStatus, LinkKey, Notification, NotificationId, UnixMillis,
};

use super::percent_encode;

/// How long a signed link is valid. A week ensures that it still works after a long weekend.
const LINK_TTL_MS: u64 = 7 * 24 * 3_600_000;

/// Longer URLs are omitted. Otherwise, an attacker could use a long hostname to make services
/// reject the entire message.
const URL_CHARS_MAX: usize = 600;

/// The output field that holds the runbook URL, named after the Prometheus annotation.
const RUNBOOK_FIELD: &str = "runbook_url";

/// A thread's Acknowledge link also covers incidents that join the incident group up to this long
/// after the message is created. Those incidents appear in the thread's replies and on the link's
/// landing page.
const INCIDENT_GROUP_WINDOW_MS: u64 = 3_600_000;

/// The first byte of a signed link's payload.
const FORMAT: u8 = 1;

/// The length of an HMAC-SHA256 signature.
const SIGNATURE_BYTES: usize = 32;

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Link {
    text: &'static str,
    url: String,
}

/// The payload of a signed link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActionLink {
    /// The receiver that the notification was sent to.
    pub receiver: Text,
    pub notification: NotificationId,
    /// When the link expires.
    pub expires_at: UnixMillis,
    /// The action to perform.
    pub action: LinkAction,
}

/// An action that a signed link can perform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkAction {
    /// Acknowledges the given incidents. With more than about 15, the URL is too long and the link
    /// is omitted.
    Acknowledge { incidents: Vec<AlertId> },
    /// Acknowledges the group's open incidents that started by `until`.
    AcknowledgeIncidentGroup {
        incident_group: IncidentGroupKey,
        until: UnixMillis,
    },
    /// Silences a rule for two hours.
    Silence {
        rule: Text,
        /// The host to silence, or empty for all hosts.
        hostname: Text,
        /// The priority shown in the message.
        priority: Priority,
        /// If set, limits the silence to this incident's origin.
        incident: Option<AlertId>,
    },
}

/// An error verifying a signed link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// The token is malformed, or its signature doesn't match.
    #[error("This link is not valid for this cluster.")]
    Invalid,
    /// The link is too old.
    #[error("This link has expired.")]
    Expired,
    /// The signature is valid, but this release can't read the payload.
    #[error("This link was created by a different release of Tiercel.")]
    UnknownFormat,
}

impl ActionLink {
    /// Signs the link and returns a URL-safe token.
    pub fn sign(&self, key: &LinkKey) -> String {
        let mut token = postcard::to_vec(&(FORMAT, self))
            .expect("serializing integers and strings cannot fail");
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key.0), &token);
        token.extend(signature.as_ref());
        URL_SAFE_NO_PAD.encode(token)
    }

    /// Decodes a token, checking its signature and expiration.
    pub fn verify(token: &str, key: &LinkKey, now: UnixMillis) -> Result<Self, LinkError> {
        let token = URL_SAFE_NO_PAD
            .decode(token)
            .map_err(|_| LinkError::Invalid)?;
        let (payload, signature) = token
            .split_last_chunk::<SIGNATURE_BYTES>()
            .ok_or(LinkError::Invalid)?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key.0);
        hmac::verify(&key, payload, signature).map_err(|_| LinkError::Invalid)?;

        let Ok((FORMAT, link)) = postcard::from_bytes::<(u8, Self)>(payload) else {
            return Err(LinkError::UnknownFormat);
        };
        if now < link.expires_at {
            Ok(link)
        } else {
            Err(LinkError::Expired)
        }
    }
}

/// Returns the web UI URL for the notification's incident or alert, falling back to a search.
pub(super) fn web_ui_url(external_url: &str, notification: &Notification, alert: &Alert) -> String {
    let external_url = external_url.trim_end_matches('/');

    // Prefer the incident page, which also links to the rest of the incident group. Don't use it
    // for incidents that don't need triage, because they disappear an hour or two after their last
    // alert.
    if let Some(thread) = &notification.incident
        && thread.incident.needs_decision()
    {
        return format!("{external_url}/incidents/{}", thread.incident.id);
    }

    if let Content::Finding(finding) = &notification.content
        && let Some(incident) = incident_of_notice(finding)
    {
        return format!("{external_url}/incidents/{incident}");
    }

    if let Content::Finding(finding) = &notification.content
        // Watchdog alerts (sequence number 0) aren't stored in the history.
        && finding.alert_id.sequence.0 > 0
    {
        return format!("{external_url}/alerts/{}", finding.alert_id);
    }

    // All other notifications link to a search for their rule and host.
    let terms = [("rule", &*alert.rule), ("hostname", &*alert.hostname)];
    let terms = terms.into_iter().filter(|(_, value)| !value.is_empty());
    let condition: Vec<String> = terms
        .map(|(name, value)| format!("{name} = {}", json!(value)))
        .collect();
    format!(
        "{external_url}/alerts?q={}",
        percent_encode(&condition.join(" and "))
    )
}

/// Returns the incident if the finding is a notice about it, such as a status change. A notice has
/// no stored alert to show, and no rule to silence.
fn incident_of_notice(finding: &Finding) -> Option<AlertId> {
    finding
        .incident
        .filter(|_| finding.alert_id.sequence.0 == 0)
}

/// Returns a notification's web UI, action and runbook links.
pub(super) fn all(
    notification: &Notification,
    alert: &Alert,
    external_url: Option<&str>,
) -> Vec<Link> {
    let mut links = Vec::new();
    if let Some(external_url) = external_url {
        links.push(Link {
            text: "Open",
            url: web_ui_url(external_url, notification, alert),
        });
        if let Some(key) = &notification.link_key {
            for (text, action) in actions(notification, alert) {
                let url = signed_url(external_url, notification, action, key);
                links.push(Link { text, url });
            }
        }
    }

    let runbook = alert
        .fields
        .iter()
        .find(|(name, _)| &**name == RUNBOOK_FIELD);
    if let Some((_, FieldValue::Text(url))) = runbook.filter(|(_, url)| is_web_url(url)) {
        links.push(Link {
            text: "Runbook",
            url: url.to_string(),
        });
    }

    links.retain(|link| link.url.len() <= URL_CHARS_MAX);
    links
}

fn signed_url(
    external_url: &str,
    notification: &Notification,
    action: LinkAction,
    key: &LinkKey,
) -> String {
    let link = ActionLink {
        receiver: notification.receiver.clone(),
        notification: notification.id,
        expires_at: notification.created_at.plus_ms(LINK_TTL_MS),
        action,
    };
    format!(
        "{}/actions/{}",
        external_url.trim_end_matches('/'),
        link.sign(key)
    )
}

/// Whether `value` is an HTTP(S) URL with no characters that could break out of link markup.
fn is_web_url(value: &FieldValue) -> bool {
    let FieldValue::Text(url) = value else {
        return false;
    };
    let is_safe = |byte: u8| byte.is_ascii_graphic() && !b"\"'<>|()[]\\`".contains(&byte);

    (url.starts_with("https://") || url.starts_with("http://")) && url.bytes().all(is_safe)
}

/// Returns a notification's available actions and their link text.
fn actions(notification: &Notification, alert: &Alert) -> Vec<(&'static str, LinkAction)> {
    let mut actions = Vec::new();
    let incidents = match &notification.content {
        Content::Finding(finding) => Vec::from_iter(finding.incident),
        Content::Group(group) => group.incidents.clone(),
        Content::RateLimitSummary(_) => Vec::new(),
    };
    let only_incident = incidents.first().copied().filter(|_| incidents.len() == 1);
    let status = notification.event.status();

    if status == IncidentStatus::Open && !incidents.is_empty() {
        let acknowledge = match &notification.incident {
            // Later incidents in the same incident group are reported as replies in this thread, so
            // the link acknowledges the whole group instead of a fixed list of incidents.
            Some(thread) => LinkAction::AcknowledgeIncidentGroup {
                incident_group: thread.incident_group,
                until: notification.created_at.plus_ms(INCIDENT_GROUP_WINDOW_MS),
            },
            None => LinkAction::Acknowledge { incidents },
        };
        actions.push(("Acknowledge", acknowledge));
    }

    // A silence applies to one rule. If a group has several rules, `alert.rule` is a placeholder
    // that doesn't match any of them, so no silence is offered.
    let has_one_rule = match &notification.content {
        Content::Group(group) => group.spreads.iter().any(|spread| spread.rule == alert.rule),
        Content::Finding(finding) => incident_of_notice(finding).is_none(),
        Content::RateLimitSummary(_) => true,
    };
    if has_one_rule && !status.is_closed() {
        let silence = LinkAction::Silence {
            rule: alert.rule.clone(),
            hostname: alert.hostname.clone(),
            priority: alert.priority,
            incident: only_incident,
        };
        actions.push(("Silence for 2h", silence));
    }

    actions
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use tiercel_golden::Output;
    use tiercel_proto::{Generation, Lane, Sequence, SpoolId};

    use super::*;
    use crate::examples;

    #[test]
    fn rejects_forged_and_expired_links() {
        let key = LinkKey([7; 32]);
        let notification = Notification {
            link_key: Some(key.clone()),
            ..examples::finding()
        };
        let links = all(
            &notification,
            &super::super::document::as_alert(&notification),
            Some("https://ui/base/"),
        );
        assert_eq!(
            links.iter().map(|link| link.text).collect::<Vec<_>>(),
            ["Open", "Acknowledge", "Silence for 2h"]
        );

        // The Acknowledge link has a valid token that identifies the notification and incident.
        let token = links[1]
            .url
            .strip_prefix("https://ui/base/actions/")
            .unwrap();
        let link = ActionLink::verify(token, &key, notification.created_at).unwrap();
        assert_eq!(
            (&*link.receiver, link.notification),
            ("pager", NotificationId(7))
        );
        let Content::Finding(finding) = &notification.content else {
            unreachable!("the example is a finding")
        };
        let incidents = vec![finding.incident.unwrap()];
        assert_eq!(link.action, LinkAction::Acknowledge { incidents });

        // Verification fails after expiration, or with another cluster's key.
        let later = notification.created_at.plus_ms(LINK_TTL_MS);
        assert_eq!(
            ActionLink::verify(token, &key, later),
            Err(LinkError::Expired)
        );
        assert_eq!(
            ActionLink::verify(token, &LinkKey([8; 32]), UnixMillis(0)),
            Err(LinkError::Invalid)
        );

        // Tampered and forged tokens are rejected.
        for forged in [
            format!("A{token}"),
            token.replacen(char::is_lowercase, "A", 1),
            String::new(),
            "?".to_owned(),
        ] {
            assert_eq!(
                ActionLink::verify(&forged, &key, UnixMillis(0)),
                Err(LinkError::Invalid)
            );
        }
    }

    #[test]
    fn runbook_link_requires_safe_url() {
        let links = |url: &str| {
            let fields = vec![(RUNBOOK_FIELD.into(), FieldValue::Text(url.into()))];
            let alert = Alert {
                fields,
                ..super::super::document::as_alert(&examples::finding()).into_owned()
            };
            all(&examples::finding(), &alert, None)
                .into_iter()
                .map(|link| link.url)
                .collect::<Vec<_>>()
        };
        assert_eq!(
            links("https://wiki/runbooks/7"),
            ["https://wiki/runbooks/7"]
        );
        for invalid in [
            "javascript:alert(1)",
            "https://x/\"><b>",
            &format!("https://x/{}", "y".repeat(URL_CHARS_MAX)),
        ] {
            assert_eq!(links(invalid), [""; 0]);
        }
    }

    #[test]
    fn link_in_a_newer_format_is_not_reported_as_forged() {
        let key = LinkKey([7; 32]);
        let mut token = vec![FORMAT + 1];
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key.0), &token);
        token.extend(signature.as_ref());

        let result = ActionLink::verify(&URL_SAFE_NO_PAD.encode(token), &key, UnixMillis(0));
        assert_eq!(result, Err(LinkError::UnknownFormat));
    }

    #[test]
    fn reads_golden_signed_links() {
        let key = LinkKey([7; 32]);
        let incident = AlertId {
            spool: SpoolId([1; 16]),
            generation: Generation(3),
            lane: Lane::Rest,
            sequence: Sequence(4),
        };
        let actions = [
            LinkAction::Acknowledge {
                incidents: vec![incident],
            },
            LinkAction::AcknowledgeIncidentGroup {
                incident_group: IncidentGroupKey(5),
                until: UnixMillis(6),
            },
            LinkAction::Silence {
                rule: "Shell".into(),
                hostname: "web-1".into(),
                priority: Priority::Warning,
                incident: Some(incident),
            },
        ];
        let links = actions.map(|action| ActionLink {
            receiver: "pager".into(),
            notification: NotificationId(8),
            expires_at: UnixMillis(9),
            action,
        });
        let write = |directory: &Path| {
            let tokens = links.each_ref().map(|link| link.sign(&key));
            fs::write(directory.join("tokens"), tokens.join("\n")).unwrap();
        };

        tiercel_golden::check("signed-links", Output::Deterministic, write, |directory| {
            let tokens = fs::read_to_string(directory.join("tokens")).unwrap();
            let verify = |token| ActionLink::verify(token, &key, UnixMillis(0)).unwrap();
            assert_eq!(Vec::from_iter(tokens.lines().map(verify)), links);
        });
    }
}

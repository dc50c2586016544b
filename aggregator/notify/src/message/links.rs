//! Links in notifications: to the web UI, to the runbook of the rule, and signed links with which
//! people acknowledge or silence an incident without a login.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tiercel_alert::{Alert, FieldValue, IncidentGroupKey, Priority, Text};
use tiercel_proto::AlertId;
use tiercel_state::{Content, IncidentStatus, LinkKey, Notification, NotificationId, UnixMillis};

use super::percent_encode;

/// How long signed links are valid: longer than any weekend.
const VALID_MS: u64 = 7 * 24 * 3_600_000;

/// Longer links are left out, because services would reject the whole message. An attacker could
/// make a link long through the host name in an alert.
const URL_CHARS_MAX: usize = 600;

/// The output field with the URL of a runbook. Prometheus alerts have an annotation of this name.
const RUNBOOK_FIELD: &str = "runbook_url";

/// The link in a thread's message also acknowledges the incidents of the same incident group that begin up to
/// this long after the message. The thread's replies report those incidents, and the page behind
/// the link lists them.
const INCIDENT_GROUP_LATER_MS: u64 = 3_600_000;

/// Length of a signature.
const TAG_BYTES: usize = 32;

/// A link with its text.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Link {
    text: &'static str,
    url: String,
}

/// The content of a signed link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActionLink {
    /// Receiver of the notification.
    pub receiver: Text,
    pub notification: NotificationId,
    /// The link is rejected from this time on.
    pub expires_at: UnixMillis,
    /// What the link does.
    pub action: LinkAction,
}

/// What a signed link does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkAction {
    /// Acknowledges these incidents. With more than about 15 of them the URL is too long, and the
    /// message has no such link.
    Acknowledge { incidents: Vec<AlertId> },
    /// Acknowledges the open incidents of an incident group that had begun by this time.
    AcknowledgeIncidentGroup {
        incident_group: IncidentGroupKey,
        until: UnixMillis,
    },
    /// Silences a rule for two hours.
    Silence {
        rule: Text,
        /// The host; empty for all.
        hostname: Text,
        /// The priority that the message shows.
        priority: Priority,
        /// If set, the silence is only for the origin of this incident.
        incident: Option<AlertId>,
    },
}

/// Why a signed link is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// The signature does not match.
    #[error("This link is not valid for this cluster.")]
    Invalid,
    /// The link is too old.
    #[error("This link has expired.")]
    Expired,
}

impl ActionLink {
    /// Returns the content and its signature as the last part of a URL.
    pub fn sign(&self, key: &LinkKey) -> String {
        let mut token = postcard::to_stdvec(self).expect("numbers and texts can be encoded");
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key.0), &token);
        token.extend(tag.as_ref());
        URL_SAFE_NO_PAD.encode(token)
    }

    /// Returns the content of a token with a valid signature.
    pub fn verify(token: &str, key: &LinkKey, now: UnixMillis) -> Result<Self, LinkError> {
        let token = URL_SAFE_NO_PAD
            .decode(token)
            .map_err(|_| LinkError::Invalid)?;
        let (content, tag) = token
            .split_last_chunk::<TAG_BYTES>()
            .ok_or(LinkError::Invalid)?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key.0);
        hmac::verify(&key, content, tag).map_err(|_| LinkError::Invalid)?;

        let link: Self = postcard::from_bytes(content).map_err(|_| LinkError::Invalid)?;
        if now < link.expires_at {
            Ok(link)
        } else {
            Err(LinkError::Expired)
        }
    }
}

/// Returns the URL of the incident or the alert in the web UI, or that of a search for several
/// alerts.
pub(super) fn web_ui(external_url: &str, notification: &Notification, alert: &Alert) -> String {
    let external_url = external_url.trim_end_matches('/');

    // The page of an incident leads to the others of its incident group. An incident of mere notices is gone
    // an hour or two after its last alert, while the page of its alert stays.
    if let Some(thread) = &notification.incident
        && thread.incident.needs_decision()
    {
        return format!("{external_url}/incidents/{}", thread.incident.id);
    }

    if let Content::Finding(finding) = &notification.content
        // The history lacks watchdog alerts (sequence number 0).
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

/// Returns the links of a notification: to the web UI, to the actions, and to the runbook.
pub(super) fn all(
    notification: &Notification,
    alert: &Alert,
    external_url: Option<&str>,
) -> Vec<Link> {
    let mut links = Vec::new();
    if let Some(external_url) = external_url {
        links.push(Link {
            text: "Open",
            url: web_ui(external_url, notification, alert),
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

    // A service would reject the whole message because of one link that is too long.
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
        expires_at: notification.created_at.plus_ms(VALID_MS),
        action,
    };
    format!(
        "{}/actions/{}",
        external_url.trim_end_matches('/'),
        link.sign(key)
    )
}

/// Whether a value is an HTTP URL without characters that could end a link in some markup.
fn is_web_url(value: &FieldValue) -> bool {
    let FieldValue::Text(url) = value else {
        return false;
    };
    let is_harmless = |byte: u8| byte.is_ascii_graphic() && !b"\"'<>|()[]\\`".contains(&byte);

    (url.starts_with("https://") || url.starts_with("http://")) && url.bytes().all(is_harmless)
}

/// Returns the actions that a notification offers, each with the text of its link.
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
            // Later incidents of the same incident group are reported as replies in this thread, so the link
            // acknowledges the incident group instead of a fixed list of incidents.
            Some(thread) => LinkAction::AcknowledgeIncidentGroup {
                incident_group: thread.incident_group,
                until: notification.created_at.plus_ms(INCIDENT_GROUP_LATER_MS),
            },
            None => LinkAction::Acknowledge { incidents },
        };
        actions.push(("Acknowledge", acknowledge));
    }

    // A silence applies to one rule. If a group has several rules, `alert.rule` is a placeholder
    // that equals none of them, and no silence is offered.
    let has_one_rule = match &notification.content {
        Content::Group(group) => group.spreads.iter().any(|spread| spread.rule == alert.rule),
        Content::Finding(_) | Content::RateLimitSummary(_) => true,
    };
    if has_one_rule && !status.is_closed() {
        let silence = LinkAction::Silence {
            rule: alert.rule.clone(),
            hostname: alert.hostname.clone(),
            priority: alert.priority,
            incident: only_incident,
        };
        actions.push(("Silence for 2 h", silence));
    }

    actions
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::examples;

    #[test]
    fn only_the_cluster_can_sign_links_and_they_expire() {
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
            ["Open", "Acknowledge", "Silence for 2 h"]
        );

        // The token of the link "Acknowledge" is valid, and names the notification and the incident.
        // The example is notification 7 for the receiver `pager`.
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
            unreachable!("it is a finding")
        };
        let incidents = vec![finding.incident.unwrap()];
        assert_eq!(link.action, LinkAction::Acknowledge { incidents });

        // The token is rejected after it has expired, and with the key of another cluster.
        let later = notification.created_at.plus_ms(VALID_MS);
        assert_eq!(
            ActionLink::verify(token, &key, later),
            Err(LinkError::Expired)
        );
        assert_eq!(
            ActionLink::verify(token, &LinkKey([8; 32]), UnixMillis(0)),
            Err(LinkError::Invalid)
        );

        // A token that was changed or invented is rejected.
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
    fn runbook_is_a_link_only_if_it_is_a_url() {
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
}

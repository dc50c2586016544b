//! Links in notifications: to the web UI, to the runbook of the rule, and signed links with which
//! people acknowledge or silence a finding without a login.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tiercel_alert::{Alert, FieldValue, Fingerprint, Text};
use tiercel_proto::AlertId;
use tiercel_state::{
    Content, LinkKey, Notification, NotificationEvent, NotificationId, UnixMillis,
};

use super::{percent_encode, shorten};

/// How long signed links are valid: longer than any weekend.
const VALID_MS: u64 = 7 * 24 * 3_600_000;

/// Longer links are left out, because services would reject the whole message. An attacker could
/// make a link long through the host name in an alert.
const URL_CHARS_MAX: usize = 600;

/// The output field with the URL of a runbook. Prometheus alerts have an annotation of this name.
const RUNBOOK_FIELD: &str = "runbook_url";

/// Limit for the name of an incident in a link.
const NAME_CHARS_MAX: usize = 60;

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
    Acknowledge {
        fingerprint: Fingerprint,
        rule: Text,
        /// The workload or host of the finding.
        resource: Text,
    },
    /// Silences a rule for two hours.
    Silence {
        rule: Text,
        /// The host; empty for all.
        hostname: Text,
    },
    /// Acknowledges the findings of a message about a group. With more than about 15 findings the
    /// URL is too long, and the message has no such link.
    AcknowledgeGroup { fingerprints: Vec<Fingerprint> },
    /// Acknowledges the findings that an incident has when the link is used. If the incident is
    /// gone, it acknowledges `root`, the finding whose message began the thread.
    AcknowledgeIncident {
        id: AlertId,
        root: Fingerprint,
        name: Text,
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

    // The cluster keeps one record for each origin of alerts, such as a login. A record counts as
    // an incident only from its second finding on. The message about its first finding, whose alert
    // ID is the ID of the record, links to the incident too: more findings may have arrived by the
    // time someone reads it. Until then, the incident page shows the first alert.
    let is_first =
        |id| matches!(&notification.content, Content::Finding(finding) if finding.alert_id == id);
    if let Some(thread) = &notification.incident
        && (thread.record.is_incident() || is_first(thread.record.id))
    {
        return format!("{external_url}/incidents/{}", thread.record.id);
    }

    if let Content::Finding(finding) = &notification.content
        // The history lacks alerts sent without a quorum, and watchdog alerts (sequence number 0).
        && !notification.without_quorum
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

    // Only what is still open can be acknowledged. If the notification belongs to an incident, the
    // link acknowledges that whole incident, whatever the content is.
    let is_open = matches!(
        notification.event,
        NotificationEvent::Alert | NotificationEvent::Open
    );
    match &notification.content {
        _ if let Some(thread) = notification.incident.as_ref().filter(|_| is_open) => {
            let id = thread.record.id;
            let root = thread.root;
            let name = shorten(&thread.record.name, NAME_CHARS_MAX).into();
            actions.push((
                "Acknowledge",
                LinkAction::AcknowledgeIncident { id, root, name },
            ));
        }
        Content::Finding(finding) if is_open => {
            let acknowledge = LinkAction::Acknowledge {
                fingerprint: finding.fingerprint,
                rule: alert.rule.clone(),
                resource: finding.resource.clone(),
            };
            actions.push(("Acknowledge", acknowledge));
        }
        // The link lists the fingerprints, which the group lacks for its omitted findings.
        Content::Group(group) if is_open && group.omitted == 0 => {
            actions.push((
                "Acknowledge",
                LinkAction::AcknowledgeGroup {
                    fingerprints: group.fingerprints.clone(),
                },
            ));
        }
        Content::Finding(_) | Content::Group(_) | Content::RateLimitSummary(_) => {}
    }

    // A silence applies to one rule. If a group has several rules, `alert.rule` is a placeholder
    // that equals none of them, and no silence is offered.
    let has_one_rule = match &notification.content {
        Content::Group(group) => group.spreads.iter().any(|spread| spread.rule == alert.rule),
        Content::Finding(_) | Content::RateLimitSummary(_) => true,
    };
    if has_one_rule && !matches!(notification.event, NotificationEvent::Resolved { .. }) {
        let silence = LinkAction::Silence {
            rule: alert.rule.clone(),
            hostname: alert.hostname.clone(),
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

        // The token of the link "Acknowledge" is valid, and names the notification and the finding.
        // The example is notification 7 for the receiver `pager`, and its finding has the
        // fingerprint 0xfeed.
        let token = links[1]
            .url
            .strip_prefix("https://ui/base/actions/")
            .unwrap();
        let link = ActionLink::verify(token, &key, notification.created_at).unwrap();
        assert_eq!(
            (&*link.receiver, link.notification),
            ("pager", NotificationId(7))
        );
        assert!(matches!(
            link.action,
            LinkAction::Acknowledge {
                fingerprint: Fingerprint(0xfeed),
                ..
            }
        ));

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
            token.replacen('a', "b", 1),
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

//! Renders a notification as an email.

use lettre::message::header::{HeaderName, HeaderValue};
use lettre::message::{Mailbox, MultiPart, SinglePart};
use tiercel_state::Notification;
use uuid::Uuid;

use crate::message::{Message, Template};

/// Omits the alert count, so that every email about a finding has the same subject.
pub(super) const DEFAULT_SUBJECT: &str = "{{ subject }}";

/// Subjects are truncated because rule names can be arbitrarily long. Email clients display fewer
/// characters than this anyway.
const SUBJECT_CHARS_MAX: usize = 200;

/// The addresses and templates used for every email.
#[derive(Debug)]
pub(super) struct MailTemplates {
    pub(super) from: Mailbox,
    pub(super) to: Vec<Mailbox>,
    pub(super) subject: Template,
    pub(super) text: Template,
    pub(super) html: Template,
    pub(super) external_url: Option<String>,
}

impl MailTemplates {
    /// Renders the email. The `Message-ID` is stable across attempts. Every email about a finding
    /// or group replies to the same synthetic message ID, so that clients thread them together.
    pub(super) fn render(&self, notification: &Notification) -> lettre::Message {
        let message = Message::new(notification, self.external_url.as_deref());
        let subject = self
            .subject
            .render_or_warn("subject", &message)
            .unwrap_or_else(|| message.title.clone());

        let text = self
            .text
            .render_or_warn("text", &message)
            .unwrap_or_else(|| message.text.clone());
        let mut body = MultiPart::alternative().singlepart(SinglePart::plain(text));
        if let Some(html) = self.html.render_or_warn("html", &message) {
            body = body.singlepart(SinglePart::html(html));
        }

        let id = |id: Uuid| format!("<{id}@{}>", self.from.email.domain());
        let thread_id = id(Uuid::new_v5(&Uuid::NAMESPACE_OID, message.key.as_bytes()));
        let mail = lettre::Message::builder()
            .from(self.from.clone())
            .subject(sanitize_subject(&subject))
            .message_id(Some(id(notification.key)))
            .in_reply_to(thread_id.clone())
            .references(thread_id)
            // Prevents automatic replies (RFC 3834).
            .raw_header(HeaderValue::new(
                HeaderName::new_from_ascii_str("Auto-Submitted"),
                "auto-generated".to_owned(),
            ));

        let mail = self
            .to
            .iter()
            .fold(mail, |mail, recipient| mail.to(recipient.clone()));
        mail.multipart(body)
            .expect("sender and recipients are always set")
    }
}

/// Collapses a subject to one line. Alert text is attacker-controlled, so control characters would
/// allow header injection.
fn sanitize_subject(text: &str) -> String {
    let printable = text.replace(char::is_control, " ");
    printable
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
        .chars()
        .take(SUBJECT_CHARS_MAX)
        .collect()
}

//! The mail of a notification.

use lettre::message::header::{HeaderName, HeaderValue};
use lettre::message::{Mailbox, MultiPart, SinglePart};
use tiercel_state::Notification;
use uuid::Uuid;

use crate::message::{Message, Template};

/// The default subject omits the number of alerts, so that it is the same in all mails about a
/// finding.
pub(super) const DEFAULT_SUBJECT: &str = "{{ subject }}";

/// The limit for a subject. The name of a rule can have any length, and mail programs show less.
const SUBJECT_CHARS_MAX: usize = 200;

/// What is the same in all mails, and how the rest is rendered.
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
    /// Renders the mail. All attempts have the same `Message-ID`. All mails about one finding or
    /// group reply to the same invented message ID, so that mail programs show them as one
    /// conversation.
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
        let conversation = id(Uuid::new_v5(&Uuid::NAMESPACE_OID, message.key.as_bytes()));
        let mail = lettre::Message::builder()
            .from(self.from.clone())
            .subject(one_line(&subject))
            .message_id(Some(id(notification.key)))
            .in_reply_to(conversation.clone())
            .references(conversation)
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
            .expect("a mail with sender and recipients is complete")
    }
}

/// Makes a subject of one line. Whoever triggers an alert chooses its text, and could otherwise add
/// headers with control characters.
fn one_line(text: &str) -> String {
    let printable = text.replace(char::is_control, " ");
    printable
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
        .chars()
        .take(SUBJECT_CHARS_MAX)
        .collect()
}

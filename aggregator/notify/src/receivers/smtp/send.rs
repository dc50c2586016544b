//! Sends a mail once.

use std::io;
use std::time::Duration;

use anyhow::anyhow;
use futures::future::BoxFuture;
use lettre::address::Envelope;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::Text;
use tiercel_state::Notification;
use tracing::warn;

use super::mail::MailTemplates;
use super::session::{Credentials, Reply, Session};
use crate::message::{Template, Warning};
use crate::receivers::endpoint::{Connection, Endpoint};
use crate::{DeliveryError, Notifier, Receiver};

/// Time limit until the server accepts the recipients. Up to then the mail has certainly not
/// arrived; after a later timeout that is unknown.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(30);

/// Time limit of an attempt. Some servers check the content before they reply.
const TIMEOUT: Duration = Duration::from_secs(60);

/// How connections are encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub(crate) enum Encryption {
    /// With STARTTLS. Nothing is sent if the server does not support it.
    Starttls,
    /// From the first byte.
    Implicit,
    /// Not at all.
    None,
}

/// Sends mail through one server. Each mail has its own connection.
#[derive(Debug)]
pub(super) struct SmtpNotifier {
    pub(super) server: Endpoint,
    pub(super) hello: Option<String>,
    pub(super) encryption: Encryption,
    pub(super) credentials: Option<Credentials>,
    pub(super) templates: MailTemplates,
    /// The last rejection of a recipient.
    pub(super) warning: Warning,
}

impl SmtpNotifier {
    async fn connect(&self) -> anyhow::Result<Session<Box<dyn Connection>>> {
        let stream = self.server.connect().await?;
        let address = stream.local_addr()?.ip();
        let hello = match &self.hello {
            Some(name) => format!("EHLO {name}"),
            None if address.is_ipv4() => format!("EHLO [{address}]"),
            None => format!("EHLO [IPv6:{address}]"),
        };

        let mut session = if self.encryption == Encryption::Starttls {
            let stream = Session::start(stream).await?.starttls(&hello).await?;
            Session::resume(self.server.encrypt(stream).await?)
        } else {
            Session::start(self.server.encrypt(stream).await?).await?
        };
        session.log_in(&hello, self.credentials.as_ref()).await?;
        Ok(session)
    }

    /// Opens a connection and sends the commands that precede the content: `MAIL FROM`, `RCPT TO`
    /// and `DATA`.
    async fn prepare(
        &self,
        envelope: &Envelope,
    ) -> Result<Session<Box<dyn Connection>>, DeliveryError> {
        // The content is sent only after these commands, so no failure here can have delivered the
        // mail.
        let may_have_arrived = false;
        let mut session = self
            .connect()
            .await
            .map_err(|error| DeliveryError::retryable(may_have_arrived, error))?;

        let sender = envelope.from().map(ToString::to_string).unwrap_or_default();
        let reply = session.command(&format!("MAIL FROM:<{sender}>")).await;
        check(reply, may_have_arrived, &format!("sender {sender}"))?;

        // One recipient that does not exist, or whose mailbox is full, must not prevent the mail to
        // the others.
        let mut rejected = Vec::new();
        for recipient in envelope.to() {
            let reply = session.command(&format!("RCPT TO:<{recipient}>")).await;
            rejected
                .extend(check(reply, may_have_arrived, &format!("recipient {recipient}")).err());
        }

        // If all recipients are rejected, the mail is retried if any of the rejections is
        // temporary.
        if rejected.len() == envelope.to().len() {
            let is_retryable =
                |error: &DeliveryError| matches!(error, DeliveryError::Retryable { .. });
            let decisive = rejected.iter().position(is_retryable).unwrap_or_default();
            return Err(rejected.swap_remove(decisive));
        }

        check(session.command("DATA").await, may_have_arrived, "DATA")?;
        for error in rejected {
            warn!(server = %self.server, %error, "mail is sent to the other recipients");
            self.warning.set(format!("not all got a mail: {error}"));
        }
        Ok(session)
    }
}

/// Converts a negative or missing reply to an error. `subject` names what the command was about.
fn check(
    reply: io::Result<Reply>,
    may_have_arrived: bool,
    subject: &str,
) -> Result<(), DeliveryError> {
    match reply {
        Ok(reply) if reply.is_positive() => Ok(()),
        Ok(reply) => {
            let source = anyhow!("the server rejected {subject}: {reply}");
            Err(if reply.is_permanent() {
                DeliveryError::Permanent { source }
            } else {
                DeliveryError::retryable(false, source)
            })
        }
        Err(error) => Err(DeliveryError::retryable(
            may_have_arrived,
            anyhow!(error).context(format!("no reply to {subject}")),
        )),
    }
}

impl Receiver for SmtpNotifier {
    fn target(&self) -> String {
        self.server.to_string()
    }

    fn timeout(&self) -> Duration {
        TIMEOUT
    }
}

impl Notifier for SmtpNotifier {
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>> {
        Box::pin(async {
            let mail = self.templates.render(notification);
            let prepared =
                tokio::time::timeout(PREPARE_TIMEOUT, self.prepare(mail.envelope())).await;
            let mut session = prepared.unwrap_or_else(|_| {
                Err(DeliveryError::retryable(
                    false,
                    anyhow!("{} did not respond in time", self.server),
                ))
            })?;

            check(session.content(&mail.formatted()).await, true, "mail")?;
            // The server has accepted the mail, so a failure of `QUIT` does not matter.
            drop(session.quit().await);
            Ok(None)
        })
    }

    fn take_warning(&self) -> Option<String> {
        let MailTemplates {
            subject,
            text,
            html,
            ..
        } = &self.templates;
        self.warning.take().or_else(|| {
            [subject, text, html]
                .into_iter()
                .find_map(Template::take_warning)
        })
    }
}

//! Makes a single attempt to deliver an email.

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

/// Timeout for everything before the message body. If it expires, the email definitely wasn't
/// delivered. If the attempt times out any later, the outcome is unknown.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(30);

/// Longer than [`PREPARE_TIMEOUT`], because some servers scan the message body before replying.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);

/// How connections are encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub(crate) enum Encryption {
    /// Upgrade the connection with STARTTLS. Nothing is sent if the server doesn't support it.
    Starttls,
    /// Use TLS from the start of the connection.
    Implicit,
    /// Don't use TLS.
    None,
}

/// Sends email through one server, opening a new connection for each message.
#[derive(Debug)]
pub(super) struct SmtpNotifier {
    pub(super) server: Endpoint,
    pub(super) hello: Option<String>,
    pub(super) encryption: Encryption,
    pub(super) credentials: Option<Credentials>,
    pub(super) templates: MailTemplates,
    /// The most recent recipient rejection.
    pub(super) warning: Warning,
}

impl SmtpNotifier {
    async fn connect(&self) -> anyhow::Result<Session<Box<dyn Connection>>> {
        let stream = self.server.connect().await?;
        let address = stream.local_addr()?.ip();
        let ehlo_command = match &self.hello {
            Some(name) => format!("EHLO {name}"),
            None if address.is_ipv4() => format!("EHLO [{address}]"),
            None => format!("EHLO [IPv6:{address}]"),
        };

        let mut session = if self.encryption == Encryption::Starttls {
            let stream = Session::start(stream)
                .await?
                .starttls(&ehlo_command)
                .await?;
            Session::resume(self.server.maybe_start_tls(stream).await?)
        } else {
            Session::start(self.server.maybe_start_tls(stream).await?).await?
        };
        session
            .log_in(&ehlo_command, self.credentials.as_ref())
            .await?;
        Ok(session)
    }

    /// Opens a connection and sends the commands that precede the message body: `MAIL FROM`,
    /// `RCPT TO` and `DATA`.
    async fn prepare(
        &self,
        envelope: &Envelope,
    ) -> Result<Session<Box<dyn Connection>>, DeliveryError> {
        // The body hasn't been sent yet, so the email can't have been delivered.
        let may_have_arrived = false;
        let mut session = self
            .connect()
            .await
            .map_err(|error| DeliveryError::retryable(may_have_arrived, error))?;

        let sender = envelope.from().map(ToString::to_string).unwrap_or_default();
        let reply = session.command(&format!("MAIL FROM:<{sender}>")).await;
        check_reply(reply, may_have_arrived, &format!("sender {sender}"))?;

        // One unknown recipient or full mailbox must not block delivery to the others.
        let mut rejected = Vec::new();
        for recipient in envelope.to() {
            let reply = session.command(&format!("RCPT TO:<{recipient}>")).await;
            rejected.extend(
                check_reply(reply, may_have_arrived, &format!("recipient {recipient}")).err(),
            );
        }

        // When every recipient is rejected, retry if any rejection is temporary.
        if rejected.len() == envelope.to().len() {
            let is_retryable =
                |error: &DeliveryError| matches!(error, DeliveryError::Retryable { .. });
            let index = rejected.iter().position(is_retryable).unwrap_or_default();
            return Err(rejected.swap_remove(index));
        }

        check_reply(session.command("DATA").await, may_have_arrived, "DATA")?;
        for error in rejected {
            warn!(server = %self.server, %error, "recipient rejected; sending to the remaining recipients");
            let summary = error.summary();
            self.warning
                .set(format!("some recipients did not get the email: {summary}"));
        }
        Ok(session)
    }
}

/// Converts a negative or missing reply to an error that includes `description`.
fn check_reply(
    reply: io::Result<Reply>,
    may_have_arrived: bool,
    description: &str,
) -> Result<(), DeliveryError> {
    match reply {
        Ok(reply) if reply.is_positive() => Ok(()),
        Ok(reply) => {
            let source = anyhow!(reply.rejection(description));
            Err(if reply.is_permanent() {
                DeliveryError::Permanent { source }
            } else {
                DeliveryError::retryable(false, source)
            })
        }
        Err(error) => Err(DeliveryError::retryable(
            may_have_arrived,
            anyhow!(error).context(format!("no reply to {description}")),
        )),
    }
}

impl Receiver for SmtpNotifier {
    fn target(&self) -> String {
        self.server.to_string()
    }

    fn timeout(&self) -> Duration {
        ATTEMPT_TIMEOUT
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

            check_reply(
                session.send_message(&mail.formatted()).await,
                true,
                "the message",
            )?;
            // The server already accepted the email, so ignore `QUIT` errors.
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

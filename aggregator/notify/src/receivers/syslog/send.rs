//! Sends messages over UDP, TCP or TLS.

use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::Text;
use tiercel_state::{ArchiveAlert, Notification};
use tokio::io::AsyncWriteExt;

use super::message::MessageFormatter;
use crate::message::document;
use crate::receivers::endpoint::Endpoint;
use crate::{Archive, DeliveryError, Notifier, Receiver, RejectedAlert};

const BATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum UDP payload over IPv4.
const DATAGRAM_BYTES_MAX: usize = 65_507;

/// Transport protocol.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub(super) enum Protocol {
    /// RFC 5426.
    Udp,
    /// RFC 6587.
    #[default]
    Tcp,
    /// RFC 5425.
    Tls,
}

#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub(super) enum Framing {
    /// Prefix each message with its length.
    OctetCounting,
    /// End each message with a newline.
    LineBreak,
}

/// A syslog client.
#[derive(Debug)]
pub(super) struct Syslog {
    pub(super) server: Endpoint,
    pub(super) protocol: Protocol,
    pub(super) framing: Framing,
    pub(super) formatter: MessageFormatter,
}

impl Syslog {
    async fn send(&self, messages: &[String]) -> Result<(), DeliveryError> {
        match self.protocol {
            Protocol::Udp => self.server.send_datagrams(messages).await,
            Protocol::Tcp | Protocol::Tls => self.send_stream(messages).await,
        }
    }

    /// Sends a batch over a new connection. Syslog has no acks, so treat a clean close as
    /// confirmation: a server that has read everything closes the connection normally, while one
    /// that hasn't resets it.
    async fn send_stream(&self, messages: &[String]) -> Result<(), DeliveryError> {
        let connect = async {
            self.server
                .maybe_start_tls(self.server.connect().await?)
                .await
        };
        let mut stream = connect
            .await
            .map_err(|error| DeliveryError::retryable(false, error))?;

        let frame = |message: &String| match self.framing {
            Framing::OctetCounting => format!("{} {message}", message.len()),
            // Replace newlines, or an attacker could forge a message by putting a newline in a
            // command line.
            Framing::LineBreak => message.replace(['\n', '\r'], " ") + "\n",
        };
        let frames: String = messages.iter().map(frame).collect();

        let transfer = async {
            stream.write_all(frames.as_bytes()).await?;
            stream.shutdown().await?;
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
        };
        match transfer.await {
            Ok(_) => Ok(()),
            // Many servers close the connection without a TLS `close_notify`.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            Err(error) => Err(self.server.send_error(true, error)),
        }
    }

    /// Whether the message is too long for the protocol.
    fn is_too_long(&self, message: &str) -> bool {
        self.protocol == Protocol::Udp && message.len() > DATAGRAM_BYTES_MAX
    }
}

const TOO_LONG: &str = "too long for UDP; use `protocol: tcp`";

impl Receiver for Syslog {
    fn target(&self) -> String {
        self.server.to_string()
    }

    fn timeout(&self) -> Duration {
        BATCH_TIMEOUT
    }
}

impl Notifier for Syslog {
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>> {
        Box::pin(async {
            let alert = document::as_alert(notification);
            let id = notification.key.to_string();
            let message = self
                .formatter
                .render(&alert, &id, document::render(notification));
            if self.is_too_long(&message) {
                return Err(DeliveryError::Permanent {
                    source: anyhow::Error::msg(TOO_LONG),
                });
            }
            self.send(&[message]).await.map(|()| None)
        })
    }
}

impl Archive for Syslog {
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        Box::pin(async move {
            let mut messages = Vec::new();
            let mut rejected = Vec::new();
            for alert in alerts {
                let alert_id = alert.alert_id.to_string();
                let json = alert.to_json();
                let message = self.formatter.render(&alert.alert, &alert_id, json);
                if self.is_too_long(&message) {
                    rejected.push(RejectedAlert::new(alert_id, TOO_LONG.to_owned()));
                } else {
                    messages.push(message);
                }
            }
            self.send(&messages).await.map(|()| rejected)
        })
    }
}

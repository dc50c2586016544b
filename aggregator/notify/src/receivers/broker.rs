//! Shared code for message brokers. Each alert becomes one message, and connections are reused.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{OptionError, TlsOptions, read_secret};
use tokio_rustls::rustls::ClientConfig;

use super::endpoint::Endpoint;
use crate::message::{Template, TemplateError};
use crate::options::BuiltReceiver;
use crate::{Archive, DeliveryError, Receiver, RejectedAlert};
use tiercel_state::{ArchiveAlert, UnixMillis};

/// Timeout for publishing a batch, including connection setup.
const BATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Shorter than the batch timeout, so that a batch whose connection attempt hangs is reported as
/// definitely not delivered.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Connections idle for longer than this are replaced, because brokers and firewalls silently close
/// them.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(30);

/// The maximum length of an AMQP routing key. Longer subjects are truncated so that a long rule
/// name can't make publishing fail and stall the archive.
const SUBJECT_BYTES_MAX: usize = 255;

/// Options shared by all message brokers.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct BrokerOptions {
    /// Username.
    username: Option<String>,
    /// File that contains the password. Reread for each connection.
    password_file: Option<PathBuf>,
    /// Whether to use TLS. Default: false.
    tls: bool,
    /// PEM file with the CA certificates to trust instead of the system CAs. May also contain the
    /// server's own certificate, such as a self-signed one.
    ca_file: Option<PathBuf>,
    /// PEM file with the client certificate. Reread for each connection.
    cert_file: Option<PathBuf>,
    /// PEM file with the client certificate's private key.
    key_file: Option<PathBuf>,
}

/// The addresses, TLS configuration and credentials for connecting to a broker cluster.
pub(super) struct Brokers {
    pub(super) addresses: Vec<Endpoint>,
    pub(super) tls: Option<Arc<ClientConfig>>,
    login: Option<(String, PathBuf)>,
}

impl BrokerOptions {
    /// Validates the options and broker addresses. `key` is the name of the address option, for
    /// error messages.
    pub(super) fn brokers(
        self,
        key: &'static str,
        addresses: &[String],
    ) -> Result<Brokers, OptionError> {
        let Self {
            username,
            password_file,
            tls,
            ca_file,
            cert_file,
            key_file,
        } = self;
        let addresses: Vec<Endpoint> = addresses
            .iter()
            .map(|address| Endpoint::parse(key, address))
            .collect::<Result<_, _>>()?;
        if addresses.is_empty() {
            return Err(OptionError {
                key,
                reason: "expected at least one address".to_owned(),
            });
        }

        // All brokers share one TLS configuration.
        let tls_options = TlsOptions {
            ca_file,
            cert_file,
            key_file,
        };
        let addresses: Vec<Endpoint> = addresses
            .into_iter()
            .map(|address| address.with_tls(&tls_options, tls))
            .collect::<Result<_, _>>()?;
        let tls = addresses[0].tls_config();

        let login = match (username, password_file) {
            (None, None) => None,
            (Some(username), Some(path)) => {
                // Fail early if the file is unreadable. It is reread for each connection.
                read_secret(&path).map_err(|error| OptionError::new("password_file", error))?;
                Some((username, path))
            }
            (Some(_), None) => {
                return Err(OptionError {
                    key: "password_file",
                    reason: "required with `username`".to_owned(),
                });
            }
            (None, Some(_)) => {
                return Err(OptionError {
                    key: "username",
                    reason: "required with `password_file`".to_owned(),
                });
            }
        };

        Ok(Brokers {
            addresses,
            tls,
            login,
        })
    }
}

impl Brokers {
    #[cfg(feature = "kafka")]
    pub(super) fn has_login(&self) -> bool {
        self.login.is_some()
    }

    /// Returns the username and the current password.
    pub(super) fn credentials(&self) -> anyhow::Result<Option<(String, String)>> {
        let Some((username, path)) = &self.login else {
            return Ok(None);
        };
        let password = read_secret(path)?;
        Ok(Some((username.clone(), password)))
    }
}

impl fmt::Display for Brokers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        formatter.write_str(&addresses.join(","))
    }
}

pub(super) struct Message {
    pub(super) alert_id: String,
    pub(super) received_at: UnixMillis,
    /// The subject, topic, routing key or Kafka record key.
    pub(super) subject: String,
    /// The alert as JSON.
    pub(super) document: String,
}

impl Message {
    fn new(alert: &ArchiveAlert, subject: &Template) -> Result<Self, TemplateError> {
        let document = alert.to_json();

        let mut subject = subject.render(&alert.to_value())?;
        let kept = tiercel_alert::truncate(&subject, SUBJECT_BYTES_MAX);
        // Truncation can leave a trailing dot, which NATS rejects.
        subject.truncate(kept.trim_end_matches('.').len());

        let alert_id = alert.alert_id.to_string();
        let received_at = alert.received_at;
        Ok(Self {
            alert_id,
            received_at,
            subject,
            document,
        })
    }

    pub(super) fn rejection(&self, reason: impl fmt::Display) -> RejectedAlert {
        RejectedAlert::new(self.alert_id.clone(), reason.to_string())
    }
}

/// A client for one type of message broker.
pub(super) trait Broker: Send + Sync + 'static {
    type Connection: Send;

    fn brokers(&self) -> &Brokers;

    fn connect(&self) -> impl Future<Output = anyhow::Result<Self::Connection>> + Send;

    /// Publishes messages and waits for the broker to confirm them. Returns the permanently
    /// rejected messages.
    fn publish(
        &self,
        connection: &mut Self::Connection,
        messages: Vec<Message>,
    ) -> impl Future<Output = anyhow::Result<Vec<RejectedAlert>>> + Send;
}

/// Publishes alerts to a message broker.
pub(super) struct BrokerArchive<B: Broker> {
    broker: B,
    subject: Template,
    /// The connection from the last successful batch, and when it was last used.
    connection: Mutex<Option<(B::Connection, Instant)>>,
}

impl<B: Broker> BrokerArchive<B> {
    pub(super) fn build(broker: B, subject: Template) -> BuiltReceiver {
        BuiltReceiver::Archive(Arc::new(Self {
            broker,
            subject,
            connection: Mutex::default(),
        }))
    }

    async fn connect(&self) -> anyhow::Result<B::Connection> {
        let result = tokio::time::timeout(CONNECT_TIMEOUT, self.broker.connect()).await;
        let result =
            result.unwrap_or_else(|_| Err(anyhow::anyhow!("the server did not respond in time")));
        result.with_context(|| format!("failed to connect to {}", self.broker.brokers()))
    }

    /// Publishes alerts, reusing the previous connection unless it has been idle too long. Returns
    /// the permanently rejected alerts.
    async fn publish(&self, alerts: &[ArchiveAlert]) -> Result<Vec<RejectedAlert>, DeliveryError> {
        let mut messages = Vec::new();
        let mut rejected = Vec::new();
        for alert in alerts {
            match Message::new(alert, &self.subject) {
                Ok(message) => messages.push(message),
                Err(error) => rejected.push(RejectedAlert::new(
                    alert.alert_id.to_string(),
                    error.to_string(),
                )),
            }
        }

        // The connection is put back only on success, so any failure forces a reconnect.
        let cached = self.connection.lock().take();
        let mut connection = match cached.filter(|(_, used_at)| used_at.elapsed() < IDLE_MAX) {
            Some((connection, _)) => connection,
            None => {
                let may_have_arrived = false;
                self.connect()
                    .await
                    .map_err(|error| DeliveryError::retryable(may_have_arrived, error))?
            }
        };

        let result = self.broker.publish(&mut connection, messages).await;
        let result =
            result.with_context(|| format!("failed to publish to {}", self.broker.brokers()));
        let may_have_arrived = true;
        let rejected_by_broker =
            result.map_err(|error| DeliveryError::retryable(may_have_arrived, error))?;
        rejected.extend(rejected_by_broker);

        *self.connection.lock() = Some((connection, Instant::now()));
        Ok(rejected)
    }
}

impl<B: Broker> fmt::Debug for BrokerArchive<B> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("BrokerArchive")
            .field("target", &self.target())
            .finish_non_exhaustive()
    }
}

impl<B: Broker> Receiver for BrokerArchive<B> {
    fn target(&self) -> String {
        self.broker.brokers().to_string()
    }

    fn timeout(&self) -> Duration {
        BATCH_TIMEOUT
    }
}

impl<B: Broker> Archive for BrokerArchive<B> {
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        Box::pin(self.publish(alerts))
    }
}

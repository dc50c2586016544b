//! Inserts each batch with a single statement.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tiercel_http_client::read_secret;
use tiercel_state::ArchiveAlert;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Config, NoTls};

use crate::receivers::endpoint::Endpoint;
use crate::{Archive, DeliveryError, Receiver, RejectedAlert};

/// Timeout for inserting a batch, including connection setup.
const BATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// The `SSLRequest` message: its length and its code (PostgreSQL documentation, "Message Formats").
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// The SQLSTATE class for errors caused by an alert's values.
const DATA_EXCEPTION: &str = "22";

/// Inserts alerts into a table.
pub(super) struct PostgresqlArchive {
    pub(super) server: Endpoint,
    pub(super) tls: bool,
    pub(super) user: String,
    pub(super) password_file: Option<PathBuf>,
    pub(super) database: String,
    pub(super) quoted_table: String,
    /// The connection from the last successful batch.
    pub(super) client: Mutex<Option<Client>>,
}

impl PostgresqlArchive {
    async fn connect(&self) -> anyhow::Result<Client> {
        let mut config = Config::new();
        config
            .user(&self.user)
            .dbname(&self.database)
            .application_name("tiercel");
        if let Some(path) = &self.password_file {
            config.password(read_secret(path)?);
        }

        let mut stream = self.server.connect().await?;
        if self.tls {
            request_tls(&mut stream).await?;
        }
        // We encrypt the stream ourselves, so the PostgreSQL client must not start TLS again.
        let stream = self.server.maybe_start_tls(stream).await?;
        let (client, connection) = config
            .ssl_mode(SslMode::Disable)
            .connect_raw(stream, NoTls)
            .await?;

        // The task exits when the client is dropped. Connection errors surface through the client.
        tokio::spawn(connection);
        Ok(client)
    }

    async fn insert(
        &self,
        client: &Client,
        alerts_json: &str,
    ) -> Result<(), tokio_postgres::Error> {
        // The columns before `alert_id` match falcosidekick's.
        let statement = format!(
            "INSERT INTO {} (time, rule, priority, source, output, tags, hostname, alert_id, alert)
            SELECT (alert->>'time')::timestamptz, alert->>'rule', alert->>'priority', alert->>'source', alert->>'output',
                (SELECT string_agg(tag, ',') FROM jsonb_array_elements_text(alert->'tags') AS tag),
                alert->>'hostname', alert->'tiercel'->>'alert_id', alert
            FROM jsonb_array_elements($1::jsonb) AS alert
            ON CONFLICT DO NOTHING",
            self.quoted_table
        );
        client
            .execute_typed(&statement, &[(&alerts_json, Type::TEXT)])
            .await
            .map(drop)
    }

    async fn create_table(&self, client: &Client) -> Result<(), tokio_postgres::Error> {
        let statement = format!(
            "CREATE TABLE {} (
                time timestamptz, rule text, priority text, source text, output text, tags text, hostname text,
                alert_id text, alert jsonb, PRIMARY KEY (time, alert_id)
            )",
            self.quoted_table
        );
        client.batch_execute(&statement).await
    }

    /// Inserts alerts, passing them as one JSON array. The connection is put back only on success,
    /// so any failure forces a reconnect.
    async fn store(&self, alerts: &[ArchiveAlert]) -> anyhow::Result<()> {
        let cached = self.client.lock().take();
        let client = match cached.filter(|client| !client.is_closed()) {
            Some(client) => client,
            None => self.connect().await?,
        };

        let alerts: Vec<String> = alerts
            .iter()
            .map(|alert| replace_nul(&alert.to_json()))
            .collect();
        let alerts_json = format!("[{}]", alerts.join(","));

        match self.insert(&client, &alerts_json).await {
            // Create the table only after an insert fails, because a user without the CREATE
            // privilege can still insert into an existing table.
            Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => {
                self.create_table(&client)
                    .await
                    .with_context(|| format!("failed to create table {}", self.quoted_table))?;
                self.insert(&client, &alerts_json).await?;
            }
            result => result?,
        }

        *self.client.lock() = Some(client);
        Ok(())
    }
}

async fn request_tls(stream: &mut TcpStream) -> anyhow::Result<()> {
    stream.write_all(&SSL_REQUEST).await?;
    // Read exactly one byte. Anything after it is unencrypted and could have been injected by an
    // attacker.
    match stream.read_u8().await? {
        b'S' => Ok(()),
        _ => bail!("the server does not support TLS"),
    }
}

/// Replaces NUL characters in a JSON document, since PostgreSQL can't store them.
fn replace_nul(document: &str) -> String {
    // Split on escaped backslashes so that `\\u0000` isn't mistaken for a NUL.
    let parts = document
        .split(r"\\")
        .map(|part| part.replace(r"\u0000", "\u{fffd}"));
    parts.collect::<Vec<_>>().join(r"\\")
}

impl fmt::Debug for PostgresqlArchive {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("PostgresqlArchive")
            .field("target", &self.target())
            .finish_non_exhaustive()
    }
}

impl Receiver for PostgresqlArchive {
    fn target(&self) -> String {
        format!("{}/{}", self.server, self.database)
    }

    fn timeout(&self) -> Duration {
        BATCH_TIMEOUT
    }
}

impl Archive for PostgresqlArchive {
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        Box::pin(async {
            let result = self.store(alerts).await;
            result.map(|()| Vec::new()).map_err(|error| {
                let code = error
                    .downcast_ref::<tokio_postgres::Error>()
                    .and_then(|error| error.code());
                let is_permanent = code.is_some_and(|code| code.code().starts_with(DATA_EXCEPTION));
                let source =
                    error.context(format!("failed to insert alerts into {}", self.target()));
                if is_permanent {
                    DeliveryError::Permanent { source }
                } else {
                    DeliveryError::retryable(true, source)
                }
            })
        })
    }
}

#[cfg(test)]
mod escape_tests {
    use super::*;

    #[test]
    fn only_nul_is_replaced() {
        for text in ["a\0b", r"a\u0000b", "\\\0", r"\\u0000", "\"\\\0\\u0000\n"] {
            let document = serde_json::to_string(text).unwrap();
            let replaced: String = serde_json::from_str(&replace_nul(&document)).unwrap();
            assert_eq!(replaced, text.replace('\0', "\u{fffd}"));
        }
    }
}

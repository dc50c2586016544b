//! Adds batches to the stream through a Lua script that deduplicates alerts.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tiercel_http_client::read_secret;
use tiercel_state::ArchiveAlert;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use crate::receivers::endpoint::{Connection, Endpoint};
use crate::{Archive, DeliveryError, Receiver, RejectedAlert};

/// Timeout for adding a batch, including connection setup.
const BATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum response size. Responses contain only a status or an error.
const RESPONSE_BYTES_MAX: u64 = 4096;

/// The Lua script that adds each alert to the stream once.
///
/// Streams don't deduplicate, so the script tracks alert IDs in a separate set. Only the last batch
/// can be retried, in whole or in part, so the set is cleared whenever a batch has only new IDs.
const ADD_ALERTS: &str = "
local is_retry = false
for i = 2, #ARGV, 2 do
  if redis.call('SISMEMBER', KEYS[2], ARGV[i]) == 1 then is_retry = true break end
end
if not is_retry then redis.call('DEL', KEYS[2]) end
for i = 2, #ARGV, 2 do
  if redis.call('SISMEMBER', KEYS[2], ARGV[i]) == 0 then
    redis.call('XADD', KEYS[1], 'MAXLEN', '~', ARGV[1], '*', 'alert_id', ARGV[i], 'alert', ARGV[i + 1])
    redis.call('SADD', KEYS[2], ARGV[i])
  end
end
";

/// Adds alerts to a stream.
pub(super) struct RedisArchive {
    pub(super) server: Endpoint,
    pub(super) username: String,
    pub(super) password_file: Option<PathBuf>,
    pub(super) database: u32,
    pub(super) key: String,
    pub(super) max_length: u64,
    /// The connection from the last successful batch.
    pub(super) connection: Mutex<Option<RedisConnection>>,
}

pub(super) type RedisConnection = BufReader<Box<dyn Connection>>;

impl RedisArchive {
    async fn connect(&self) -> anyhow::Result<RedisConnection> {
        let mut connection = BufReader::new(
            self.server
                .maybe_start_tls(self.server.connect().await?)
                .await?,
        );

        if let Some(path) = &self.password_file {
            let password = read_secret(path)?;
            // Omit the default username, because Redis 5 accepts only a password.
            let command = if self.username == "default" {
                vec!["AUTH", &password]
            } else {
                vec!["AUTH", &self.username, &password]
            };
            send(&mut connection, &command).await?;
        }

        send(&mut connection, &["SELECT", &self.database.to_string()]).await?;
        Ok(connection)
    }

    /// Adds alerts to the stream with [`ADD_ALERTS`], which skips duplicates.
    async fn add(&self, alerts: &[ArchiveAlert]) -> anyhow::Result<()> {
        let cached = self.connection.lock().take();
        let mut connection = match cached {
            Some(connection) => connection,
            None => self.connect().await?,
        };

        let alert_arguments = alerts
            .iter()
            .flat_map(|alert| [alert.alert_id.to_string(), alert.to_json()]);
        let alert_arguments: Vec<String> = alert_arguments.collect();
        // In Redis Cluster, the hash tag puts the ID set on the same node as the stream.
        let ids_key = format!("{{{}}}:last_batch", self.key);
        let max_length = self.max_length.to_string();

        // The script takes two keys, the maximum length, and then each alert's ID and JSON.
        let mut command = vec!["EVAL", ADD_ALERTS, "2", &self.key, &ids_key, &max_length];
        command.extend(alert_arguments.iter().map(String::as_str));
        send(&mut connection, &command).await?;

        *self.connection.lock() = Some(connection);
        Ok(())
    }
}

/// Sends a command and reads the response. All the commands we use have single-line responses.
async fn send(connection: &mut RedisConnection, command: &[&str]) -> anyhow::Result<()> {
    let arguments = command
        .iter()
        .map(|argument| format!("${}\r\n{argument}\r\n", argument.len()));
    let request = format!("*{}\r\n{}", command.len(), arguments.collect::<String>());
    connection.write_all(request.as_bytes()).await?;
    connection.flush().await?;

    let mut response = String::new();
    connection
        .take(RESPONSE_BYTES_MAX)
        .read_line(&mut response)
        .await?;
    match response.trim_end().split_at_checked(1) {
        Some(("-", error)) => bail!("{} failed: {error}", command[0]),
        Some(_) => Ok(()),
        None => bail!("the server closed the connection"),
    }
}

impl fmt::Debug for RedisArchive {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("RedisArchive")
            .field("target", &self.target())
            .finish_non_exhaustive()
    }
}

impl Receiver for RedisArchive {
    fn target(&self) -> String {
        format!("{}/{}", self.server, self.database)
    }

    fn timeout(&self) -> Duration {
        BATCH_TIMEOUT
    }
}

impl Archive for RedisArchive {
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        Box::pin(async {
            let result = self
                .add(alerts)
                .await
                .with_context(|| format!("failed to add alerts to {}", self.target()));
            result
                .map(|()| Vec::new())
                .map_err(|error| DeliveryError::retryable(true, error))
        })
    }
}

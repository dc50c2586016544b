//! Redis receiver configuration.

use std::path::PathBuf;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{OptionError, TlsOptions, read_secret};

use super::send::RedisArchive;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::endpoint::Endpoint;

/// A stream with this many alerts takes about 200 MB.
const MAX_LENGTH_DEFAULT: u64 = 100_000;

/// Adds alerts to a stream in Redis 5+ or Valkey.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RedisConfig {
    /// Server address, as `host:port`.
    address: String,
    /// Username. Default: `default`.
    username: Option<String>,
    /// File that contains the password. Reread for each connection.
    password_file: Option<PathBuf>,
    /// Database number. Default: 0.
    database: Option<u32>,
    /// Stream key. Default: `falco`.
    key: Option<String>,
    /// Number of alerts to keep in the stream. Older alerts are trimmed. Default: 100000.
    max_length: Option<u64>,
    /// Whether to use TLS. Default: false.
    #[serde(default)]
    tls: bool,
}

impl ReceiverConfig for RedisConfig {
    const KIND: &'static str = "redis";
    const EXAMPLE: &'static str = "address: redis.example.org:6379\npassword_file: /etc/tiercel/secrets/redis-password\ntls: true";
    const MODES: &'static [Mode] = &[Mode::Archive];
    type Shared = TlsOptions;

    fn build(self, tls: TlsOptions, _: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        if let Some(path) = &self.password_file {
            read_secret(path).map_err(|error| OptionError::new("password_file", error))?;
        }
        Ok(BuiltReceiver::Archive(Arc::new(RedisArchive {
            server: Endpoint::parse("address", &self.address)?.with_tls(&tls, self.tls)?,
            username: self.username.unwrap_or_else(|| "default".to_owned()),
            password_file: self.password_file,
            database: self.database.unwrap_or_default(),
            key: self.key.unwrap_or_else(|| "falco".to_owned()),
            max_length: self.max_length.unwrap_or(MAX_LENGTH_DEFAULT),
            connection: parking_lot::Mutex::default(),
        })))
    }
}

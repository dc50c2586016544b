//! PostgreSQL receiver configuration.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{OptionError, TlsOptions, read_secret};

use super::send::PostgresqlArchive;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::endpoint::Endpoint;

/// Stores alerts in a PostgreSQL table. Requires PostgreSQL 9.5 or later.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PostgresqlConfig {
    /// Server address, as `host:port`.
    address: String,
    /// Username.
    user: String,
    /// File that contains the password. Reread for each connection.
    password_file: Option<PathBuf>,
    /// Database name. Default: `falco`.
    database: Option<String>,
    /// Table name, such as `alerts` or `security.alerts`. The table is created if it doesn't exist.
    /// Its primary key includes the timestamp, so it can be a TimescaleDB hypertable. Default:
    /// `falco_alerts`.
    table: Option<String>,
    /// Whether to use TLS. Default: false.
    #[serde(default)]
    tls: bool,
}

impl ReceiverConfig for PostgresqlConfig {
    const KIND: &'static str = "postgresql";
    const EXAMPLE: &'static str = "address: postgresql.example.org:5432\nuser: tiercel\npassword_file: /etc/tiercel/secrets/postgresql-password\ntls: true";
    const MODES: &'static [Mode] = &[Mode::Archive];
    type Shared = TlsOptions;

    fn build(self, tls: TlsOptions, _: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        if let Some(path) = &self.password_file {
            read_secret(path).map_err(|error| OptionError::new("password_file", error))?;
        }

        // Quote the schema and table names as SQL identifiers.
        let table = self.table.as_deref().unwrap_or("falco_alerts");
        let parts = table
            .split('.')
            .map(|part| format!("\"{}\"", part.replace('"', "\"\"")));

        Ok(BuiltReceiver::Archive(Arc::new(PostgresqlArchive {
            server: Endpoint::parse("address", &self.address)?.with_tls(&tls, self.tls)?,
            tls: self.tls,
            user: self.user,
            password_file: self.password_file,
            database: self.database.unwrap_or_else(|| "falco".to_owned()),
            quoted_table: parts.collect::<Vec<_>>().join("."),
            client: Mutex::default(),
        })))
    }
}

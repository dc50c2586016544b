//! Stores alerts in a PostgreSQL table.

mod config;
mod send;
#[cfg(test)]
mod tests;

pub(crate) use config::PostgresqlConfig;

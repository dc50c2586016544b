//! Adds alerts to a Redis stream.

mod config;
mod send;
#[cfg(test)]
mod tests;

pub(crate) use config::RedisConfig;

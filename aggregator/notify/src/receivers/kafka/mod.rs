//! Produces alerts to a Kafka topic.

mod config;
mod send;
#[cfg(test)]
mod tests;

pub(crate) use config::KafkaConfig;

//! Publishes alerts to a RabbitMQ exchange.

mod config;
mod send;
#[cfg(test)]
mod tests;

pub(crate) use config::RabbitmqConfig;

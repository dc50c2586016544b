//! Sends alerts to the Splunk HTTP Event Collector.

mod config;
mod send;
#[cfg(test)]
mod tests;

pub(crate) use config::SplunkConfig;

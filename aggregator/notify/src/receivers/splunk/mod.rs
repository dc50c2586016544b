//! The HTTP Event Collector of Splunk.

mod config;
mod send;
#[cfg(test)]
mod tests;

pub(crate) use config::SplunkConfig;

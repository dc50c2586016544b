//! Sends each notification as an email with plain text and HTML parts.

mod config;
mod mail;
mod send;
mod session;
#[cfg(test)]
mod tests;

pub(crate) use config::SmtpConfig;

//! Posts notifications or, in archive mode, alerts to a URL as JSON. Headers carry the ID, the
//! optional signature and a notification's attempt number.

mod archive;
mod config;
mod destination;
mod message;
mod send;
#[cfg(test)]
mod tests;
mod updates;

pub(crate) use archive::AlertWebhook;
pub(crate) use config::WebhookConfig;
pub(crate) use destination::Destination;
pub(crate) use send::{NotificationBody, Webhook};
pub(crate) use updates::{UpdateOptions, Updates};

//! Posts JSON to a URL: notifications by default, or alerts in archive mode. Headers carry the
//! request ID, an optional signature and, for notifications, the attempt number.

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

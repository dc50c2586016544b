//! Posts each notification as JSON to a URL. Headers identify, sign and count the attempts.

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
pub(crate) use send::{Notifications, Webhook};
pub(crate) use updates::{UpdateOptions, Updates};

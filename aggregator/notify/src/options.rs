//! Traits for declaring a receiver type's options and building receivers from them.

use std::sync::Arc;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tiercel_config::{Document, Section};
use tiercel_http_client::OptionError;

use crate::{Archive, Notifier};

/// The options for a receiver type.
pub(crate) trait ReceiverConfig: DeserializeOwned + JsonSchema {
    /// The name of this type's configuration section.
    const KIND: &'static str;

    /// An example configuration, used in the documentation.
    const EXAMPLE: &'static str;

    /// Common options that appear in the same section: `HttpOptions`, `TlsOptions` or `NoOptions`.
    type Shared: DeserializeOwned + JsonSchema;

    /// The supported modes. The first is the default.
    const MODES: &'static [Mode] = &[Mode::Notify];

    /// Whether messages are read by people rather than software. If so, notifications are organized
    /// into one thread per incident.
    const IS_HUMAN_FACING: bool = false;

    /// Builds the receiver in the requested mode. May read files, but doesn't open connections.
    fn build(
        self,
        shared: Self::Shared,
        context: &Context<'_>,
    ) -> Result<BuiltReceiver, OptionError>;
}

/// A receiver type.
pub(crate) trait Kind: Sync {
    /// The name of this type's configuration section.
    fn name(&self) -> &str;

    /// The supported modes. The first is the default.
    fn modes(&self) -> &[Mode];

    /// See [`ReceiverConfig::IS_HUMAN_FACING`].
    fn is_human_facing(&self) -> bool;

    /// Builds a receiver, reporting any configuration errors to `document`.
    fn build(
        &self,
        document: &mut Document,
        section: &Section,
        context: &Context<'_>,
    ) -> Option<BuiltReceiver>;

    /// The JSON schema for this type's options.
    fn schema(&self, generator: &mut SchemaGenerator) -> Schema;

    /// An example configuration in YAML.
    fn example(&self) -> &str;
}

/// Settings from outside a receiver's own section.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) mode: Mode,
    /// The web UI's base URL.
    pub(crate) external_url: Option<&'a str>,
}

/// A receiver built for a specific mode.
#[derive(Debug)]
pub(crate) enum BuiltReceiver {
    Notifier(Box<dyn Notifier>),
    Archive(Arc<dyn Archive>),
}

/// Whether the receiver gets notifications or every alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub(crate) enum Mode {
    /// Send notifications, subject to routing, deduplication, grouping, silences and rate limits.
    Notify,
    /// Send every accepted alert, bypassing routing.
    Archive,
}

/// A placeholder for receiver types with no shared options.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NoOptions {}

/// How to handle a notification that may or may not have been delivered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum DeliveryGuarantee {
    /// Resend the notification, marked as a possible duplicate.
    #[default]
    AtLeastOnce,
    /// Mark the notification as failed. You can resend it manually.
    AtMostOnce,
}

/// Returns the error message for a receiver type or option that requires a disabled Cargo feature.
pub(crate) fn built_without(feature: &str) -> String {
    format!("this aggregator was built without the `{feature}` Cargo feature")
}

/// Returns a schema's `properties` object, creating it if necessary.
pub(crate) fn properties(schema: &mut Schema) -> &mut serde_json::Map<String, Value> {
    let properties = schema
        .ensure_object()
        .entry("properties")
        .or_insert_with(|| json!({}));
    properties
        .as_object_mut()
        .expect("`properties` is an object")
}

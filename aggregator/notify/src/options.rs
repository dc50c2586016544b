//! How a kind of receiver declares its options and is built from them.

use std::sync::Arc;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tiercel_config::{Document, Section};
use tiercel_http_client::OptionError;

use crate::{Archive, Notifier};

/// The options of one kind of receiver.
pub(crate) trait ReceiverConfig: DeserializeOwned + JsonSchema {
    /// The key of the section with the options.
    const KIND: &'static str;

    /// An example of the section, for the documentation.
    const EXAMPLE: &'static str;

    /// Options that several kinds have, in the same section: `HttpOptions`, `TlsOptions` or
    /// `NoOptions`.
    type Shared: DeserializeOwned + JsonSchema;

    /// Supported modes, the default first.
    const MODES: &'static [Mode] = &[Mode::Notify];

    /// Whether people read the messages of this kind, not programs. Routes then send one thread for
    /// each incident.
    const IS_FOR_PEOPLE: bool = false;

    /// Builds the receiver in one of its modes. Reads files, but opens no connection.
    fn build(
        self,
        shared: Self::Shared,
        context: &Context<'_>,
    ) -> Result<BuiltReceiver, OptionError>;
}

/// A kind of receiver.
pub(crate) trait Kind: Sync {
    /// The key of the section with the options of this kind.
    fn name(&self) -> &str;

    /// Supported modes, the default first.
    fn modes(&self) -> &[Mode];

    /// See [`ReceiverConfig::IS_FOR_PEOPLE`].
    fn is_for_people(&self) -> bool;

    /// Builds a receiver, or reports the errors in its section.
    fn build(
        &self,
        document: &mut Document,
        section: &Section,
        context: &Context<'_>,
    ) -> Option<BuiltReceiver>;

    /// The JSON schema of the options of this kind.
    fn schema(&self, generator: &mut SchemaGenerator) -> Schema;

    /// An example of the options of this kind, in YAML.
    fn example(&self) -> &str;
}

/// What a receiver is built for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) mode: Mode,
    /// URL of the web UI.
    pub(crate) external_url: Option<&'a str>,
}

/// A receiver in one mode.
#[derive(Debug)]
pub(crate) enum BuiltReceiver {
    Notifier(Box<dyn Notifier>),
    Archive(Arc<dyn Archive>),
}

/// What a receiver gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub(crate) enum Mode {
    /// Notifications: after routing, deduplication, grouping, silences and limits.
    Notify,
    /// Every accepted alert, without a route.
    Archive,
}

/// For kinds without shared options.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NoOptions {}

/// What happens when it is unknown whether a notification was delivered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum DeliveryGuarantee {
    /// It is sent again, marked as a possible duplicate.
    #[default]
    AtLeastOnce,
    /// It fails, and can be resent manually.
    AtMostOnce,
}

/// Returns the error for a kind or an option that needs a cargo feature which this build lacks.
pub(crate) fn built_without(feature: &str) -> String {
    format!("this aggregator was built without the cargo feature `{feature}`")
}

/// Returns the `properties` of a schema, and adds them if they are missing.
pub(crate) fn properties(schema: &mut Schema) -> &mut serde_json::Map<String, Value> {
    let properties = schema
        .ensure_object()
        .entry("properties")
        .or_insert_with(|| json!({}));
    properties
        .as_object_mut()
        .expect("the properties of a schema are an object")
}

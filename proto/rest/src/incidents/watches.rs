//! Watched indicators.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::agents::MissingHost;

/// The indicators that can be watched for an incident.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WatchCandidates {
    /// The indicators, with the recommended ones first.
    pub candidates: Vec<WatchCandidate>,
}

/// An indicator that can be watched.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WatchCandidate {
    /// A SHA-256 hash, a domain, an IP address, or a login in the form `USER@ADDRESS`.
    pub value: String,
    /// Where the value was seen: the path of the hashed file, or a program name.
    pub source: String,
    /// Why the value may match routine activity. Absent if watching it is recommended.
    pub caution: Option<String>,
}

/// Starts or renews watches for an incident.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewWatches {
    /// The values to watch, each of which must be one of the incident's candidates.
    pub values: Vec<String>,
    /// How long to watch them, such as `14days`. At most 90 days.
    pub duration: String,
}

/// A list of active watches.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Watches {
    /// The watches, oldest first.
    pub watches: Vec<Watch>,
    /// After a change, the nodes that haven't applied it. Disconnected nodes apply it when they
    /// reconnect.
    pub missing: Vec<MissingHost>,
}

/// An indicator from an attack, which raises an alert if it's seen again.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Watch {
    /// A SHA-256 hash, a domain, an IP address, or a login in the form `USER@ADDRESS`.
    pub value: String,
    /// ID of the incident that the indicator comes from.
    pub incident: String,
    /// When the watch ends.
    pub expires_at: String,
    /// Who started the watch.
    pub author: String,
    /// The author's scope, which limits where the watch applies. Empty if it applies everywhere.
    pub scope: String,
}

//! Extracts artifacts (programs, files and addresses) from alerts.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::Alert;
use tiercel_detection::search::quote;

/// All alert fields that can contain an artifact.
pub const ARTIFACT_FIELDS: &[&str] = &[
    "proc.exepath",
    "proc.script",
    "fd.name",
    "fs.path.written",
    "fs.path.removed",
    "fs.path.name",
    "evt.arg.filename",
    "fd.sip",
];
/// The fields that can contain a program.
pub const PROGRAM_FIELDS: &[&str] = &["proc.exepath", "proc.script"];
const FILE_FIELDS: &[&str] = &[
    "fd.name",
    "fs.path.written",
    "fs.path.removed",
    "fs.path.name",
    "evt.arg.filename",
];

const ARTIFACTS_PER_KIND_MAX: usize = 20;
/// Maximum artifact length. Longer values are skipped because search conditions have a length
/// limit.
const VALUE_BYTES_MAX: usize = 512;

/// The type of an artifact.
#[expect(missing_docs, reason = "doc comments would end up in the API schema")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Kind {
    Program,
    File,
    Address,
}

/// A program, file or address from one of the incident's alerts.
#[derive(Debug, Clone)]
pub struct Artifact {
    /// What `value` names.
    pub kind: Kind,
    /// A path, an IP address, or an address and port.
    pub value: String,
    /// Whether any alert shows that the file was written or removed.
    pub is_modified: bool,
}

/// Adds an alert's artifacts to the list, skipping duplicates, up to 20 of each kind.
pub fn add_artifacts(alert: &Alert, artifacts: &mut Vec<Artifact>) {
    for &field in ARTIFACT_FIELDS {
        let text = alert
            .text(field)
            .filter(|text| text.len() <= VALUE_BYTES_MAX);
        let Some((kind, value)) = text.and_then(|text| extract_artifact(field, text)) else {
            continue;
        };
        let is_modified = matches!(field, "fs.path.written" | "fs.path.removed");

        let has_room =
            artifacts.iter().filter(|known| known.kind == kind).count() < ARTIFACTS_PER_KIND_MAX;
        let existing = artifacts
            .iter_mut()
            .find(|known| known.kind == kind && known.value == value);
        if let Some(existing) = existing {
            existing.is_modified |= is_modified;
        } else if has_room {
            artifacts.push(Artifact {
                kind,
                value: value.to_owned(),
                is_modified,
            });
        }
    }
}

/// Returns the artifact in an alert field's value, if any.
pub fn extract_artifact<'v>(field: &str, value: &'v str) -> Option<(Kind, &'v str)> {
    let is_path = value.starts_with('/');
    match field {
        "proc.exepath" | "proc.script" => is_path.then_some((Kind::Program, value)),
        _ if is_path => Some((Kind::File, value)),
        "fd.sip" => value
            .parse::<IpAddr>()
            .is_ok()
            .then_some((Kind::Address, value)),
        "fd.name" => {
            // Connections are formatted as `client:port->server:port`.
            let (client, server) = value.rsplit_once('>')?;
            let is_connection = client.ends_with('-') && server.contains(':');
            is_connection.then_some((Kind::Address, server))
        }
        _ => None,
    }
}

impl Artifact {
    /// Returns a search condition that matches alerts containing this artifact.
    pub fn condition(&self) -> String {
        let value = self.value.as_str();
        match self.kind {
            Kind::Program => any_field_equals(PROGRAM_FIELDS, value),
            Kind::File => any_field_equals(FILE_FIELDS, value),
            Kind::Address if value.parse::<IpAddr>().is_ok() => {
                any_field_equals(&["fd.sip"], value)
            }
            Kind::Address => format!("fd.name endswith {}", quote(&format!("->{value}"))),
        }
    }
}

fn any_field_equals(fields: &[&str], value: &str) -> String {
    let comparisons: Vec<String> = fields
        .iter()
        .map(|field| format!("{field} = {}", quote(value)))
        .collect();
    comparisons.join(" or ")
}

//! Extracts artifacts (programs, files and addresses) from an incident's alerts and finds where
//! else they appear in the history.

use std::net::IpAddr;

use rustc_hash::FxHashMap;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::{Alert, with_cluster};
use tiercel_detection::search::{SearchCondition, quote};
use tiercel_history::{Filter, Occurrences, Query};
use tiercel_linux::is_packaged_program;
use tiercel_rest as rest;
use tiercel_state::rfc3339;

use super::report::Report;
use crate::resources::search;
use crate::{Api, ApiError};

/// All alert fields that can contain an artifact.
const ARTIFACT_FIELDS: &[&str] = &[
    "proc.exepath",
    "proc.script",
    "fd.name",
    "fs.path.written",
    "fs.path.removed",
    "fs.path.name",
    "evt.arg.filename",
    "fd.sip",
];
const PROGRAM_FIELDS: &[&str] = &["proc.exepath", "proc.script"];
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
/// Maximum number of other hosts or workloads listed by name for an artifact.
const LISTED_NAMES_MAX: usize = 3;

/// How long before the incident an artifact can first appear and still count as new, if it wasn't
/// seen on other hosts or workloads. The margin exists because the early stages of an attack may
/// not trigger a warning.
const NEW_MARGIN_MS: u64 = 3_600_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub(super) enum Kind {
    Program,
    File,
    Address,
}

/// A program, file or address from one of the incident's alerts.
#[derive(Clone)]
struct Artifact {
    kind: Kind,
    value: String,
    /// Whether any alert shows that the file was written or removed.
    is_modified: bool,
}

/// Returns an incident's artifacts and their occurrences among the alerts that match `filter`.
pub(super) async fn find(
    api: &Api,
    mut filter: Filter,
    report: &Report,
    only_kind: Option<Kind>,
) -> Result<rest::Artifacts, ApiError> {
    let mut artifacts = Vec::new();
    for entry in &report.entries {
        add_artifacts(&entry.alert, &mut artifacts);
    }
    artifacts.retain(|artifact| only_kind.is_none_or(|kind| kind == artifact.kind));
    artifacts.sort_by_key(|artifact| artifact.kind);
    if artifacts.is_empty() {
        return Ok(rest::Artifacts {
            complete: true,
            ..rest::Artifacts::default()
        });
    }

    if api.backend().is_remote() {
        // Filter by artifact in the remote database, so that it doesn't return field values for
        // every alert. If the combined condition is too long to parse, it is omitted, and the
        // search is slower but still correct.
        let conditions: Vec<String> = artifacts.iter().map(Artifact::condition).collect();
        let any_artifact = SearchCondition::parse(&conditions.join(" or "));
        filter.conditions.extend(any_artifact.ok());
    }
    let query = Query {
        filter,
        ..Query::default()
    };

    // Occurrences are keyed by index into `artifacts`.
    let targets = artifacts.clone();
    let (mut occurrences, complete) = search::run(api, query, move |history, query| {
        let indexes: FxHashMap<_, _> = targets
            .iter()
            .enumerate()
            .map(|(index, artifact)| ((artifact.kind, artifact.value.as_str()), index))
            .collect();
        let fields = if only_kind == Some(Kind::Program) {
            PROGRAM_FIELDS
        } else {
            ARTIFACT_FIELDS
        };
        history.occurrences(query, fields, &|field, value| {
            indexes.get(&extract_artifact(field, value)?).copied()
        })
    })
    .await?;

    let mut results = Vec::new();
    for (index, artifact) in artifacts.into_iter().enumerate() {
        if let Some(found) = occurrences.remove(&index) {
            results.extend(artifact.into_rest(found, report, complete));
        }
    }
    Ok(rest::Artifacts {
        artifacts: results,
        complete,
    })
}

/// Adds an alert's artifacts to the list, skipping duplicates, up to [`ARTIFACTS_PER_KIND_MAX`].
fn add_artifacts(alert: &Alert, artifacts: &mut Vec<Artifact>) {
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

fn extract_artifact<'v>(field: &str, value: &'v str) -> Option<(Kind, &'v str)> {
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
    fn condition(&self) -> String {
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

    /// Converts the artifact to its REST representation. An artifact is reported as new only if the
    /// entire history was searched.
    fn into_rest(
        self,
        mut occurrences: Occurrences,
        report: &Report,
        is_search_complete: bool,
    ) -> Option<rest::Artifact> {
        let incident = &report.incident;
        let [first_at, _] = occurrences.time_range?;

        // Only report hosts and workloads outside the incident.
        for location in &incident.locations {
            occurrences.hostnames.remove(&*location.hostname);
        }
        for workload in report
            .entries
            .iter()
            .filter_map(|entry| entry.alert.workload())
        {
            occurrences
                .workloads
                .remove(&with_cluster(&workload, &incident.origin.cluster));
        }

        let is_unique_to_incident =
            occurrences.hostnames.is_empty() && occurrences.workloads.is_empty();
        let margin_ms = if is_unique_to_incident {
            NEW_MARGIN_MS
        } else {
            0
        };

        Some(rest::Artifact {
            kind: match self.kind {
                Kind::Program => rest::ArtifactKind::Program,
                Kind::File => rest::ArtifactKind::File,
                Kind::Address => rest::ArtifactKind::Address,
            },
            condition: self.condition(),
            packaged: self.kind == Kind::Program && is_packaged_program(&self.value),
            value: self.value,
            written: self.is_modified,
            alerts: occurrences.alerts,
            first_seen: rfc3339(first_at),
            new: is_search_complete && first_at.plus_ms(margin_ms) >= incident.first_at,
            other_hosts: occurrences.hostnames.len(),
            other_hostnames: occurrences
                .hostnames
                .into_iter()
                .take(LISTED_NAMES_MAX)
                .collect(),
            other_workloads: occurrences.workloads.len(),
            other_workload_names: occurrences
                .workloads
                .into_iter()
                .take(LISTED_NAMES_MAX)
                .collect(),
        })
    }
}

fn any_field_equals(fields: &[&str], value: &str) -> String {
    let comparisons: Vec<String> = fields
        .iter()
        .map(|field| format!("{field} = {}", quote(value)))
        .collect();
    comparisons.join(" or ")
}

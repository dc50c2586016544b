//! The artifacts of an incident: the programs, files and addresses that its alerts name, and where
//! else in the history they occur.

use std::net::IpAddr;

use rustc_hash::FxHashMap;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::Alert;
use tiercel_detection::search::{SearchCondition, quote};
use tiercel_history::{Filter, Occurrences, Query};
use tiercel_rest as rest;
use tiercel_state::{Incident, rfc3339};

use super::report::Report;
use crate::resources::search;
use crate::{Api, ApiError};

/// All fields of an alert that can name an artifact.
const FIELDS: &[&str] = &[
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

/// Limit for the artifacts of each kind.
const KIND_MAX: usize = 20;
/// Longer values are left out, because the length of a search condition is limited.
const VALUE_BYTES_MAX: usize = 512;
/// Limit for the other hosts, and for the other workloads, that are named for an artifact.
const NAMES_MAX: usize = 3;

/// An artifact that occurs only on the hosts of an incident still counts as new if it first
/// appeared this long before the incident. The first steps of an attack may have caused no warning.
const NEW_MS: u64 = 3_600_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub(super) enum Kind {
    Program,
    File,
    Address,
}

/// A program, file or address that an alert of the incident names.
#[derive(Clone)]
struct Artifact {
    kind: Kind,
    value: String,
    /// Whether an alert says that the file was written or removed.
    is_written: bool,
}

/// Returns the artifacts of an incident (the programs, files and addresses in its alerts), and for
/// each artifact where else it occurs in the alerts that match `filter`. With `only`, artifacts of
/// other kinds are left out.
pub(super) async fn find(
    api: &Api,
    mut filter: Filter,
    report: &Report,
    only: Option<Kind>,
) -> Result<rest::Artifacts, ApiError> {
    let mut artifacts = Vec::new();
    for entry in &report.entries {
        add_artifacts(&entry.alert, &mut artifacts);
    }
    artifacts.retain(|artifact| only.is_none_or(|kind| kind == artifact.kind));
    artifacts.sort_by_key(|artifact| artifact.kind);
    if artifacts.is_empty() {
        return Ok(rest::Artifacts {
            complete: true,
            ..rest::Artifacts::default()
        });
    }

    if api.backend.is_remote() {
        // Add a condition that matches any artifact, so that the database does not send the values
        // of all alerts. If that condition is too long to parse, the search is slower but still
        // correct.
        let conditions: Vec<String> = artifacts.iter().map(Artifact::condition).collect();
        let any_artifact = SearchCondition::parse(&conditions.join(" or "));
        filter.conditions.extend(any_artifact.ok());
    }
    let query = Query {
        filter,
        ..Query::default()
    };

    // The history counts the occurrences of each artifact under its index in `artifacts`.
    // `classify` converts the value of a field to the kind and the value of an artifact.
    let wanted = artifacts.clone();
    let (mut occurrences, complete) = search::run(api, query, move |history, query| {
        let indexes: FxHashMap<_, _> = wanted
            .iter()
            .enumerate()
            .map(|(index, artifact)| ((artifact.kind, artifact.value.as_str()), index))
            .collect();
        let fields = if only == Some(Kind::Program) {
            PROGRAM_FIELDS
        } else {
            FIELDS
        };
        history.occurrences(query, fields, &|field, value| {
            indexes.get(&classify(field, value)?).copied()
        })
    })
    .await?;

    let mut described = Vec::new();
    for (index, artifact) in artifacts.into_iter().enumerate() {
        if let Some(found) = occurrences.remove(&index) {
            described.extend(artifact.describe(found, &report.incident, complete));
        }
    }
    Ok(rest::Artifacts {
        artifacts: described,
        complete,
    })
}

/// Adds the artifacts that an alert names to the list, without duplicates and up to [`KIND_MAX`].
fn add_artifacts(alert: &Alert, artifacts: &mut Vec<Artifact>) {
    for &field in FIELDS {
        let text = alert
            .text(field)
            .filter(|text| text.len() <= VALUE_BYTES_MAX);
        let Some((kind, value)) = text.and_then(|text| classify(field, text)) else {
            continue;
        };
        let is_written = matches!(field, "fs.path.written" | "fs.path.removed");

        let has_room = artifacts.iter().filter(|known| known.kind == kind).count() < KIND_MAX;
        let same = artifacts
            .iter_mut()
            .find(|known| known.kind == kind && known.value == value);
        if let Some(same) = same {
            same.is_written |= is_written;
        } else if has_room {
            artifacts.push(Artifact {
                kind,
                value: value.to_owned(),
                is_written,
            });
        }
    }
}

/// Returns the kind and the name of the artifact in the value of a field, if it contains one.
fn classify<'v>(field: &str, value: &'v str) -> Option<(Kind, &'v str)> {
    let is_path = value.starts_with('/');
    match field {
        "proc.exepath" | "proc.script" => is_path.then_some((Kind::Program, value)),
        _ if is_path => Some((Kind::File, value)),
        "fd.sip" => value
            .parse::<IpAddr>()
            .is_ok()
            .then_some((Kind::Address, value)),
        "fd.name" => {
            // The name of a connection is `client:port->server:port`.
            let (client, server) = value.rsplit_once('>')?;
            let is_connection = client.ends_with('-') && server.contains(':');
            is_connection.then_some((Kind::Address, server))
        }
        _ => None,
    }
}

impl Artifact {
    /// Returns the search condition for the alerts that name this artifact.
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

    /// Converts the artifact and its occurrences for the response. The artifact can only be called
    /// new if `is_complete` says that the whole history was searched.
    fn describe(
        self,
        mut found: Occurrences,
        incident: &Incident,
        is_complete: bool,
    ) -> Option<rest::Artifact> {
        // `times` has the times of the first and the last alert, and is `None` without alerts.
        let [first_at, _] = found.times?;

        // Only the hosts and workloads outside of the incident are reported.
        for place in &incident.places {
            found.hostnames.remove(&*place.hostname);
        }
        found.workloads.remove(&*incident.origin.name);

        // An artifact is new if it first appeared during the incident. If it occurs on no other
        // host or workload, it may also have appeared up to `NEW_MS` earlier.
        let is_only_here = found.hostnames.is_empty() && found.workloads.is_empty();
        let margin_ms = if is_only_here { NEW_MS } else { 0 };

        Some(rest::Artifact {
            kind: match self.kind {
                Kind::Program => rest::ArtifactKind::Program,
                Kind::File => rest::ArtifactKind::File,
                Kind::Address => rest::ArtifactKind::Address,
            },
            condition: self.condition(),
            value: self.value,
            written: self.is_written,
            alerts: found.alerts,
            first_seen: rfc3339(first_at),
            new: is_complete && first_at.plus_ms(margin_ms) >= incident.first_at,
            other_hosts: found.hostnames.len(),
            other_hostnames: found.hostnames.into_iter().take(NAMES_MAX).collect(),
            other_workloads: found.workloads.len(),
            other_workload_names: found.workloads.into_iter().take(NAMES_MAX).collect(),
        })
    }
}

fn any_field_equals(fields: &[&str], value: &str) -> String {
    let tests: Vec<String> = fields
        .iter()
        .map(|field| format!("{field} = {}", quote(value)))
        .collect();
    tests.join(" or ")
}

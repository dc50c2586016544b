//! Finds where else an incident's artifacts (programs, files and addresses) appear in the history.

use rustc_hash::FxHashMap;
use tiercel_alert::with_cluster;
use tiercel_detection::search::SearchCondition;
use tiercel_history::{Filter, Occurrences, Query};
use tiercel_investigation::artifacts::{
    ARTIFACT_FIELDS, Artifact, Kind, PROGRAM_FIELDS, add_artifacts, extract_artifact,
};
use tiercel_linux::is_packaged_program;
use tiercel_rest as rest;
use tiercel_state::rfc3339;

use super::report::Report;
use crate::resources::search;
use crate::{Api, ApiError};

/// Maximum number of other hosts or workloads listed by name for an artifact.
const LISTED_NAMES_MAX: usize = 3;

/// How long before the incident an artifact can first appear and still count as new, if it wasn't
/// seen on other hosts or workloads. The margin exists because the early stages of an attack may
/// not trigger a warning.
const NEW_MARGIN_MS: u64 = 3_600_000;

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
            results.extend(describe(artifact, found, report, complete));
        }
    }
    Ok(rest::Artifacts {
        artifacts: results,
        complete,
    })
}

/// Converts an artifact to its REST representation. An artifact is reported as new only if the
/// entire history was searched.
fn describe(
    artifact: Artifact,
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
        kind: match artifact.kind {
            Kind::Program => rest::ArtifactKind::Program,
            Kind::File => rest::ArtifactKind::File,
            Kind::Address => rest::ArtifactKind::Address,
        },
        condition: artifact.condition(),
        packaged: artifact.kind == Kind::Program && is_packaged_program(&artifact.value),
        value: artifact.value,
        written: artifact.is_modified,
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

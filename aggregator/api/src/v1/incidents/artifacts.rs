//! The programs, files and addresses of an incident, and where else the history has them.

use rustc_hash::FxHashMap;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::Alert;
use tiercel_detection::search::{SearchCondition, quote};
use tiercel_history::{Filter, Query};
use tiercel_rest as rest;
use tiercel_state::rfc3339;

use super::report::Report;
use crate::resources::search;
use crate::{Api, ApiError};

/// The fields that name artifacts.
const FIELDS: [&str; 6] = [
    "proc.exepath",
    "proc.script",
    "fd.name",
    "fs.path.written",
    "fs.path.removed",
    "fd.sip",
];

/// Limit for the artifacts of each kind.
const KIND_MAX: usize = 20;
/// Longer values are left out: a condition has a limit.
const VALUE_BYTES_MAX: usize = 512;
const NAMES_MAX: usize = 3;

/// What has appeared on its hosts this long before an incident is still new: its first steps may
/// have been no warnings.
const NEW_MS: u64 = 3_600_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub(super) enum Kind {
    Program,
    File,
    Address,
}

/// Returns what the value of one of [`FIELDS`] names.
fn artifact<'v>(field: &str, value: &'v str) -> Option<(Kind, &'v str)> {
    match field {
        "proc.exepath" | "proc.script" => {
            Some((Kind::Program, value)).filter(|_| value.starts_with('/'))
        }
        _ if value.starts_with('/') => Some((Kind::File, value)),
        "fd.sip" => {
            Some((Kind::Address, value)).filter(|_| value.parse::<std::net::IpAddr>().is_ok())
        }
        "fd.name" => value
            .rsplit_once('>')
            .filter(|(client, server)| client.ends_with('-') && server.contains(':'))
            .map(|(_, server)| (Kind::Address, server)),
        _ => None,
    }
}

/// Returns the condition for the alerts that name an artifact.
fn condition(kind: Kind, value: &str) -> String {
    let any = |fields: &[&str]| {
        fields
            .iter()
            .map(|field| format!("{field} = {}", quote(value)))
            .collect::<Vec<_>>()
            .join(" or ")
    };
    match kind {
        Kind::Program => any(&FIELDS[..2]),
        Kind::File => any(&FIELDS[2..5]),
        Kind::Address if value.parse::<std::net::IpAddr>().is_ok() => any(&["fd.sip"]),
        Kind::Address => format!("fd.name endswith {}", quote(&format!("->{value}"))),
    }
}

fn of_alert(alert: &Alert) -> impl Iterator<Item = (Kind, &str, bool)> {
    FIELDS.into_iter().filter_map(|field| {
        let (kind, value) = artifact(
            field,
            alert
                .text(field)
                .filter(|value| value.len() <= VALUE_BYTES_MAX)?,
        )?;
        Some((kind, value, field.starts_with("fs.path")))
    })
}

pub(super) async fn find(
    api: &Api,
    mut filter: Filter,
    report: &Report,
    only: Option<Kind>,
) -> Result<rest::Artifacts, ApiError> {
    let mut named: Vec<(Kind, String, bool)> = Vec::new();
    for (kind, value, is_written) in report
        .entries
        .iter()
        .flat_map(|entry| of_alert(&entry.alert))
    {
        let has_room = named.iter().filter(|(known, ..)| *known == kind).count() < KIND_MAX;
        match named
            .iter_mut()
            .find(|known| known.0 == kind && known.1 == value)
        {
            Some(known) => known.2 |= is_written,
            None => named.extend(has_room.then(|| (kind, value.to_owned(), is_written))),
        }
    }
    named.retain(|(kind, ..)| only.is_none_or(|only| only == *kind));
    if named.is_empty() {
        return Ok(rest::Artifacts {
            complete: true,
            ..rest::Artifacts::default()
        });
    }
    named.sort_by_key(|(kind, ..)| *kind);
    let conditions: Vec<String> = named
        .iter()
        .map(|(kind, value, _)| condition(*kind, value))
        .collect();
    if api.backend.is_remote() {
        // Otherwise the database would send the values of all alerts. A condition that is too long
        // only makes it slower.
        filter
            .conditions
            .extend(SearchCondition::parse(&conditions.join(" or ")).ok());
    }
    let wanted = named.clone();
    let counted = search::run(
        api,
        Query {
            filter,
            ..Query::default()
        },
        move |history, query| {
            let numbers: FxHashMap<_, _> = wanted
                .iter()
                .enumerate()
                .map(|(number, (kind, value, _))| ((*kind, &**value), number))
                .collect();
            let fields = if only == Some(Kind::Program) {
                &FIELDS[..2]
            } else {
                &FIELDS
            };
            history.occurrences(query, fields, &|field, value| {
                numbers.get(&artifact(field, value)?).copied()
            })
        },
    );
    let (mut counted, complete) = counted.await?;
    let describe =
        |(number, ((kind, value, written), condition)): (usize, ((Kind, String, bool), String))| {
            let mut found = counted.remove(&number)?;
            let [first_at, _] = found.times?;
            found.hostnames.retain(|name| {
                report
                    .record
                    .places
                    .iter()
                    .all(|(hostname, _)| **hostname != **name)
            });
            found.workloads.remove(&*report.record.name);
            let margin_ms = if found.hostnames.is_empty() && found.workloads.is_empty() {
                NEW_MS
            } else {
                0
            };
            Some(rest::Artifact {
                kind: match kind {
                    Kind::Program => rest::ArtifactKind::Program,
                    Kind::File => rest::ArtifactKind::File,
                    Kind::Address => rest::ArtifactKind::Address,
                },
                value,
                written,
                condition,
                alerts: found.alerts,
                first_seen: rfc3339(first_at),
                new: complete && first_at.plus_ms(margin_ms) >= report.record.first_at,
                other_hosts: found.hostnames.len(),
                other_hostnames: found.hostnames.into_iter().take(NAMES_MAX).collect(),
                other_workloads: found.workloads.len(),
                other_workload_names: found.workloads.into_iter().take(NAMES_MAX).collect(),
            })
        };
    Ok(rest::Artifacts {
        artifacts: named
            .into_iter()
            .zip(conditions)
            .enumerate()
            .filter_map(describe)
            .collect(),
        complete,
    })
}

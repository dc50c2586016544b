//! Reads the alerts of an incident, and tells its story.

use std::collections::{BTreeMap, BTreeSet};

use tiercel_alert::{Alert, Origin, Priority};
use tiercel_history::{FindingCounts, HistoryAlert, Query};
use tiercel_rest as rest;
use tiercel_state::{Incident, Note, NoteSubject, State, rfc3339};

use super::{find, not_found};
use crate::auth::Principal;
use crate::resources::to_rest;
use crate::resources::{alerts, incidents, notes, process_tree, search};
use crate::{Api, ApiError};

/// Limit for the findings of a timeline. A longer one cannot be read.
const ENTRIES_MAX: usize = 200;

/// Limit for the further alerts whose processes are in the tree.
const REPETITIONS_MAX: usize = 200;

/// An incident with the alerts that a user may see.
pub(super) struct Report {
    pub(super) record: Incident,
    /// By the time of the event.
    pub(super) entries: Vec<Entry>,
    query: Query,
    missing: Option<String>,
}

/// A finding with its first alert in the incident.
pub(super) struct Entry {
    stored: HistoryAlert,
    /// The same with its processes.
    pub(super) alert: Alert,
    counts: FindingCounts,
    /// Time of the event of its latest alert.
    last_time: String,
}

impl Report {
    pub(super) async fn read(api: &Api, principal: &Principal, id: &str) -> Result<Self, ApiError> {
        let (record, now) = (find(api, id)?, api.view.now());
        let (query, has_scope) = (
            incidents::alerts_of(&record, principal.filter()?),
            !principal.access.scope.is_empty(),
        );
        let read = search::run(api, query.clone(), move |history, query| {
            let (counted, is_complete) = history.findings(query, now)?;
            let mut shown = Vec::from_iter(
                counted
                    .values()
                    .map(|it| (it.priority, it.oldest, it.newest)),
            );
            shown.sort_unstable();
            let ends = shown
                .iter()
                .take(ENTRIES_MAX)
                .flat_map(|(_, oldest, newest)| [*oldest, *newest]);
            let alerts = history.alerts_at(&Vec::from_iter(BTreeSet::from_iter(ends)))?;
            let visible = if has_scope {
                history.incidents(query)?.0.into_values().next()
            } else {
                None
            };
            Ok((
                counted,
                alerts,
                visible,
                history.missing(query),
                is_complete,
            ))
        });
        let (counted, alerts, visible, missing, is_complete) = read.await?;
        let mut record = match has_scope {
            true => visible
                .and_then(|counts| incidents::narrow(&record, &counts))
                .ok_or_else(|| not_found(id))?,
            false => Incident::clone(&record),
        };
        let (findings, stored) = (
            counted.len(),
            counted.values().map(|it| it.alerts).sum::<u64>(),
        );
        let lacks = || {
            format!(
                "the history has {stored} of its {} alerts: the others are too new or too old",
                record.alerts
            )
        };
        let missing = missing
            .or_else(|| (!is_complete).then(|| "the search took too long".to_owned()))
            .or_else(|| {
                (findings > ENTRIES_MAX).then(|| {
                    format!("these are the {ENTRIES_MAX} most severe of {findings} findings")
                })
            })
            .or_else(|| (stored < record.alerts).then(lacks));
        record.alerts = stored;
        let entry = |stored: &HistoryAlert| {
            let counts = counted
                .get(&stored.fingerprint)
                .filter(|it| it.oldest == stored.cursor)?
                .clone();
            let latest = alerts
                .iter()
                .find(|it| it.cursor == counts.newest)
                .unwrap_or(stored);
            let alert = Alert {
                processes: stored.processes.clone(),
                ..Alert::from_falco_json(&stored.alert_json).ok()?
            };
            Some(Entry {
                stored: stored.clone(),
                alert,
                counts,
                last_time: alerts::describe(latest).time,
            })
        };
        let mut entries: Vec<Entry> = alerts.iter().filter_map(entry).collect();
        entries.sort_by_key(|entry| (entry.alert.time, entry.stored.cursor));
        Ok(Self {
            record,
            entries,
            query,
            missing,
        })
    }

    pub(super) async fn details(
        self,
        api: &Api,
        principal: &Principal,
    ) -> Result<rest::IncidentDetails, ApiError> {
        let Self {
            record,
            entries,
            query,
            missing,
        } = self;
        let first: Vec<HistoryAlert> = entries.iter().map(|entry| entry.stored.clone()).collect();
        let (mut repetitions, mut complete) = (Vec::new(), missing.is_none());
        if entries
            .iter()
            .any(|entry| entry.counts.alerts > 1 && !entry.alert.processes.is_empty())
        {
            let query = Query {
                is_oldest_first: true,
                limit: REPETITIONS_MAX,
                ..query
            };
            let page = search::run(api, query, |history, query| history.query(query)).await?;
            (repetitions, complete) = (page.alerts, complete && page.next_cursor.is_none());
        }
        let (processes, own) = process_tree::build(&first, repetitions.iter());
        let (now, mut details) = (api.view.now(), rest::IncidentDetails::default());
        api.view.read(&mut |state| {
            let describe = |(
                Entry {
                    stored,
                    alert,
                    counts,
                    last_time,
                },
                process,
            ): (&Entry, &Option<usize>)| rest::TimelineEntry {
                alert: alerts::describe(stored),
                alerts: counts.alerts,
                last_time: last_time.clone(),
                activity: alert.activity(),
                user: alert.actor(),
                status: state
                    .tracked_finding(stored.fingerprint)
                    .and_then(|it| state.status_of(it, now))
                    .map(to_rest::finding_status),
                process: *process,
            };
            let is_about = |(_, note): &(u64, &Note)| {
                let is_finding =
                    |it: &Entry| note.subject == NoteSubject::Finding(it.stored.fingerprint);
                note.subject == NoteSubject::Alert(record.id) || entries.iter().any(is_finding)
            };
            details.incident = incidents::describe(state, &record, now);
            details.timeline = entries.iter().zip(&own).map(describe).collect();
            details.notified = notified(state, &record);
            details.notes = state
                .notes()
                .filter(|_| principal.access.scope.is_empty())
                .filter(is_about)
                .map(notes::describe)
                .collect();
        });
        // Before the first warning, a host can have notices that have nothing to do with it.
        let began = entries
            .iter()
            .find(|it| it.alert.priority <= Priority::Warning)
            .or(entries.first());
        let origin = began.map(|entry| origin(&entry.alert)).unwrap_or_default();
        Ok(rest::IncidentDetails {
            origin,
            tree: rest::ProcessTree {
                processes,
                alerted: None,
                complete,
            },
            missing,
            ..details
        })
    }
}

fn notified(state: &State, record: &Incident) -> Vec<rest::Notified> {
    let mut first = BTreeMap::new();
    for (receiver, at) in state.deliveries_about(record) {
        first.entry(receiver).or_insert(at);
    }
    first
        .into_iter()
        .map(|(receiver, at)| rest::Notified {
            receiver: receiver.to_string(),
            at: rfc3339(at),
        })
        .collect()
}

/// Says in which process and as which user an alert happened.
fn origin(alert: &Alert) -> String {
    let Some(actor) = alert
        .actor()
        .or_else(|| Some(alert.processes.first()?.user.to_string()))
    else {
        return String::new();
    };
    if &*alert.source == "k8s_audit" {
        return format!("Began with a request of {actor} to Kubernetes.");
    }
    let parent = alert.processes.get(1).map(|it| {
        format!(
            "{} (pid {})",
            it.command_line.split(' ').next().unwrap_or_default(),
            it.pid
        )
    });
    let parent = parent
        .or_else(|| alert.text("proc.pname").map(str::to_owned))
        .map(|parent| format!(" in {parent}"));
    let login = match alert
        .processes
        .first()
        .and_then(|process| process.origin.as_deref())
    {
        Some(Origin::Login { user, address }) if address.is_empty() => {
            format!(", in a login of {user}")
        }
        Some(Origin::Login { user, address }) => format!(", in a login of {user} from {address}"),
        Some(Origin::Service { .. }) => ", without a login".to_owned(),
        None => String::new(),
    };
    let user = alert
        .text("user.name")
        .filter(|_| !login.is_empty())
        .unwrap_or(&actor);
    let pod = alert
        .pod()
        .map(|(_, pod)| format!(" Pod {pod} on {}.", alert.hostname));
    let image = alert
        .text("container.image.repository")
        .map(|image| format!(" Image {image}."));
    let [parent, pod, image] = [parent, pod, image].map(Option::unwrap_or_default);
    format!("Began{parent} as {user}{login}.{pod}{image}")
}

//! Reads the alerts of an incident from the history, and builds its timeline and its process tree.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use tiercel_alert::{Alert, Fingerprint, Priority};
use tiercel_history::{Backend, FindingCounts, HistoryAlert, HistoryError, IncidentCounts, Query};
use tiercel_rest as rest;
use tiercel_state::{Incident, Note, NoteSubject, State, UnixMillis, rfc3339};

use crate::auth::Principal;
use crate::resources::{alerts, incidents, notes, process_tree, search, to_rest};
use crate::{Api, ApiError};

/// Limit for the findings of a timeline. Nobody could read a longer timeline.
const ENTRIES_MAX: usize = 200;

/// Limit for the repeated alerts whose processes are added to the process tree.
const REPETITIONS_MAX: usize = 200;

/// An incident with the alerts that a user may see.
pub(super) struct Report {
    pub(super) incident: Incident,
    /// The timeline, sorted by the time of the event.
    pub(super) entries: Vec<Entry>,
    /// The search for all alerts of the incident that the user may see.
    query: Query,
    /// Why the timeline is incomplete, if it is.
    missing: Option<String>,
}

/// An entry of the timeline: a finding with its first alert in the incident.
pub(super) struct Entry {
    /// The first alert, as the history stores it.
    stored: HistoryAlert,
    /// The first alert, parsed and with its processes.
    pub(super) alert: Alert,
    counts: FindingCounts,
    /// The time of the event of the finding's latest alert.
    last_time: String,
}

impl Report {
    /// Reads the incident with this ID. It is not found if the user may see none of its findings.
    pub(super) async fn read(api: &Api, principal: &Principal, id: &str) -> Result<Self, ApiError> {
        let incident = incidents::by_id(api, id)?;
        let now = api.view.now();
        let query = incidents::alerts_of(&incident, principal.filter()?);
        let has_scope = !principal.access.scope.is_empty();

        let stored = search::run(api, query.clone(), move |history, query| {
            StoredFindings::read(history, query, now, has_scope)
        })
        .await?;

        // The incident in the replicated state includes alerts that a user with a scope may not
        // see.
        let mut incident = if has_scope {
            let visible = stored.visible.as_ref();
            visible
                .and_then(|counts| incidents::narrow(&incident, counts))
                .ok_or_else(|| incidents::not_found(id))?
        } else {
            Incident::clone(&incident)
        };

        // The report shows the number of alerts that the history has. `missing` says why the
        // timeline is incomplete, for example because the incident has counted more alerts.
        let missing = stored.gap(incident.alerts);
        incident.alerts = stored.count_alerts();

        Ok(Self {
            incident,
            entries: stored.timeline(),
            query,
            missing,
        })
    }

    /// Converts the report for the response, and adds the process tree, the notes and the
    /// receivers that were notified.
    pub(super) async fn details(
        self,
        api: &Api,
        principal: &Principal,
    ) -> Result<rest::IncidentDetails, ApiError> {
        let (tree, process_indexes) = self.process_tree(api).await?;
        let mut details = rest::IncidentDetails {
            origin: self.origin(),
            tree,
            missing: self.missing.clone(),
            ..rest::IncidentDetails::default()
        };

        let now = api.view.now();
        api.view.read(&mut |state| {
            details.incident = incidents::describe(state, &self.incident, now);
            details.timeline = self
                .entries
                .iter()
                .zip(&process_indexes)
                .map(|(entry, process)| entry.describe(state, *process, now))
                .collect();
            details.notified = notified(state, &self.incident);

            // A note can mention what is outside of a user's scope.
            if principal.access.scope.is_empty() {
                details.notes = state
                    .notes()
                    .filter(|(_, note)| self.is_subject_of(note))
                    .map(notes::describe)
                    .collect();
            }
        });
        Ok(details)
    }

    /// Returns the process tree, and for each entry of the timeline the index of its process.
    async fn process_tree(
        &self,
        api: &Api,
    ) -> Result<(rest::ProcessTree, Vec<Option<usize>>), ApiError> {
        let mut complete = self.missing.is_none();

        // The later alerts of a finding can come from other processes than its first alert.
        let mut repetitions = Vec::new();
        let has_repetitions = self
            .entries
            .iter()
            .any(|entry| entry.counts.alerts > 1 && !entry.alert.processes.is_empty());
        if has_repetitions {
            let query = Query {
                is_oldest_first: true,
                limit: REPETITIONS_MAX,
                ..self.query.clone()
            };
            let page = search::run(api, query, |history, query| history.query(query)).await?;
            complete &= page.next_cursor.is_none();
            repetitions = page.alerts;
        }

        let first_alerts: Vec<HistoryAlert> = self
            .entries
            .iter()
            .map(|entry| entry.stored.clone())
            .collect();
        let (processes, indexes) = process_tree::build(&first_alerts, repetitions.iter());
        let tree = rest::ProcessTree {
            processes,
            alerted: None,
            complete,
        };
        Ok((tree, indexes))
    }

    /// Returns a sentence about how the incident began.
    fn origin(&self) -> String {
        // Before the first warning, a host can have notices that are unrelated to the incident.
        let first_warning = self
            .entries
            .iter()
            .find(|entry| entry.alert.priority <= Priority::Warning);
        let first = first_warning.or(self.entries.first());
        first
            .map(|entry| describe_origin(&entry.alert))
            .unwrap_or_default()
    }

    /// Returns whether a note is about the incident or about a finding of its timeline.
    fn is_subject_of(&self, note: &Note) -> bool {
        note.subject == NoteSubject::Alert(self.incident.id)
            || self
                .entries
                .iter()
                .any(|entry| note.subject == NoteSubject::Finding(entry.stored.fingerprint))
    }
}

impl Entry {
    fn describe(
        &self,
        state: &State,
        process: Option<usize>,
        now: UnixMillis,
    ) -> rest::TimelineEntry {
        let status = state
            .tracked_finding(self.stored.fingerprint)
            .and_then(|finding| state.status_of(finding, now));
        rest::TimelineEntry {
            alert: alerts::describe(&self.stored),
            alerts: self.counts.alerts,
            last_time: self.last_time.clone(),
            activity: self.alert.activity(),
            user: self.alert.actor(),
            status: status.map(to_rest::finding_status),
            process,
        }
    }
}

/// What the history has of the findings of an incident.
struct StoredFindings {
    counts: HashMap<Fingerprint, FindingCounts>,
    /// The first and the latest alert of each finding, for the [`ENTRIES_MAX`] most severe
    /// findings.
    alerts: Vec<HistoryAlert>,
    /// The counts of the part of the incident that a user with a scope may see.
    visible: Option<IncidentCounts>,
    /// Describes the alerts of this period that the history lacks.
    missing: Option<String>,
    /// Whether the search counted all alerts before its time limit.
    is_complete: bool,
}

impl StoredFindings {
    /// Reads from the history the counts of the findings that match the query, and the first and
    /// latest alert of the most severe ones. For a user with a scope, it also counts the visible
    /// part of the incident.
    fn read(
        history: &dyn Backend,
        query: &Query,
        now: UnixMillis,
        has_scope: bool,
    ) -> Result<Self, HistoryError> {
        let (counts, is_complete) = history.findings(query, now)?;

        // The most severe priority is the smallest. `oldest` and `newest` are positions of alerts.
        let mut by_severity: Vec<&FindingCounts> = counts.values().collect();
        by_severity
            .sort_unstable_by_key(|finding| (finding.priority, finding.oldest, finding.newest));
        let positions: BTreeSet<_> = by_severity
            .iter()
            .take(ENTRIES_MAX)
            .flat_map(|finding| [finding.oldest, finding.newest])
            .collect();
        let alerts = history.alerts_at(&Vec::from_iter(positions))?;

        // The query selects the alerts of one incident, so the result has at most one entry.
        let visible = if has_scope {
            let (incidents, _) = history.incidents(query)?;
            incidents.into_values().next()
        } else {
            None
        };

        Ok(Self {
            counts,
            alerts,
            visible,
            missing: history.missing(query),
            is_complete,
        })
    }

    fn count_alerts(&self) -> u64 {
        self.counts.values().map(|finding| finding.alerts).sum()
    }

    /// Says why the timeline is incomplete, if it is. The incident has `expected` alerts.
    fn gap(&self, expected: u64) -> Option<String> {
        let findings = self.counts.len();
        let stored = self.count_alerts();

        if self.missing.is_some() {
            self.missing.clone()
        } else if !self.is_complete {
            Some("the search took too long".to_owned())
        } else if findings > ENTRIES_MAX {
            Some(format!(
                "these are the {ENTRIES_MAX} most severe of {findings} findings"
            ))
        } else if stored < expected {
            Some(format!(
                "the history has {stored} of its {expected} alerts: \
                 the others are too new or too old"
            ))
        } else {
            None
        }
    }

    fn timeline(&self) -> Vec<Entry> {
        let mut entries: Vec<Entry> = self
            .alerts
            .iter()
            .filter_map(|alert| self.entry(alert))
            .collect();
        entries.sort_by_key(|entry| (entry.alert.time, entry.stored.cursor));
        entries
    }

    /// Returns the entry of the timeline for an alert, if it is the first alert of its finding.
    fn entry(&self, stored: &HistoryAlert) -> Option<Entry> {
        let counts = self.counts.get(&stored.fingerprint)?;
        if counts.oldest != stored.cursor {
            return None;
        }

        let latest = self
            .alerts
            .iter()
            .find(|alert| alert.cursor == counts.newest);
        let alert = Alert {
            processes: stored.processes.clone(),
            ..Alert::from_falco_json(&stored.alert_json).ok()?
        };
        Some(Entry {
            stored: stored.clone(),
            alert,
            counts: counts.clone(),
            last_time: alerts::describe(latest.unwrap_or(stored)).time,
        })
    }
}

/// Returns the receivers that were notified about an incident, each with its first delivery.
fn notified(state: &State, incident: &Incident) -> Vec<rest::Notified> {
    let mut first = BTreeMap::new();
    for (receiver, at) in state.deliveries_about(incident) {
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
fn describe_origin(alert: &Alert) -> String {
    // The actor is the user who caused the alert, from its fields or else from its process.
    let process = alert.processes.first();
    let Some(actor) = alert.actor().or_else(|| Some(process?.user.to_string())) else {
        return String::new();
    };
    if &*alert.source == "k8s_audit" {
        return format!("Began with a request of {actor} to Kubernetes.");
    }

    // The processes begin with the alert's own, so the second is its parent.
    let mut text = "Began".to_owned();
    if let Some(parent) = alert.processes.get(1) {
        let program = parent.command_line.split(' ').next().unwrap_or_default();
        text += &format!(" in {program} (pid {})", parent.pid);
    } else if let Some(parent) = alert.text("proc.pname") {
        text += &format!(" in {parent}");
    }

    let login_user = alert.text("origin.user").unwrap_or_default();
    let login = match (alert.text("origin.kind"), alert.text("origin.address")) {
        (Some("login"), None) => format!(", in a login of {login_user}"),
        (Some("login"), Some(address)) => format!(", in a login of {login_user} from {address}"),
        (Some(_), _) => ", without a login".to_owned(),
        (None, _) => String::new(),
    };

    // `actor` can name the login too, as in `root (login carol)`. It must not be named twice.
    let user = match alert.text("user.name") {
        Some(user) if !login.is_empty() => user,
        _ => actor.as_str(),
    };
    text += &format!(" as {user}{login}.");

    if let Some((_, pod)) = alert.pod() {
        text += &format!(" Pod {pod} on {}.", alert.hostname);
    }
    if let Some(image) = alert.text("container.image.repository") {
        text += &format!(" Image {image}.");
    }
    text
}

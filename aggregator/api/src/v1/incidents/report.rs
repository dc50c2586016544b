//! Reads the alerts of an incident from the history, and builds its timeline and its process tree.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use tiercel_alert::{Alert, Fingerprint, Priority};
use tiercel_history::{
    Backend, FindingCounts, HistoryAlert, HistoryError, IncidentCounts, Page, Query,
};
use tiercel_rest as rest;
use tiercel_state::{Incident, UnixMillis};

use super::commands::Alerted;
use super::{activity, advice, entry_point, log, related, running, silenced};
use crate::auth::Principal;
use crate::resources::{alerts, incidents, process_tree, search};
use crate::{Api, ApiError};

/// Limit for the findings of a timeline. Nobody could read a longer timeline.
const ENTRIES_MAX: usize = 200;

/// Limit for the repeated alerts whose processes are added to the process tree and to the commands.
const REPETITIONS_MAX: usize = 200;

/// An incident with the alerts that a user may see.
pub(super) struct Report {
    pub(super) incident: Arc<Incident>,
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
    /// The latest alert of the finding.
    latest: HistoryAlert,
}

impl Report {
    /// Reads the incident with this ID. It is not found if the user may see none of its findings.
    pub(super) async fn read(api: &Api, principal: &Principal, id: &str) -> Result<Self, ApiError> {
        let incident = incidents::by_id(api, id)?;
        let now = api.view.now();
        let query = incidents::alerts_of(std::slice::from_ref(&incident), principal.filter()?);
        let has_scope = !principal.access.scope.is_empty();

        let stored = search::run(api, query.clone(), move |history, query| {
            StoredFindings::read(history, query, now, has_scope)
        })
        .await?;

        // The incident in the replicated state includes alerts that a user with a scope may not
        // see.
        let incident = if has_scope {
            let visible = stored.visible.as_ref();
            let narrowed = visible.and_then(|counts| incidents::narrow(&incident, counts));
            Arc::new(narrowed.ok_or_else(|| incidents::not_found(incident.id))?)
        } else {
            incident
        };

        let mut report = Self {
            missing: stored.gap(incident.alerts),
            entries: stored.timeline(),
            incident,
            query,
        };
        report.add_silenced(api, principal).await?;
        Ok(report)
    }

    /// Adds the origin's silenced alerts to the timeline. They have their own limit, so they can't
    /// displace the incident's findings.
    async fn add_silenced(&mut self, api: &Api, principal: &Principal) -> Result<(), ApiError> {
        let Some(first) = self.entries.first() else {
            return Ok(());
        };
        let Some(query) = silenced::search(&self.incident, &first.alert, principal.filter()?)?
        else {
            return Ok(());
        };

        let now = api.view.now();
        let counts_visible_part = false;
        let stored = search::run(api, query, move |history, query| {
            StoredFindings::read(history, query, now, counts_visible_part)
        })
        .await?;

        let mut entries = stored.timeline();
        entries.retain(|it| silenced::has_origin(&self.incident, &it.alert, &it.stored.sender));
        self.entries.extend(entries);
        self.entries
            .sort_by_key(|entry| (entry.alert.time, entry.stored.cursor));

        if self.missing.is_none() {
            self.missing = stored
                .gap(0)
                .map(|gap| format!("among the silenced alerts, {gap}"));
        }
        Ok(())
    }

    /// Converts the report for the response, and adds the activity, the process tree, the advice of
    /// the rules and the related incidents.
    pub(super) async fn details(
        self,
        api: &Api,
        principal: &Principal,
        with_activity: bool,
    ) -> Result<rest::IncidentDetails, ApiError> {
        let repetitions = self.repetitions(api).await?;
        let (tree, process_indexes) = self.process_tree(&repetitions);
        let mut activity = rest::Activity::default();
        if with_activity {
            let alerts = self.known_alerts(&repetitions);
            activity = activity::read(api, principal, &self.incident, alerts).await?;
        }

        let advice = advice::find(api, &self.incident).await?;
        let related = related::find(api, principal, &self.incident, &activity.indicators).await?;

        let entries = self.entries.iter().zip(process_indexes);
        Ok(rest::IncidentDetails {
            incident: incidents::describe(&self.incident),
            entry_point: self.entry_point(),
            advice,
            log: log::describe(&self.incident, principal),
            related: related.incidents,
            related_total: related.total,
            timeline: entries
                .map(|(entry, process)| entry.describe(process))
                .collect(),
            activity,
            tree,
            missing: self.missing,
        })
    }

    /// Asks the agents of the incident which processes of its origin run now.
    pub(super) async fn running_processes(
        &self,
        api: &Api,
        principal: &Principal,
    ) -> Result<rest::RunningProcesses, ApiError> {
        let repetitions = self.repetitions(api).await?;
        Ok(rest::RunningProcesses {
            alerts_complete: self.missing.is_none() && repetitions.next_cursor.is_none(),
            ..running::find(api, principal, &self.known_alerts(&repetitions)).await?
        })
    }

    /// Returns the alerts that name the processes and the hosts of the incident.
    pub(super) async fn alerts(&self, api: &Api) -> Result<Vec<Alerted>, ApiError> {
        Ok(self.known_alerts(&self.repetitions(api).await?))
    }

    /// Reads the oldest alerts of the incident, because the later alerts of a finding can come from
    /// other processes than its first alert. Returns an empty page without a search unless a
    /// finding has several alerts and names its processes.
    async fn repetitions(&self, api: &Api) -> Result<Page, ApiError> {
        let has_repetitions = self
            .entries
            .iter()
            .any(|entry| entry.counts.alerts > 1 && !entry.alert.processes.is_empty());
        if !has_repetitions {
            return Ok(Page::default());
        }

        let query = Query {
            is_oldest_first: true,
            limit: REPETITIONS_MAX,
            ..self.query.clone()
        };
        search::run(api, query, |history, query| history.query(query)).await
    }

    /// Returns the first and the latest alert of each finding of the timeline, and the repetitions.
    fn known_alerts(&self, repetitions: &Page) -> Vec<Alerted> {
        let mut known = Vec::new();
        for (finding, entry) in self.entries.iter().enumerate() {
            let of_finding = |it: &&HistoryAlert| {
                it.fingerprint == entry.stored.fingerprint && it.incident == entry.stored.incident
            };
            let repetitions = repetitions.alerts.iter().filter(of_finding);

            let mut positions = BTreeSet::new();
            for stored in [&entry.stored, &entry.latest]
                .into_iter()
                .chain(repetitions)
            {
                let alert = positions.insert(stored.cursor).then(|| parse(stored));
                known.extend(alert.flatten().map(|alert| Alerted {
                    alert,
                    sender: stored.sender.clone(),
                    finding,
                    is_first: stored.cursor == entry.stored.cursor,
                }));
            }
        }
        known
    }

    /// Returns the process tree, and for each entry of the timeline the index of its process.
    fn process_tree(&self, repetitions: &Page) -> (rest::ProcessTree, Vec<Option<usize>>) {
        let first_alerts: Vec<HistoryAlert> = self
            .entries
            .iter()
            .map(|entry| entry.stored.clone())
            .collect();
        let (processes, indexes) = process_tree::build(&first_alerts, repetitions.alerts.iter());
        let tree = rest::ProcessTree {
            processes,
            alerted: None,
            complete: self.missing.is_none() && repetitions.next_cursor.is_none(),
        };
        (tree, indexes)
    }

    fn entry_point(&self) -> String {
        // Before the first warning, an origin can have notices that are unrelated to the attack.
        let first_warning = self
            .entries
            .iter()
            .filter(|entry| entry.stored.incident.is_some())
            .find(|entry| entry.alert.priority.is_at_least(Priority::Warning));
        let first = first_warning.or(self.entries.first());
        first
            .map(|entry| entry_point::describe(&self.incident.origin, &entry.alert))
            .unwrap_or_default()
    }
}

impl Entry {
    fn describe(&self, process: Option<usize>) -> rest::TimelineEntry {
        rest::TimelineEntry {
            alert: alerts::describe(&self.stored),
            silenced: self.stored.incident.is_none(),
            alerts: self.counts.alerts,
            last_time: alerts::describe(&self.latest).time,
            activity: self.alert.activity(),
            object: self.alert.object().map(str::to_owned),
            user: self.alert.actor(),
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
        Some(Entry {
            stored: stored.clone(),
            alert: parse(stored)?,
            counts: counts.clone(),
            latest: latest.unwrap_or(stored).clone(),
        })
    }
}

/// Returns a stored alert with its processes.
fn parse(stored: &HistoryAlert) -> Option<Alert> {
    Some(Alert {
        processes: stored.processes.clone(),
        ..Alert::from_falco_json(&stored.alert_json).ok()?
    })
}

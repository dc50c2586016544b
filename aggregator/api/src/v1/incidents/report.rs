//! Builds an incident's timeline from its stored alerts.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use tiercel_alert::{Alert, Fingerprint, OriginKind, Priority};
use tiercel_history::{
    Backend, FindingCounts, HistoryAlert, HistoryError, IncidentCounts, Page, Query,
};
use tiercel_investigation::{IncidentAlert, entry_point};
use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::{Incident, UnixMillis};

use super::{activity, advice, log, related, silenced};
use crate::auth::Principal;
use crate::resources::{alerts, incidents, search};
use crate::{Api, ApiError};

/// Maximum number of findings in a timeline. Anything longer would be unreadable.
const TIMELINE_ENTRIES_MAX: usize = 200;

/// Maximum number of alerts to load when looking for repeats (a finding's alerts after its first).
/// Repeats add to the command list.
const REPEATS_MAX: usize = 200;

/// An incident and the alerts that are visible to the user.
pub(super) struct Report {
    pub(super) incident: Arc<Incident>,
    /// The timeline, sorted by event time.
    pub(super) entries: Vec<TimelineEntry>,
    /// Matches all of the incident's alerts that are visible to the user.
    query: Query,
    /// `None` if the timeline is complete.
    incomplete_reason: Option<String>,
}

/// A finding and its first alert in the incident.
pub(super) struct TimelineEntry {
    /// The first alert, as stored.
    stored: HistoryAlert,
    /// The first alert, parsed, including its processes.
    pub(super) alert: Alert,
    counts: FindingCounts,
    /// The finding's latest alert.
    latest: HistoryAlert,
}

impl Report {
    /// Loads an incident by ID. Returns a not-found error if the user can't see any of its
    /// findings.
    pub(super) async fn read(api: &Api, principal: &Principal, id: &str) -> Result<Self, ApiError> {
        let incident = incidents::by_id(api, id)?;
        let now = api.view.now();
        let query = incidents::alerts_query(std::slice::from_ref(&incident), principal.filter()?);
        let has_scope = !principal.access.scope.is_empty();

        let stored = search::run(api, query.clone(), move |history, query| {
            StoredFindings::read(history, query, now, has_scope)
        })
        .await?;

        // The counts for a scope can't show whether retention has removed alerts.
        let has_removed_alerts = has_scope
            && !incidents::are_all_alerts_stored(api, vec![Arc::clone(&incident)]).await?;
        let removed = has_removed_alerts
            .then(|| "retention has removed some of the incident's alerts".to_owned());

        // The replicated incident can include alerts outside the user's scope.
        let incident = if has_scope {
            let visible = stored.visible_counts.as_ref();
            let narrowed = visible.and_then(|counts| incidents::narrow(&incident, counts));
            Arc::new(narrowed.ok_or_else(|| incidents::not_found(incident.id))?)
        } else {
            incident
        };

        let mut report = Self {
            incomplete_reason: stored.incomplete_reason(incident.alerts).or(removed),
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
        let Some(query) =
            silenced::alerts_query(&self.incident, &first.alert, principal.filter()?)?
        else {
            return Ok(());
        };

        let now = api.view.now();
        let count_visible = false;
        let stored = search::run(api, query, move |history, query| {
            StoredFindings::read(history, query, now, count_visible)
        })
        .await?;

        let mut entries = stored.timeline();
        entries.retain(|entry| {
            silenced::has_origin(&self.incident, &entry.alert, &entry.stored.sender)
        });
        self.entries.extend(entries);
        self.entries
            .sort_by_key(|entry| (entry.alert.time, entry.stored.cursor));

        if self.incomplete_reason.is_none() {
            self.incomplete_reason = stored
                .incomplete_reason(0)
                .map(|gap| format!("among the silenced alerts, {gap}"));
        }
        Ok(())
    }

    /// Converts the report to its REST representation, adding the activity, rule advice and
    /// related incidents.
    pub(super) async fn details(
        self,
        api: &Api,
        principal: &Principal,
        with_activity: bool,
    ) -> Result<rest::IncidentDetails, ApiError> {
        let repeats = self.read_repeats(api).await?;
        let own_alerts = self.own_alerts(&repeats);
        let unsilenced = Vec::from_iter(own_alerts.iter().map(|item| &item.alert));
        let summary = tiercel_notify::summarize(&self.incident.origin, &unsilenced);
        let clients = BTreeSet::from_iter(unsilenced.into_iter().filter_map(entry_point::client));
        let entry_point = self.entry_point();
        let starts_with_origin = matches!(
            self.incident.origin.kind,
            OriginKind::Login | OriginKind::Job
        );

        let mut activity = rest::Activity::default();
        if with_activity {
            let alerts = self.known_alerts(&repeats);
            activity = activity::read(api, principal, &self.incident, alerts).await?;
        }

        let advice = advice::find(api, &self.incident).await?;
        let watched = self
            .entries
            .iter()
            .filter_map(TimelineEntry::matched_watch)
            .collect();
        let related = related::find(
            api,
            principal,
            &self.incident,
            &activity.indicators,
            watched,
        )
        .await?;

        Ok(rest::IncidentDetails {
            incident: incidents::describe(&self.incident),
            summary,
            priority_reason: self.priority_reason().unwrap_or_default(),
            entry_point: entry_point.join(", "),
            entry_point_details: entry_point
                .get(1..)
                .filter(|_| starts_with_origin)
                .map(Vec::from),
            clients: clients.iter().map(ToString::to_string).collect(),
            advice,
            log: log::describe(&self.incident, principal),
            related: related.incidents,
            related_total: related.total,
            timeline: self.entries.iter().map(TimelineEntry::describe).collect(),
            activity,
            missing: self.incomplete_reason,
        })
    }

    /// Returns the alerts that identify the incident's processes and hosts, and whether those are all.
    pub(super) async fn alerts(&self, api: &Api) -> Result<(Vec<IncidentAlert>, bool), ApiError> {
        let repeats = self.read_repeats(api).await?;
        let is_complete = self.incomplete_reason.is_none() && repeats.next_cursor.is_none();
        Ok((self.own_alerts(&repeats), is_complete))
    }

    /// Loads the incident's oldest [`REPEATS_MAX`] alerts, because each repeat of a finding can
    /// come from a different process. Skips the search unless some finding has both multiple alerts
    /// and process details.
    async fn read_repeats(&self, api: &Api) -> Result<Page, ApiError> {
        let has_repeats = self
            .entries
            .iter()
            .any(|entry| entry.counts.alerts > 1 && !entry.alert.processes.is_empty());
        if !has_repeats {
            return Ok(Page::default());
        }

        let query = Query {
            is_oldest_first: true,
            limit: REPEATS_MAX,
            ..self.query.clone()
        };
        search::run(api, query, |history, query| history.query(query)).await
    }

    /// Like [`Self::known_alerts`], but without silenced alerts, whose processes are expected.
    fn own_alerts(&self, repeats: &Page) -> Vec<IncidentAlert> {
        let mut alerts = self.known_alerts(repeats);
        alerts.retain(|item| self.entries[item.finding_index].stored.incident.is_some());
        alerts
    }

    /// Returns each finding's first and latest alert, plus the repeats.
    fn known_alerts(&self, repeats: &Page) -> Vec<IncidentAlert> {
        let mut known = Vec::new();
        for (finding_index, entry) in self.entries.iter().enumerate() {
            let in_finding = |other: &&HistoryAlert| {
                other.fingerprint == entry.stored.fingerprint
                    && other.incident == entry.stored.incident
            };
            let finding_repeats = repeats.alerts.iter().filter(in_finding);

            let mut seen_cursors = BTreeSet::new();
            for stored in [&entry.stored, &entry.latest]
                .into_iter()
                .chain(finding_repeats)
            {
                let alert = seen_cursors
                    .insert(stored.cursor)
                    .then(|| alerts::parse(stored));
                known.extend(alert.flatten().map(|alert| IncidentAlert {
                    alert,
                    sender: stored.sender.clone(),
                    finding_index,
                    is_first_in_finding: stored.cursor == entry.stored.cursor,
                }));
            }
        }
        known
    }

    fn priority_reason(&self) -> Option<String> {
        let TimelineEntry { alert, .. } = self.entries.iter().find(|entry| {
            entry.stored.incident.is_some() && entry.counts.priority == self.incident.priority
        })?;
        let combined: Vec<&str> = (1..=alert.fields.len())
            .map_while(|step| alert.text(&format!("step{step}.alert.rule")))
            .collect();
        Some(if combined.is_empty() {
            alert.rule.to_string()
        } else {
            format!("{}: {}", alert.rule, combined.join(" + "))
        })
    }

    fn entry_point(&self) -> Vec<String> {
        // Lower-priority alerts that precede the first warning may be unrelated to the attack.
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

impl TimelineEntry {
    /// Returns the incident and value of the watch that raised the alert.
    fn matched_watch(&self) -> Option<(AlertId, String)> {
        let incident = self.alert.text("watch.incident")?.parse().ok()?;
        Some((incident, self.alert.text("watch.value")?.to_owned()))
    }

    fn describe(&self) -> rest::TimelineEntry {
        rest::TimelineEntry {
            alert: alerts::describe(&self.stored),
            silenced: self.stored.incident.is_none(),
            alerts: self.counts.alerts,
            last_time: alerts::describe(&self.latest).time,
            activity: self.alert.activity(),
            object: self.alert.object().map(str::to_owned),
            user: self.alert.actor(),
        }
    }
}

/// An incident's findings, as stored in the history.
struct StoredFindings {
    counts: HashMap<Fingerprint, FindingCounts>,
    /// The first and latest alert for each of the [`TIMELINE_ENTRIES_MAX`] most severe findings.
    alerts: Vec<HistoryAlert>,
    /// Counts for the part of the incident that is within the user's scope.
    visible_counts: Option<IncidentCounts>,
    /// Describes any part of the query's time range that the history doesn't cover.
    history_gap: Option<String>,
    /// Whether the search finished before its timeout.
    is_complete: bool,
}

impl StoredFindings {
    /// Counts the matching findings and loads the first and latest alert for the most severe ones.
    /// If `count_visible` is set, also counts the part of the incident that is within the user's
    /// scope.
    fn read(
        history: &dyn Backend,
        query: &Query,
        now: UnixMillis,
        count_visible: bool,
    ) -> Result<Self, HistoryError> {
        let (counts, is_complete) = history.findings(query, now)?;

        // More severe priorities sort first.
        let mut by_severity: Vec<&FindingCounts> = counts.values().collect();
        by_severity
            .sort_unstable_by_key(|finding| (finding.priority, finding.oldest, finding.newest));
        let cursors: BTreeSet<_> = by_severity
            .iter()
            .take(TIMELINE_ENTRIES_MAX)
            .flat_map(|finding| [finding.oldest, finding.newest])
            .collect();
        let alerts = history.alerts_at(&Vec::from_iter(cursors))?;

        // The query covers a single incident, so there is at most one result.
        let visible_counts = if count_visible {
            let (incidents, _) = history.incidents(query)?;
            incidents.into_values().next()
        } else {
            None
        };

        Ok(Self {
            counts,
            alerts,
            visible_counts,
            history_gap: history.describe_missing(query),
            is_complete,
        })
    }

    fn count_alerts(&self) -> u64 {
        self.counts.values().map(|finding| finding.alerts).sum()
    }

    /// Explains why the timeline is incomplete, or returns `None` if it is complete.
    fn incomplete_reason(&self, expected_alerts: u64) -> Option<String> {
        let findings = self.counts.len();
        let stored = self.count_alerts();

        if self.history_gap.is_some() {
            self.history_gap.clone()
        } else if !self.is_complete {
            Some("the search timed out".to_owned())
        } else if findings > TIMELINE_ENTRIES_MAX {
            Some(format!(
                "only the {TIMELINE_ENTRIES_MAX} most severe of {findings} distinct alerts are shown"
            ))
        } else if stored < expected_alerts {
            Some(format!(
                "only {stored} of {expected_alerts} alerts are in the history; the rest are too \
                 new or were removed by retention"
            ))
        } else {
            None
        }
    }

    fn timeline(&self) -> Vec<TimelineEntry> {
        let mut entries: Vec<TimelineEntry> = self
            .alerts
            .iter()
            .filter_map(|alert| self.entry(alert))
            .collect();
        entries.sort_by_key(|entry| (entry.alert.time, entry.stored.cursor));
        entries
    }

    /// Returns a timeline entry if `stored` is its finding's first alert.
    fn entry(&self, stored: &HistoryAlert) -> Option<TimelineEntry> {
        let counts = self.counts.get(&stored.fingerprint)?;
        if counts.oldest != stored.cursor {
            return None;
        }

        let latest = self
            .alerts
            .iter()
            .find(|alert| alert.cursor == counts.newest);
        Some(TimelineEntry {
            stored: stored.clone(),
            alert: alerts::parse(stored)?,
            counts: counts.clone(),
            latest: latest.unwrap_or(stored).clone(),
        })
    }
}

//! Decides whether a lasting problem, such as an offline agent, has to be reported again.
//!
//! The alert that is raised when a problem starts can be silenced, muted, inhibited or canceled. So
//! the leader keeps describing each current problem, and raises it whenever its incident shows that
//! someone hasn't heard of it.

use tiercel_alert::Text;

use super::State;
use crate::alert::StoredAlert;
use crate::time::UnixMillis;
use crate::triage::decision::{IncidentEvent, IncidentStatus};
use crate::triage::incident::Incident;

impl State {
    /// Returns whether a silence, an inhibition or a time interval suppresses the alert at `now`.
    pub fn is_suppressed(&self, alert: &StoredAlert, now: UnixMillis) -> bool {
        alert.muted_by.is_some()
            || self.silences.covers_alert(alert, now)
            || self.inhibition_sources.inhibited_by(alert, now).is_some()
    }

    /// Takes an alert that describes a current problem, routed at `now`. Returns the alert to
    /// raise, or `None` if there is nobody left to tell. Once that alert is applied, the result is
    /// `None` until something changes.
    pub fn unreported(&self, mut alert: StoredAlert, now: UnixMillis) -> Option<StoredAlert> {
        if self.is_suppressed(&alert, now) || !self.incidents.has_room_for(&alert.quota_owner()) {
            return None;
        }

        let latest = self.incidents.latest_for(alert.origin.key);
        let latest = latest.and_then(|id| self.incidents.get(id));
        let Some(incident) = latest.filter(|incident| incident.needs_decision()) else {
            return Some(alert);
        };

        // Resolving the incident of a problem that persists only postpones the next report.
        if incident.ends_at <= now {
            let is_due = has_recovered(incident) || !incident.has_recently_ended(now);
            return is_due.then_some(alert);
        }
        if has_worsened(incident, &alert) {
            return Some(alert);
        }
        if incident.status == IncidentStatus::Acknowledged {
            return None;
        }

        let targets = alert.targets.iter();
        let untold = targets.filter(|target| !self.was_told(&target.receiver, incident, &alert));
        alert.targets = untold.cloned().collect();
        (!alert.targets.is_empty()).then_some(alert)
    }

    /// Returns whether the receiver has a notification about the incident, sent or pending, that is
    /// at least as severe as the alert.
    fn was_told(&self, receiver: &Text, incident: &Incident, alert: &StoredAlert) -> bool {
        incident
            .findings()
            .filter_map(|(_, finding)| finding.last_notification(receiver))
            .any(|entry| entry.covers(alert.priority, self.cancellations))
    }
}

fn has_recovered(incident: &Incident) -> bool {
    let change = incident.last_status_change();
    change.is_some_and(|entry| entry.event == IncidentEvent::Recovered)
}

/// Returns whether the alert is more severe than the incident, or has a check that is new to it.
fn has_worsened(incident: &Incident, alert: &StoredAlert) -> bool {
    let known = incident.outage.as_ref().map(|outage| &outage.checks);
    let mut checks = alert.outage.iter().flat_map(|outage| &outage.checks);

    alert.priority.is_above(incident.priority)
        || checks.any(|check| known.is_none_or(|known| !known.contains(check)))
}

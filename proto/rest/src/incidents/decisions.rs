//! Triage decisions and suggested silences.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::incidents::{Classification, Incident};
use crate::string_enum::string_enum;

/// A triage decision for one or more incidents. If it fails for any incident, no incidents are
/// changed.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewDecision {
    /// The incidents.
    #[schemars(length(min = 1, max = 1000))]
    pub incidents: Vec<SeenIncident>,
    /// What to do with the incidents.
    pub action: DecisionAction,
    /// The verdict. Required for `resolve`.
    pub classification: Option<Classification>,
    /// The new assignee, for `assign`. Omit to unassign the incidents.
    pub assignee: Option<String>,
    /// A note to add to each incident's log. Required for `comment`.
    #[serde(default)]
    pub note: String,
}

/// An incident and the revision that a decision is based on.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SeenIncident {
    /// ID of the incident.
    pub id: String,
    /// The revision that the author saw. If the incident has newer findings, `resolve` fails with
    /// `unseen_findings`, and `acknowledge` leaves the incident open. If omitted, the decision
    /// applies to the current revision.
    pub revision: Option<u64>,
}

string_enum! {
    /// A triage action.
    pub enum DecisionAction {
        Acknowledge = "acknowledge",
        Resolve = "resolve",
        Reopen = "reopen",
        Assign = "assign",
        Comment = "comment",
    }
}

/// The result of a decision.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DecisionResult {
    /// The updated incidents, in request order.
    pub incidents: Vec<Incident>,
}

/// Requests a suggested silence for incidents caused by expected activity. The incidents' origins
/// must be identical except for the host.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSilenceProposal {
    /// IDs of the incidents.
    #[schemars(length(min = 1, max = 1000))]
    pub incidents: Vec<String>,
    /// Whether to silence the routine administration rules instead of the rules that matched.
    /// Applies only to logins. Default: true if a routine administration rule matched.
    pub administration: Option<bool>,
    /// Hostnames, with `*` as a wildcard. Default: the incidents' hosts.
    pub hosts: Option<Vec<String>>,
    /// Client addresses, with `*` as a wildcard. Applies only to SSH logins. Default: the login's
    /// address.
    pub addresses: Option<Vec<String>>,
}

/// A silence for expected activity. To create it, post its matchers to `/api/v2/silences`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SilenceProposal {
    /// A one-sentence description of the silence.
    pub description: String,
    /// The matchers in text form.
    pub matchers: Vec<String>,
    /// The silenced rules.
    pub rules: Vec<String>,
    /// Whether `rules` lists the routine administration rules. Absent unless the origin is a login.
    pub administration: Option<bool>,
    /// The incidents' hosts. Absent if the origin isn't tied to a host.
    pub hosts: Option<Vec<String>>,
    /// The incidents' client address. Absent unless the origin is an SSH login.
    pub address: Option<String>,
    /// The suggested duration in days. Absent if the silence should last until it's removed.
    pub days: Option<u32>,
    /// A rule file that suppresses the same alerts on the agents. Absent for correlations, and for
    /// alerts that don't come from rules.
    pub rule_file: Option<String>,
    /// Warnings about what the silence doesn't cover and how the silenced origin could be spoofed.
    pub warnings: Vec<String>,
    /// The incident revisions that the silence was derived from.
    pub incidents: Vec<SeenIncident>,
}

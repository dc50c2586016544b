//! Decisions about incidents, and the silences that are offered with them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::incidents::{Classification, Incident};
use crate::string_enum::string_enum;

/// A decision about one or several incidents. If it fails for one incident, none is changed.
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
    /// The new assignee, for `assign`. Without one, the incidents have no assignee afterwards.
    pub assignee: Option<String>,
    /// Note for the log of each incident. Required for `comment`.
    #[serde(default)]
    pub note: String,
}

/// An incident as the author of a decision has seen it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SeenIncident {
    /// ID of the incident.
    pub id: String,
    /// The revision that the author has seen. If the incident has newer findings, `resolve` fails
    /// with the code `unseen_findings`, and `acknowledge` leaves the incident open. Without a
    /// revision, the decision is about whatever the incident contains by now.
    pub revision: Option<u64>,
}

string_enum! {
    /// What a person does with an incident.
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
pub struct Decided {
    /// The incidents after the decision, in the order of the request.
    pub incidents: Vec<Incident>,
}

/// Asks for the silences that cover the rules and the origins of incidents.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSilenceProposal {
    /// IDs of the incidents.
    #[schemars(length(min = 1, max = 1000))]
    pub incidents: Vec<String>,
    /// Whether the silences apply on all hosts, and not only on those of the incidents.
    #[serde(default)]
    pub all_hosts: bool,
}

/// The silences that keep expected activity from coming back. Nothing is created: post each silence
/// to `/api/v2/silences`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SilenceProposal {
    /// The silences. Incidents share one if they have the same rules, and if their origins differ
    /// only in the host.
    pub silences: Vec<ProposedSilence>,
    /// The proposed length of the silences, such as `30days`.
    pub duration: String,
    /// When the silences end if they begin now and have the proposed length.
    pub ends_at: String,
    /// The incidents at the revisions from which the silences were derived.
    pub incidents: Vec<SeenIncident>,
    /// Why some incidents get no silence, with one sentence for each.
    pub omissions: Vec<String>,
}

/// A silence for the rules of incidents, limited to their origin.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProposedSilence {
    /// What the silence covers, such as `2 rules from scheduled job of root: backup, on 12 hosts`.
    pub description: String,
    /// The matchers as text.
    pub matchers: Vec<String>,
}

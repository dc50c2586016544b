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
pub struct DecisionResult {
    /// The incidents after the decision, in the order of the request.
    pub incidents: Vec<Incident>,
}

/// Asks for a silence for expected incidents, which must share an origin apart from the host.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSilenceProposal {
    /// IDs of the incidents.
    #[schemars(length(min = 1, max = 1000))]
    pub incidents: Vec<String>,
    /// Whether to silence the routine administration rules instead of the rules that alerted. Only
    /// for logins. Default: true if a routine administration rule alerted.
    pub administration: Option<bool>,
    /// Host names, where `*` matches any text. Default: the incidents' hosts.
    pub hosts: Option<Vec<String>>,
    /// Client addresses, where `*` matches any text. Only for SSH logins. Default: the login's
    /// address.
    pub addresses: Option<Vec<String>>,
}

/// A silence for expected activity. To create it, post its matchers to `/api/v2/silences`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SilenceProposal {
    /// The silence as a sentence.
    pub description: String,
    /// The matchers as text.
    pub matchers: Vec<String>,
    /// The silenced rules.
    pub rules: Vec<String>,
    /// Whether these are the routine administration rules. Absent unless the origin is a login.
    pub administration: Option<bool>,
    /// The incidents' hosts. Absent if the origin isn't tied to a host.
    pub hosts: Option<Vec<String>>,
    /// The incidents' client address. Absent unless the origin is an SSH login.
    pub address: Option<String>,
    /// The suggested duration in days. Absent if the silence should last until it's removed.
    pub days: Option<u32>,
    /// A rule file that stops the same alerts on the agents. Absent for correlations, and for alerts
    /// that don't come from rules.
    pub rule_file: Option<String>,
    /// What the silence doesn't cover, and why its origin may be easy to imitate.
    pub warnings: Vec<String>,
    /// The incident revisions that the silence was derived from.
    pub incidents: Vec<SeenIncident>,
}

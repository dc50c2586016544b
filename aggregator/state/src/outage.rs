//! What the cluster has reported about a component's outage.

use serde::{Deserialize, Serialize};
use tiercel_health::{CheckId, State};

/// The checks behind a component alert. The incident keeps those of its latest alert, so that a new
/// leader knows what has been reported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedOutage {
    /// `None` if the component belongs to the cluster, or to the agent that is the origin's host.
    #[serde(rename = "1")]
    pub member: Option<u64>,
    /// The unhealthy checks.
    #[serde(rename = "2")]
    pub checks: Vec<(CheckId, State)>,
    /// Whether recovering, or removing the agent, resolves the incident.
    #[serde(rename = "3")]
    pub resolves_automatically: bool,
}

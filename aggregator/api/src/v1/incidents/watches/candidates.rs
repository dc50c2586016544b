//! Collects the evidence that decides which of an incident's indicators are worth watching.

use tiercel_investigation::watch_candidates::Evidence;
use tiercel_rest as rest;
use tiercel_state::Classification;

use crate::auth::Principal;
use crate::v1::incidents::report::Report;
use crate::{Api, ApiError};

pub(super) async fn find(
    api: &Api,
    principal: &Principal,
    report: Report,
) -> Result<Vec<rest::WatchCandidate>, ApiError> {
    let mut evidence = Evidence::default();

    // A shared session lists all of the user's logins, not just the attacker's.
    let origin = &report.incident.origin;
    if origin.name.is_empty() && !origin.address.is_empty() {
        evidence.login = Some((origin.user.to_string(), origin.address.to_string()));
        evidence.alerted.insert(origin.address.to_string());
    }
    for entry in &report.entries {
        let fields = ["fd.sip", "fd.sip.name", "dns.name", "proc.server.client"];
        let values = fields.into_iter().filter_map(|name| entry.alert.text(name));
        evidence.alerted.extend(values.map(str::to_owned));
    }

    api.view.read(&mut |state| {
        for (_, agent) in state.agents().iter() {
            evidence
                .node_addresses
                .extend(agent.report.addresses.iter().map(ToString::to_string));
        }
        for other in state.incidents() {
            if matches!(
                other.classification,
                Some(Classification::Benign | Classification::FalsePositive)
            ) && other.id != report.incident.id
            {
                evidence
                    .expected_addresses
                    .extend(other.origin.addresses().map(str::to_owned));
            }
        }
    });

    let with_activity = true;
    let activity = report
        .details(api, principal, with_activity)
        .await?
        .activity;
    evidence.indicators = activity.indicators;
    let commands = activity
        .commands
        .into_iter()
        .filter(|command| !command.is_background());
    evidence.written_paths = commands.flat_map(|command| command.written).collect();
    Ok(evidence.candidates())
}

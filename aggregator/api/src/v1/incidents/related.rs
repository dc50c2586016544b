//! Finds incidents that may be part of the same attack. Lateral movement creates a new origin on
//! each host, and therefore a separate incident.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use tiercel_alert::{Origin, OriginKind, Text};
use tiercel_detection::search::{SearchCondition, quote};
use tiercel_history::{Backend, HistoryError, Query};
use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::{Incident, Sender, SenderKind, State};

use crate::auth::Principal;
use crate::resources::activity::scope_error;
use crate::resources::fair_share::truncate;
use crate::resources::incidents::{self, Urgency};
use crate::resources::search;
use crate::{Api, ApiError};

const HOUR_MS: u64 = 3_600_000;

/// Maximum time between incidents that are linked by a login from one node to the other, as exec
/// sessions, or by belonging to the same incident group.
const LINK_WINDOW_MS: u64 = HOUR_MS;
/// Maximum time between related logins from the same address. Without this limit, everything an
/// administrator does would be related.
const SAME_ADDRESS_WINDOW_MS: u64 = 24 * HOUR_MS;

/// An indicator that appears in more than this many other incidents is too common to link them.
const INDICATOR_MATCHES_MAX: usize = 10;
/// Maximum number of indicators of each kind to look up per incident.
const LOOKUPS_PER_KIND_MAX: usize = 8;

/// Maximum number of related incidents in a response.
const RELATED_MAX: usize = 50;

#[derive(Debug, Default)]
pub(super) struct RelatedIncidents {
    /// Up to [`RELATED_MAX`] incidents. Those that only share the incident group come last.
    pub(super) incidents: Vec<rest::RelatedIncident>,
    pub(super) total: usize,
}

/// How another incident is linked to this one.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Link {
    /// This incident is a login from the other incident's node.
    LoginSource {
        node: Text,
        address: IpAddr,
    },
    /// The other incident is a login from this incident's node.
    LoginTarget {
        node: Text,
        address: IpAddr,
    },
    SameAddress(IpAddr),
    SessionBySameUser,
    SessionInSamePod,
    SameIndicator(rest::Indicator),
    /// This incident matched a watch for one of the other incident's indicators.
    Watched(String),
    SameGroup,
}

/// Nodes indexed by the IP addresses that their agents report.
struct NodesByAddress<'a>(BTreeMap<IpAddr, BTreeSet<&'a Text>>);

/// Returns the related incidents that are visible to the user. `watched` maps earlier incidents to
/// the watched value that this incident matched.
pub(super) async fn find(
    api: &Api,
    principal: &Principal,
    incident: &Incident,
    indicators: &[rest::Indicator],
    mut watched: HashMap<AlertId, String>,
) -> Result<RelatedIncidents, ApiError> {
    let mut shared = find_by_indicators(api, principal, incident, indicators).await?;
    let mut links: HashMap<AlertId, Link> = HashMap::new();
    let mut candidates = Vec::new();
    api.view.read(&mut |state| {
        let nodes = NodesByAddress::from_state(state);
        for other in state.incidents().filter(|other| other.id != incident.id) {
            // Any other link takes precedence over a shared group.
            let link = strongest_link(incident, other, &nodes);
            let strong = link.clone().filter(|link| *link != Link::SameGroup);
            let same_indicator = shared.remove(&other.id).map(Link::SameIndicator);
            let watch = watched.remove(&other.id).map(Link::Watched);
            if let Some(link) = watch.or(strong).or(same_indicator).or(link) {
                links.insert(other.id, link);
                candidates.push(Arc::clone(other));
            }
        }
    });

    let mut visible = incidents::restrict_to_scope(api, principal, candidates)
        .await?
        .incidents;
    visible.sort_by_cached_key(|other| {
        let is_same_group = links[&other.id] == Link::SameGroup;
        (is_same_group, Urgency::from_incident(other), other.id)
    });

    let shown = truncate(visible.iter().collect(), RELATED_MAX, |other| {
        &other.contributors
    });
    let results = shown
        .kept
        .into_iter()
        .map(|other| links[&other.id].describe(other));
    Ok(RelatedIncidents {
        incidents: results.collect(),
        total: visible.len(),
    })
}

/// Finds other incidents that share a rare hash, URL or outside address with `incident`. Maps each
/// incident's ID to the first indicator that it shares.
async fn find_by_indicators(
    api: &Api,
    principal: &Principal,
    incident: &Incident,
    indicators: &[rest::Indicator],
) -> Result<HashMap<AlertId, rest::Indicator>, ApiError> {
    let mut candidates = Vec::new();
    for kind in [
        rest::IndicatorKind::Hash,
        rest::IndicatorKind::Url,
        rest::IndicatorKind::Address,
    ] {
        let notable = indicators
            .iter()
            .filter(|indicator| indicator.kind == kind && !indicator.routine);
        candidates.extend(notable.take(LOOKUPS_PER_KIND_MAX).cloned());
    }
    if candidates.is_empty() || scope_error(principal.scope()?.as_ref()).is_some() {
        return Ok(HashMap::new());
    }

    let own_id = incident.id;
    let query = Query {
        filter: principal.filter()?,
        ..Query::default()
    };
    let find_shared = move |history: &dyn Backend, query: &Query| -> Result<_, HistoryError> {
        // Stored activity is tagged with its indicators.
        let find_other_incidents = |indicators: &[rest::Indicator]| {
            let tags = Vec::from_iter(indicators.iter().map(|indicator| quote(&indicator.value)))
                .join(",");
            let Ok(condition) = SearchCondition::parse(&format!("tags intersects ({tags})")) else {
                return Ok(Vec::new());
            };
            let mut query = query.clone();
            query.filter.conditions.push(condition);

            let (found, _) = history.incidents(&query)?;
            Ok::<_, HistoryError>(Vec::from_iter(found.into_keys().filter(|id| *id != own_id)))
        };

        // Fast path: most incidents share no indicators, so first search for all of the indicators
        // together.
        let mut shared = HashMap::new();
        if find_other_incidents(&candidates)?.is_empty() {
            return Ok(shared);
        }
        for indicator in &candidates {
            let others = find_other_incidents(std::slice::from_ref(indicator))?;
            for id in others
                .iter()
                .filter(|_| others.len() <= INDICATOR_MATCHES_MAX)
            {
                shared.entry(*id).or_insert_with(|| indicator.clone());
            }
        }
        Ok(shared)
    };

    // A database keeps activity longer, but the page must not depend on it. Errors are logged.
    if let Some(database) = api.backend().activity()
        && let Ok(shared) =
            search::run_with_backend(api, database, query.clone(), find_shared.clone()).await
    {
        return Ok(shared);
    }
    search::run_with_backend(api, api.history.activity(), query, find_shared).await
}

/// Returns the strongest link between two incidents, if any.
fn strongest_link(this: &Incident, other: &Incident, nodes: &NodesByAddress<'_>) -> Option<Link> {
    // Incidents that overlap in time have no gap.
    let gap_ms = u64::max(
        this.first_at.0.saturating_sub(other.last_at.0),
        other.first_at.0.saturating_sub(this.last_at.0),
    );
    if gap_ms > SAME_ADDRESS_WINDOW_MS {
        return None;
    }

    let is_within_window = gap_ms <= LINK_WINDOW_MS;
    if is_within_window && let Some((node, address)) = nodes.login_source(this, other) {
        return Some(Link::LoginSource { node, address });
    }
    if is_within_window && let Some((node, address)) = nodes.login_source(other, this) {
        return Some(Link::LoginTarget { node, address });
    }
    if is_within_window && let Some(link) = session_link(&this.origin, &other.origin) {
        return Some(link);
    }

    let shared = login_addresses(this)
        .find(|candidate| login_addresses(other).any(|address| address == *candidate));
    let same_group = (is_within_window && this.incident_group == other.incident_group)
        .then_some(Link::SameGroup);
    shared.map(Link::SameAddress).or(same_group)
}

/// Links exec sessions and requests, because an attack can use a new session for each command.
fn session_link(this: &Origin, other: &Origin) -> Option<Link> {
    let is_exec = |origin: &Origin| {
        origin.kind == OriginKind::ExecSession
            || (origin.kind == OriginKind::KubernetesUser && !origin.name.is_empty())
    };
    if !is_exec(this) || !is_exec(other) || this.cluster != other.cluster {
        None
    } else if this.user.is_empty() || other.user.is_empty() {
        (this.name == other.name).then_some(Link::SessionInSamePod)
    } else {
        (this.user == other.user).then_some(Link::SessionBySameUser)
    }
}

/// Returns the source addresses of an incident's login. Loopback addresses are skipped because they
/// refer to a different machine on every host.
fn login_addresses(incident: &Incident) -> impl Iterator<Item = IpAddr> {
    incident.origin.addresses().filter_map(parse_address)
}

fn parse_address(text: &str) -> Option<IpAddr> {
    let address = text.parse::<IpAddr>().ok()?.to_canonical();
    (!address.is_loopback()).then_some(address)
}

/// Returns the agents that reported an incident. Agent names come from certificates, whereas an
/// alert can claim any hostname.
fn agents(incident: &Incident) -> impl Iterator<Item = &Text> {
    let is_agent = |sender: &&Sender| sender.kind == SenderKind::Agent;
    let senders = incident.rules.iter().map(|rule| &rule.sender);
    senders.filter(is_agent).map(|sender| &sender.name)
}

impl<'a> NodesByAddress<'a> {
    fn from_state(state: &'a State) -> Self {
        let mut by_address: BTreeMap<IpAddr, BTreeSet<&Text>> = BTreeMap::new();
        for (name, agent) in state.agents().iter() {
            for address in agent
                .report
                .addresses
                .iter()
                .filter_map(|text| parse_address(text))
            {
                by_address.entry(address).or_default().insert(name);
            }
        }
        Self(by_address)
    }

    /// If the `login` incident came from a node that reported the `source` incident, returns that
    /// node and its address.
    fn login_source(&self, login: &Incident, source: &Incident) -> Option<(Text, IpAddr)> {
        login_addresses(login).find_map(|address| {
            let nodes = self.0.get(&address)?;

            // Many nodes share the same container bridge address. If the login's own node has the
            // address, the login was local.
            if agents(login).any(|agent| nodes.contains(agent)) {
                return None;
            }
            let node = agents(source).find(|agent| nodes.contains(agent))?;
            Some((node.clone(), address))
        })
    }
}

impl Link {
    fn describe(&self, other: &Incident) -> rest::RelatedIncident {
        let (relation, reason) = match self {
            Self::LoginSource { node, address } => (
                rest::Relation::LoginSource,
                format!("this login came from {node} ({address})"),
            ),
            Self::LoginTarget { node, address } => (
                rest::Relation::LoginTarget,
                format!("login from {node} ({address})"),
            ),
            Self::SameAddress(address) => (
                rest::Relation::SameAddress,
                format!("another login from {address}"),
            ),
            Self::SessionBySameUser => (
                rest::Relation::ExecSession,
                format!("also an exec by {}", other.origin.user),
            ),
            Self::SessionInSamePod => (
                rest::Relation::ExecSession,
                "another session in this pod, possibly by someone else".to_owned(),
            ),
            Self::SameIndicator(indicator) => (
                rest::Relation::SameIndicator,
                if indicator.kind == rest::IndicatorKind::Hash {
                    format!("ran a file with the same hash as {}", indicator.source)
                } else {
                    format!("also used {}", indicator.value)
                },
            ),
            Self::Watched(value) => (
                rest::Relation::SameIndicator,
                format!("the earlier attack, since which {value} has been watched"),
            ),
            Self::SameGroup => (
                rest::Relation::SameGroup,
                "started with the same rule and program".to_owned(),
            ),
        };

        rest::RelatedIncident {
            incident: incidents::describe(other),
            relation,
            reason,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_of_different_users_or_clusters_are_not_linked() {
        let session = |[cluster, pod, user]: [&str; 3]| Origin {
            kind: OriginKind::ExecSession,
            cluster: cluster.into(),
            name: pod.into(),
            user: user.into(),
            ..Origin::overflow("agent", "node-1")
        };

        for (other, expected) in [
            (["prod", "b", "kim"], Some(Link::SessionBySameUser)),
            (["prod", "a", ""], Some(Link::SessionInSamePod)),
            (["prod", "a", "eve"], None),
            (["prod", "b", ""], None),
            (["test", "a", "kim"], None),
        ] {
            let link = session_link(&session(["prod", "a", "kim"]), &session(other));
            assert_eq!(link, expected, "{other:?}");
        }
    }
}

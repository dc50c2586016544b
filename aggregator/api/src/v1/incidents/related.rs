//! Finds the incidents that may be part of the same activity as another one. An attack that moves
//! to another host has another origin there, and so another incident.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use tiercel_alert::Text;
use tiercel_detection::search::{SearchCondition, quote};
use tiercel_history::{HistoryError, Query};
use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::{Incident, Sender, SenderKind, State};

use crate::auth::Principal;
use crate::resources::activity::refusal_of;
use crate::resources::fair_share::shorten;
use crate::resources::incidents::{self, Urgency};
use crate::resources::search;
use crate::{Api, ApiError};

const HOUR_MS: u64 = 3_600_000;

/// Incidents on the two ends of a login, or of the same group, are related if they are at most this
/// far apart.
const NEAR_MS: u64 = HOUR_MS;
/// Logins from the same address are related if they are at most this far apart. Without a limit,
/// all the work of an administrator would be related.
const SAME_ADDRESS_MS: u64 = 24 * HOUR_MS;

/// A hash or a URL relates incidents only if at most this many others have it.
const RARE_MAX: usize = 10;
/// Limit for the hashes and URLs of an incident that are looked up.
const LOOKED_UP_MAX: usize = 12;

/// Limit for the related incidents in a response.
const RELATED_MAX: usize = 50;

/// The incidents that are related to one incident.
#[derive(Debug, Default)]
pub(super) struct Related {
    /// The first [`RELATED_MAX`] incidents, those of the same group last.
    pub(super) incidents: Vec<rest::RelatedIncident>,
    pub(super) total: usize,
}

/// How another incident is linked to this one.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Link {
    /// This incident is a login that came from the node of the other one.
    LoginSource {
        node: Text,
        address: IpAddr,
    },
    /// The other incident is a login that came from the node of this one.
    LoginTarget {
        node: Text,
        address: IpAddr,
    },
    SameAddress(IpAddr),
    SameIndicator(rest::Indicator),
    SameGroup,
}

/// The nodes that have each IP address, as their agents report it.
struct Nodes<'a>(BTreeMap<IpAddr, BTreeSet<&'a Text>>);

/// Returns the related incidents that the user may see.
pub(super) async fn find(
    api: &Api,
    principal: &Principal,
    incident: &Incident,
    indicators: &[rest::Indicator],
) -> Result<Related, ApiError> {
    let mut shared = sharing_indicators(api, principal, incident, indicators).await?;
    let mut links: HashMap<AlertId, Link> = HashMap::new();
    let mut candidates = Vec::new();
    api.view.read(&mut |state| {
        let nodes = Nodes::of(state);
        for other in state.incidents().filter(|other| other.id != incident.id) {
            // That two incidents are in the same group is the weakest link.
            let link = link(incident, other, &nodes);
            let strong = link.clone().filter(|link| *link != Link::SameGroup);
            let same_indicator = shared.remove(&other.id).map(Link::SameIndicator);
            if let Some(link) = strong.or(same_indicator).or(link) {
                links.insert(other.id, link);
                candidates.push(Arc::clone(other));
            }
        }
    });

    let mut visible = incidents::restrict(api, principal, candidates)
        .await?
        .incidents;
    visible.sort_by_cached_key(|other| {
        let is_same_group = links[&other.id] == Link::SameGroup;
        (is_same_group, Urgency::of(other), other.id)
    });

    let shown = shorten(visible.iter().collect(), RELATED_MAX, |other| {
        &other.contributors
    });
    let described = shown
        .kept
        .into_iter()
        .map(|other| links[&other.id].describe(other));
    Ok(Related {
        incidents: described.collect(),
        total: visible.len(),
    })
}

/// Returns the other incidents whose activity contains one of the rare hashes or URLs in
/// `indicators`. Each incident is mapped to the first such indicator that it contains.
async fn sharing_indicators(
    api: &Api,
    principal: &Principal,
    incident: &Incident,
    indicators: &[rest::Indicator],
) -> Result<HashMap<AlertId, rest::Indicator>, ApiError> {
    let is_tagged = |it: &&rest::Indicator| {
        !it.routine
            && matches!(
                it.kind,
                rest::IndicatorKind::Hash | rest::IndicatorKind::Url
            )
    };
    let wanted = Vec::from_iter(
        indicators
            .iter()
            .filter(is_tagged)
            .take(LOOKED_UP_MAX)
            .cloned(),
    );
    if wanted.is_empty() || refusal_of(principal.scope()?.as_ref()).is_some() {
        return Ok(HashMap::new());
    }

    let own_id = incident.id;
    let query = Query {
        filter: principal.filter()?,
        ..Query::default()
    };
    search::run_in(api, api.history.activity(), query, move |history, query| {
        // When activity is stored, its hashes and URLs become its tags, so the search tests `tags`.
        let others_with = |indicators: &[rest::Indicator]| {
            let tags = Vec::from_iter(indicators.iter().map(|it| quote(&it.value))).join(",");
            let Ok(condition) = SearchCondition::parse(&format!("tags intersects ({tags})")) else {
                return Ok(Vec::new());
            };
            let mut query = query.clone();
            query.filter.conditions.push(condition);

            let (found, _) = history.incidents(&query)?;
            Ok::<_, HistoryError>(Vec::from_iter(found.into_keys().filter(|id| *id != own_id)))
        };

        // Most incidents share no indicator with others. One search for all indicators together
        // detects that case, and saves a search for each indicator.
        let mut shared = HashMap::new();
        if others_with(&wanted)?.is_empty() {
            return Ok(shared);
        }
        for indicator in &wanted {
            let others = others_with(std::slice::from_ref(indicator))?;
            for id in others.iter().filter(|_| others.len() <= RARE_MAX) {
                shared.entry(*id).or_insert_with(|| indicator.clone());
            }
        }
        Ok(shared)
    })
    .await
}

/// Returns the strongest link between two incidents, if they have one.
fn link(this: &Incident, other: &Incident, nodes: &Nodes<'_>) -> Option<Link> {
    // Incidents that overlap in time have no gap.
    let gap_ms = u64::max(
        this.first_at.0.saturating_sub(other.last_at.0),
        other.first_at.0.saturating_sub(this.last_at.0),
    );
    if gap_ms > SAME_ADDRESS_MS {
        return None;
    }

    let is_near = gap_ms <= NEAR_MS;
    if is_near && let Some((node, address)) = nodes.source_of(this, other) {
        return Some(Link::LoginSource { node, address });
    }
    if is_near && let Some((node, address)) = nodes.source_of(other, this) {
        return Some(Link::LoginTarget { node, address });
    }

    let shared = addresses(this).find(|own| addresses(other).any(|address| address == *own));
    let same_group =
        (is_near && this.incident_group == other.incident_group).then_some(Link::SameGroup);
    shared.map(Link::SameAddress).or(same_group)
}

/// Returns the addresses from which the login of an incident came. A loopback address means another
/// machine on each host, so it is left out.
fn addresses(incident: &Incident) -> impl Iterator<Item = IpAddr> {
    incident.origin.addresses().filter_map(parse_address)
}

fn parse_address(text: &str) -> Option<IpAddr> {
    let address = text.parse::<IpAddr>().ok()?.to_canonical();
    (!address.is_loopback()).then_some(address)
}

/// Returns the agents that have reported an incident. Their names come from certificates, whereas
/// an alert can claim any host name.
fn agents(incident: &Incident) -> impl Iterator<Item = &Text> {
    let is_agent = |sender: &&Sender| sender.kind == SenderKind::Agent;
    let senders = incident.rules.iter().map(|rule| &rule.sender);
    senders.filter(is_agent).map(|sender| &sender.name)
}

impl<'a> Nodes<'a> {
    fn of(state: &'a State) -> Self {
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

    /// Returns the node of `source` and its address, if `login` came from that address.
    fn source_of(&self, login: &Incident, source: &Incident) -> Option<(Text, IpAddr)> {
        addresses(login).find_map(|address| {
            let nodes = self.0.get(&address)?;

            // Many nodes have the same address on their bridge for containers. If the node on which
            // the login happened has the address itself, the login did not come from another node.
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
                format!("a login that came from {node} ({address})"),
            ),
            Self::SameAddress(address) => (
                rest::Relation::SameAddress,
                format!("also a login from {address}"),
            ),
            Self::SameIndicator(indicator) => (
                rest::Relation::SameIndicator,
                if indicator.kind == rest::IndicatorKind::Hash {
                    format!("also ran the file that is {} here", indicator.source)
                } else {
                    format!("also used {}", indicator.value)
                },
            ),
            Self::SameGroup => (
                rest::Relation::SameGroup,
                "began with the same rule and program".to_owned(),
            ),
        };

        rest::RelatedIncident {
            incident: incidents::describe(other),
            relation,
            reason,
        }
    }
}

//! Links incidents that may be part of the same attack. Lateral movement creates a new origin on
//! each host, and therefore a separate incident.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use tiercel_alert::{Origin, OriginKind, Text};
use tiercel_rest as rest;
use tiercel_state::{Incident, Sender, SenderKind, State};

const HOUR_MS: u64 = 3_600_000;

/// Maximum time between incidents that are linked by a login from one node to the other, as exec
/// sessions, or by belonging to the same incident group.
const LINK_WINDOW_MS: u64 = HOUR_MS;
/// Maximum time between related logins from the same address, or between a workload's incident and
/// a use of its token. Without this limit, everything an administrator does would be related.
const SAME_ADDRESS_WINDOW_MS: u64 = 24 * HOUR_MS;

/// How another incident is linked to this one.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "`describe` explains each variant")]
pub enum Link {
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
    /// One incident's user presented a token of the other incident's workload.
    Token(Text),
    SameIndicator(rest::Indicator),
    /// This incident matched a watch for one of the other incident's indicators.
    Watched(String),
    SameGroup,
}

/// Nodes indexed by the IP addresses that their agents report.
#[derive(Debug)]
pub struct NodesByAddress<'a>(BTreeMap<IpAddr, BTreeSet<&'a Text>>);

/// The cluster, user and workload for each service account that presented a workload's token.
#[derive(Debug)]
pub struct TokenUses<'a>(BTreeSet<[&'a str; 3]>);

/// Returns the strongest link between two incidents, if any.
pub fn strongest_link(
    this: &Incident,
    other: &Incident,
    nodes: &NodesByAddress<'_>,
    tokens: &TokenUses<'_>,
) -> Option<Link> {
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
    if let Some(link) = tokens.link(&this.origin, &other.origin) {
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
    /// Indexes the agents in the replicated state.
    pub fn from_state(state: &'a State) -> Self {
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

    /// Returns the node that has a server's address. Many nodes share the same container bridge
    /// address, which identifies none of them.
    pub(crate) fn server(&self, address_and_port: &str) -> Option<&'a Text> {
        let address = address_and_port.parse::<SocketAddr>().ok()?.ip();
        let nodes = self.0.get(&address)?;
        nodes.first().copied().filter(|_| nodes.len() == 1)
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

impl<'a> TokenUses<'a> {
    /// Indexes the origins of all incidents. An exec session knows only its user's name, so it
    /// relies on the incident of its request.
    pub fn from_origins(origins: impl Iterator<Item = &'a Origin>) -> Self {
        let uses = origins
            .filter(|origin| !origin.token_workload.is_empty())
            .map(|origin| [&*origin.cluster, &origin.user, &origin.token_workload]);
        Self(uses.collect())
    }

    fn link(&self, this: &Origin, other: &Origin) -> Option<Link> {
        let (workload, user) = match (this.kind, other.kind) {
            (OriginKind::Workload, _) => (this, other),
            (_, OriginKind::Workload) => (other, this),
            _ => return None,
        };
        let key = [&*workload.cluster, &user.user, &workload.name];
        (this.cluster == other.cluster && self.0.contains(&key))
            .then(|| Link::Token(workload.name.clone()))
    }
}

impl Link {
    /// Returns the kind of link to `other`, and a phrase that explains it.
    pub fn describe(&self, other: &Incident) -> (rest::Relation, String) {
        match self {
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
            Self::Token(workload) => (
                rest::Relation::Token,
                format!("the service account token of {workload} was used"),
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

    #[test]
    fn workload_is_linked_to_the_uses_of_its_token() {
        let origin = |kind, [cluster, name, user]: [&str; 3]| Origin {
            kind,
            cluster: cluster.into(),
            name: name.into(),
            user: user.into(),
            ..Origin::overflow("agent", "node-1")
        };
        let request = Origin {
            token_workload: "shop/web".into(),
            ..origin(OriginKind::KubernetesUser, ["prod", "", "app"])
        };
        let session = origin(OriginKind::ExecSession, ["prod", "shop/cache-1", "app"]);
        let tokens = TokenUses::from_origins([&request, &session].into_iter());

        for (cluster, name, is_linked) in [
            ("prod", "shop/web", true),
            ("prod", "shop/cache", false),
            ("test", "shop/web", false),
        ] {
            let workload = origin(OriginKind::Workload, [cluster, name, ""]);
            let expected = is_linked.then(|| Link::Token(name.into()));
            assert_eq!(tokens.link(&workload, &request), expected);
            assert_eq!(tokens.link(&session, &workload), expected);
        }
    }
}

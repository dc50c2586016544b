//! Works out which nodes to ask about an attack, and what to ask them.

use tiercel_alert::{OriginKey, OriginKind, Text};
use tiercel_proto::AlertId;
use tiercel_proto::journal::LISTED_MAX;
use tiercel_proto::journal_search::EXACT_SKEW_MILLIS_MAX;
use tiercel_proto::v1::{self, OriginFields};
use tiercel_rest::{self as rest, EffectKind};
use tiercel_state::{Incident, SenderKind};

use crate::effects;
use crate::evidence::{IncidentAlert, JournalRecord};
use crate::links::NodesByAddress;

/// Each site takes one request to an agent. Logins from one site to another have the upper half of
/// the limit to themselves.
const SITES_MAX: usize = 128;

/// The incidents of a group, and the logins that they opened on other nodes.
#[derive(Debug, Default)]
pub struct Attack {
    /// The first incident's sites come first.
    pub sites: Vec<Site>,
    /// Why the assessment may be incomplete, one sentence each.
    pub gaps: Vec<String>,
    /// The effects that no agent is asked about.
    pub(crate) effects: Vec<rest::Effect>,
}

/// One origin on one node, or the logins that the attack opened there.
#[derive(Debug)]
pub struct Site {
    /// The name in the agent's certificate.
    pub agent: Text,
    /// The incident that the site belongs to, or that led to it.
    pub incident: AlertId,
    /// What the agent needs to find the attack's processes.
    pub roots: v1::LineageRoots,
    /// `None` for logins.
    origin: Option<OriginKey>,
    /// What the cluster knows, in case the agent doesn't answer.
    pub(crate) known_effects: Vec<rest::Effect>,
}

impl Attack {
    /// Adds an incident with its unsilenced alerts.
    pub fn add_incident(&mut self, incident: &Incident, alerts: &[IncidentAlert]) {
        for item in alerts {
            let IncidentAlert { alert, sender, .. } = item;
            if item.has_journaled_process() {
                self.add_alert(incident, item);
            } else if sender.kind == SenderKind::HttpInput && &*alert.source != "k8s_audit" {
                let host = &alert.hostname;
                self.add_gap(format!(
                    "Couldn't check {host}: its alerts come from Falco, which cannot be queried."
                ));
                self.effects.extend(effects::from_alert(alert));
            }
        }
    }

    /// Adds a sentence, unless it's there already.
    pub fn add_gap(&mut self, gap: String) {
        if !self.gaps.contains(&gap) {
            self.gaps.push(gap);
        }
    }

    fn add_alert(
        &mut self,
        incident: &Incident,
        IncidentAlert { alert, sender, .. }: &IncidentAlert,
    ) {
        let origin = &incident.origin;
        let is_same = |site: &Site| site.agent == sender.name && site.origin == Some(origin.key);
        let index = self
            .sites
            .iter()
            .position(is_same)
            .unwrap_or(self.sites.len());
        if index == SITES_MAX / 2 {
            return self.add_gap("Too many hosts are involved to check them all.".to_owned());
        }
        if index == self.sites.len() {
            self.sites
                .push(Site::new(&sender.name, incident.id, Some(origin.key)));
            if matches!(
                origin.kind,
                OriginKind::Service
                    | OriginKind::Job
                    | OriginKind::Workload
                    | OriginKind::Container
            ) {
                self.effects.push(rest::Effect {
                    kind: EffectKind::EntryPoint,
                    target: origin.describe(),
                    hostname: sender.name.to_string(),
                    details: "the attack can start here again".to_owned(),
                    relation: rest::LineageRelation::Server,
                    ..rest::Effect::default()
                });
            }
        }

        // The journal doesn't record changes of mode.
        self.effects.extend(effects::setuid_program(alert));
        let site = &mut self.sites[index];
        site.known_effects.extend(effects::from_alert(alert));

        // A workload's pods share an incident, but each pod has its own origin fields.
        let roots = &mut site.roots;
        roots.since_unix_micros = roots.since_unix_micros.min(alert.time.0 / 1_000);
        let fields = OriginFields::from_alert(alert);
        if !roots.origins.contains(&fields) {
            roots.origins.push(fields);
        }
        let process = v1::AlertedProcess {
            pid: alert.processes[0].pid,
            started_unix_millis: alert.processes[0].started_at.0 / 1_000_000,
        };
        if !roots.alerted.contains(&process) {
            roots.alerted.push(process);
        }
    }

    /// Adds sites for the nodes that a site connected to, if `may_follow` allows it. Each new site
    /// starts at index `first_new` or later.
    pub fn follow(
        &mut self,
        source: usize,
        connections: &[v1::OutgoingConnection],
        first_new: usize,
        nodes: &NodesByAddress<'_>,
        may_follow: impl Fn(&str) -> bool,
    ) {
        let (source_agent, incident) = (
            self.sites[source].agent.clone(),
            self.sites[source].incident,
        );
        for outgoing in connections.iter().take(LISTED_MAX) {
            let Some(connection) = &outgoing.connection else {
                continue;
            };
            let agent = nodes.server(&connection.server);
            let Some(agent) = agent.filter(|agent| **agent != source_agent && may_follow(agent))
            else {
                continue;
            };
            let sites = self.sites.iter().filter(|site| site.agent == *agent);
            let mut followed = sites.flat_map(|site| &site.roots.logins);
            if followed.any(|known| known.connection == outgoing.connection) {
                continue;
            }

            let existing = self.sites[first_new..]
                .iter()
                .position(|site| site.agent == *agent);
            let index = existing.map_or(self.sites.len(), |offset| first_new + offset);
            if index == SITES_MAX {
                return self.add_gap(
                    "The attack connected to too many hosts to check them all.".to_owned(),
                );
            }
            if existing.is_none() {
                self.sites.push(Site::new(agent, incident, None));
            }

            let roots = &mut self.sites[index].roots;
            let earliest = connection
                .opened_unix_millis
                .saturating_sub(EXACT_SKEW_MILLIS_MAX);
            roots.since_unix_micros = roots.since_unix_micros.min(earliest.saturating_mul(1_000));
            roots.logins.push(v1::OutgoingConnection {
                command_line: String::new(),
                ..outgoing.clone()
            });
        }
    }
}

impl Site {
    fn new(agent: &Text, incident: AlertId, origin: Option<OriginKey>) -> Self {
        Self {
            agent: agent.clone(),
            incident,
            roots: v1::LineageRoots {
                since_unix_micros: u64::MAX,
                ..v1::LineageRoots::default()
            },
            origin,
            known_effects: Vec::new(),
        }
    }

    /// Adds what the incident's stored activity says about this node.
    pub fn recall(&mut self, records: &[JournalRecord]) {
        let own = records
            .iter()
            .filter(|record| record.hostname == self.agent);
        self.known_effects
            .extend(own.filter_map(effects::from_entry));
        self.known_effects
            .sort_by_key(|effect| effect.kind == EffectKind::File);
    }

    /// Returns whether the site consists of logins from other nodes, and has no alerts of its own.
    pub fn is_login(&self) -> bool {
        self.origin.is_none()
    }
}

//! Reports an agent that once shared its rules with other agents, and now differs from all of them.
//!
//! Pools of nodes have different rules on purpose. So an agent is not compared with the majority,
//! but with its companion: another agent that had the same rules before. Every member tracks the
//! replicated digests of the rules, so that a new leader can continue.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tiercel_alert::{Alert, FieldValue, Priority, Text};
use tiercel_api::StoreAlerts as _;
use tiercel_raft::Cluster;
use tiercel_state::{Agent, AgentState, Sender, State, UnixMillis, internal_alert};
use tokio_util::sync::CancellationToken;

use crate::ingest::{MemorySpool, Parser};

const RULE: &str = "Tiercel internal: agent rules differ";

/// How long an agent may be the only one with its rules. That is normal for the first and the last
/// node of a rollout.
pub const RULE_DRIFT_GRACE: Duration = Duration::from_mins(5);

/// Number of comparisons within the grace period. More would not help: the digest of an agent is
/// replicated at most every 10 s.
const CHECKS: u32 = 30;

/// Compares the rules of the agents until `stop` is cancelled. Must be called inside a tokio
/// runtime.
pub fn report_rule_drift(
    cluster: Cluster,
    parser: Parser,
    spool: MemorySpool,
    grace: Duration,
    stop: CancellationToken,
) {
    tokio::spawn(stop.run_until_cancelled_owned(async move {
        let mut drift = RuleDrift::default();
        loop {
            tokio::time::sleep(grace / CHECKS).await;
            let outliers = cluster.read(|state| drift.check(state, grace, Instant::now()));
            for outlier in outliers.into_iter().filter(|_| cluster.leads().is_ok()) {
                match raise(&outlier.alert(cluster.now()), &parser, &spool).await {
                    Ok(()) => drift.set_reported(&outlier.name),
                    Err(error) => tracing::warn!(
                        %error,
                        "failed to report an agent with other rules, retrying"
                    ),
                }
            }
        }
    }));
}

async fn raise(alert: &Alert, parser: &Parser, spool: &MemorySpool) -> anyhow::Result<()> {
    let stored = parser.validate(alert, Sender::cluster())?;
    Ok(spool.store(vec![stored]).await?)
}

/// The companion of each listed agent, by the name of the agent.
#[derive(Debug, Default)]
struct RuleDrift(BTreeMap<Text, Companion>);

/// Another agent that had the same rules as a given agent.
#[derive(Debug)]
struct Companion {
    name: Text,
    /// The last time at which the given agent was not an outlier.
    agreed_at: Instant,
}

/// An agent whose rules no other agent has, while its companion still shares its rules with others.
#[derive(Debug)]
struct Outlier {
    name: Text,
    sha256: Text,
    companion: Text,
    expected_sha256: Text,
}

impl RuleDrift {
    /// Returns the agents that have been outliers for the grace period. `self.0` has the companion
    /// of each agent: another agent that last had the same rules. The caller removes the entry of
    /// an agent that it has reported, so that the agent is not returned again.
    fn check(&mut self, state: &State, grace: Duration, now: Instant) -> Vec<Outlier> {
        let agents = state.agents();
        self.0.retain(|name, _| agents.get(name).is_some());

        // Agents with the same digest of their rules become companions of each other.
        let by_digest = connected_agents_by_digest(state);
        for names in by_digest.values().filter(|names| names.len() > 1) {
            self.pair_up(names, now);
        }

        let count_with_same_rules = |agent: &Agent| {
            by_digest
                .get(&agent.report.rules_sha256)
                .map_or(0, Vec::len)
        };
        let bundle_of = |name: &str| state.rule_bundles().report_of(name).assigned;

        // An agent drifts if it is alone with its rules, while its companion has the same bundle
        // assigned and still shares its rules with others.
        let mut outliers = Vec::new();
        for (name, companion) in &mut self.0 {
            let pair = agents.get(name).zip(agents.get(&companion.name));
            let drifting_pair = pair.filter(|(agent, other)| {
                bundle_of(name) == bundle_of(&companion.name)
                    && count_with_same_rules(agent) == 1
                    && count_with_same_rules(other) > 1
                    && are_connected_with_same_version(agent, other)
            });

            // The grace period counts from the last check at which the agent did not drift.
            let Some((agent, other)) = drifting_pair else {
                companion.agreed_at = now;
                continue;
            };

            if now >= companion.agreed_at + grace {
                outliers.push(Outlier {
                    name: name.clone(),
                    sha256: agent.report.rules_sha256.clone(),
                    companion: companion.name.clone(),
                    expected_sha256: other.report.rules_sha256.clone(),
                });
            }
        }
        outliers
    }

    /// Assigns companions among agents with the same rules: each agent gets the next one in
    /// `names`, and the last gets the first.
    fn pair_up(&mut self, names: &[&Text], now: Instant) {
        for (name, next) in names.iter().zip(names.iter().cycle().skip(1)) {
            let companion = Companion {
                name: Text::clone(next),
                agreed_at: now,
            };
            self.0.insert(Text::clone(name), companion);
        }
    }

    fn set_reported(&mut self, name: &str) {
        self.0.remove(name);
    }
}

/// Returns the names of the connected agents, grouped by the digest of their rules.
fn connected_agents_by_digest(state: &State) -> BTreeMap<&Text, Vec<&Text>> {
    let mut by_digest: BTreeMap<&Text, Vec<&Text>> = BTreeMap::new();
    for (name, agent) in state.agents().iter() {
        let digest = &agent.report.rules_sha256;
        // An agent has no digest in its first second.
        if agent.state == AgentState::Connected && !digest.is_empty() {
            by_digest.entry(digest).or_default().push(name);
        }
    }
    by_digest
}

/// Returns whether the rules of two agents can be compared: both are connected and have the same
/// version. Each version has its own default rules.
fn are_connected_with_same_version(agent: &Agent, other: &Agent) -> bool {
    agent.state == AgentState::Connected
        && other.state == AgentState::Connected
        && agent.report.version == other.report.version
}

impl Outlier {
    /// Returns the internal alert that reports this agent, whose rules differ from all others.
    fn alert(&self, now: UnixMillis) -> Alert {
        let Self {
            name,
            sha256,
            companion,
            expected_sha256,
        } = self;
        let message = format!(
            "Agent {name} had the same rules as {companion}, and now differs from all agents. `tiercelctl rules list` \
             shows the difference."
        );

        let fields = [
            ("agent.expected_sha256", expected_sha256),
            ("agent.name", name),
            ("agent.rules_sha256", sha256),
            ("origin.name", &Text::from("rules")),
        ];
        let fields = fields
            .map(|(key, value)| (key.into(), FieldValue::Text(value.clone())))
            .into();

        Alert {
            hostname: name.clone(),
            fields,
            ..internal_alert(RULE, Priority::Warning, &message, now)
        }
    }
}

#[cfg(test)]
mod tests {
    use tiercel_state::{
        AgentChange, AgentReport, AgentUpdate, AgentUpdates, Author, AuthorKind, BundleChange,
        BundleReport, Command, Policy, UserAction,
    };

    use super::*;

    /// Plays a history of heartbeats, and returns the agents reported for drift as `web-N@MINUTE`.
    /// Each word of `minutes` is one minute. Its Nth character, from 0, is the digest of the rules
    /// of agent `web-N`. An upper-case letter also means a new version of the agent, `-` means that
    /// it has stopped, and `1` means that it has its own rule bundle.
    fn reported(minutes: &str) -> String {
        let (mut state, mut drift, start) =
            (State::default(), RuleDrift::default(), Instant::now());
        let mut reported = Vec::new();
        for (minute, digests) in (0..).zip(minutes.split(' ')) {
            let at = UnixMillis(minute * 60_000);

            // The version is "true" or "false": it only matters whether two versions are equal.
            let update = |(agent, digest): (usize, char)| {
                let (version, rules_sha256) = (
                    digest.is_uppercase().to_string().into(),
                    digest.to_string().into(),
                );
                let report = AgentReport {
                    version,
                    rules_sha256,
                    ..AgentReport::default()
                };
                let change = if digest == '-' {
                    AgentChange::Stopped
                } else {
                    AgentChange::Heartbeat(report)
                };
                AgentUpdate {
                    agent: format!("web-{agent}").into(),
                    last_heartbeat_at: at,
                    change,
                    alert: None,
                }
            };

            // The command needs a policy, whose values do not matter here.
            let policy = Policy {
                dedup_window_ms: 1,
                rule_rate_per_minute: 9,
                rule_burst: 9,
                summary_interval_ms: 1,
            };
            let updates = digests.char_indices().map(update).collect();
            state.apply(Command::UpdateAgents(AgentUpdates {
                at,
                policy,
                updates,
            }));
            if let Some(agent) = digests.find('1') {
                let author = Author::new(AuthorKind::Agent, format!("web-{agent}"));
                let report = BundleChange::Report(BundleReport {
                    assigned: 1,
                    ..BundleReport::default()
                });
                state.apply(Command::UserAction {
                    at,
                    author,
                    action: UserAction::ChangeBundles(report),
                });
            }
            let grace = Duration::from_mins(2);
            for outlier in drift.check(&state, grace, start + Duration::from_mins(minute)) {
                drift.set_reported(&outlier.name);
                reported.push(format!("{}@{minute}", outlier.name));
            }
        }
        reported.join(" ")
    }

    #[test]
    fn agent_that_leaves_its_pool_is_reported_once() {
        assert_eq!(reported("aaa axa axa axa"), "web-1@2");
        assert_eq!(
            reported("aaa bba bba"),
            "web-2@2",
            "it has missed an update"
        );
        assert_eq!(
            reported("aaaabbb aaaaxbb aaaaybb"),
            "web-4@2",
            "it is in the smaller pool"
        );
        assert_eq!(
            reported("aaa a-a axa axa aaa aya aya"),
            "web-1@3 web-1@6",
            "it was restarted"
        );
    }

    #[test]
    fn intended_differences_are_not_reported() {
        for minutes in [
            "aaab aaab aaab",
            "aabb aab- aab-",
            "aaa baa bba bbb bbb",
            "aaa Baa Baa",
            "aa ab ab",
            "aaa a1a a1a",
        ] {
            assert_eq!(reported(minutes), "", "{minutes}");
        }
    }
}

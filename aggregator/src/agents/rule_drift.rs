//! Reports an agent that used to have the same rules as other agents, but now differs from all of
//! them.
//!
//! Node pools have different rules by design, so comparing against the majority wouldn't work.
//! Instead, each agent is compared with a companion: another agent that previously had the same
//! rules. Only the leader raises alerts, but every member tracks the agents' rule digests, so a new
//! leader can pick up where the old one left off.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tiercel_alert::{Alert, FieldValue, InternalRule, Priority, Text};
use tiercel_api::StoreAlerts as _;
use tiercel_raft::Cluster;
use tiercel_state::{Agent, AgentState, Sender, State, UnixMillis, internal_alert};
use tokio_util::sync::CancellationToken;

use crate::ingest::{MemorySpool, Parser};

/// How long an agent may have a unique ruleset before it is reported. The first and last nodes in a
/// rollout normally have a unique ruleset for a short time.
pub const RULE_DRIFT_GRACE: Duration = Duration::from_mins(5);

/// With [`RULE_DRIFT_GRACE`], this gives one check every 10 seconds. More frequent checks wouldn't
/// help, since changes to an agent's rule digest are replicated at most that often.
const CHECKS_PER_GRACE_PERIOD: u32 = 30;

/// Checks for rule drift until `stop` is canceled. Must be called inside a tokio runtime.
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
            tokio::time::sleep(grace / CHECKS_PER_GRACE_PERIOD).await;
            let outliers = cluster.read(|state| drift.check(state, grace, Instant::now()));
            for outlier in outliers
                .into_iter()
                .filter(|_| cluster.ensure_leader().is_ok())
            {
                match raise(&outlier.alert(cluster.now()), &cluster, &parser, &spool).await {
                    Ok(true) => drift.mark_reported(&outlier.name),
                    Ok(false) => {}
                    Err(error) => tracing::warn!(
                        %error,
                        "failed to report rule drift, retrying"
                    ),
                }
            }
        }
    }));
}

/// Raises the alert and returns true, unless it would be suppressed.
async fn raise(
    alert: &Alert,
    cluster: &Cluster,
    parser: &Parser,
    spool: &MemorySpool,
) -> anyhow::Result<bool> {
    let stored = parser.parse_alert(alert, Sender::cluster())?;
    let now = cluster.now();
    if cluster.read(|state| state.is_suppressed(&stored, now)) {
        return Ok(false);
    }
    spool.store(vec![stored]).await?;
    Ok(true)
}

/// Each agent's companion, keyed by agent name.
#[derive(Debug, Default)]
struct RuleDrift(BTreeMap<Text, Companion>);

/// Another agent that had the same rules as a given agent.
#[derive(Debug)]
struct Companion {
    name: Text,
    /// The last time the agent wasn't an outlier.
    last_matched_at: Instant,
}

/// An agent that has a unique ruleset, while its companion still matches other agents.
#[derive(Debug)]
struct Outlier {
    name: Text,
    sha256: Text,
    companion: Text,
    expected_sha256: Text,
}

impl RuleDrift {
    /// Returns the agents that have been outliers for the entire grace period. Each is returned
    /// until the caller marks it as reported.
    fn check(&mut self, state: &State, grace: Duration, now: Instant) -> Vec<Outlier> {
        let agents = state.agents();
        self.0.retain(|name, _| agents.get(name).is_some());

        // Agents with the same rule digest become companions.
        let by_digest = connected_agents_by_digest(state);
        for names in by_digest.values().filter(|names| names.len() > 1) {
            self.pair_up(names, now);
        }

        let count_with_same_rules = |agent: &Agent| {
            by_digest
                .get(&agent.report.rules_sha256)
                .map_or(0, Vec::len)
        };
        let assigned_bundle = |name: &str| state.rule_bundles().agent_report(name).assigned;

        // An agent has drifted if its ruleset is unique, while its companion is assigned the same
        // bundle and still matches other agents. The companion may be restarting, but must have the
        // same version, because each version has its own built-in rules.
        let mut outliers = Vec::new();
        for (name, companion) in &mut self.0 {
            let pair = agents.get(name).zip(agents.get(&companion.name));
            let drifting_pair = pair.filter(|(agent, other)| {
                assigned_bundle(name) == assigned_bundle(&companion.name)
                    && count_with_same_rules(agent) == 1
                    && count_with_same_rules(other) > usize::from(is_connected(other))
                    && is_connected(agent)
                    && agent.report.rules_sha256 != other.report.rules_sha256
                    && agent.report.version == other.report.version
            });

            // The grace period runs from the last check that found no drift.
            let Some((agent, other)) = drifting_pair else {
                companion.last_matched_at = now;
                continue;
            };

            if now >= companion.last_matched_at + grace {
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
                last_matched_at: now,
            };
            self.0.insert(Text::clone(name), companion);
        }
    }

    fn mark_reported(&mut self, name: &str) {
        self.0.remove(name);
    }
}

fn is_connected(agent: &Agent) -> bool {
    agent.state == AgentState::Connected
}

/// Groups the connected agents' names by rule digest.
fn connected_agents_by_digest(state: &State) -> BTreeMap<&Text, Vec<&Text>> {
    let mut by_digest: BTreeMap<&Text, Vec<&Text>> = BTreeMap::new();
    for (name, agent) in state.agents().iter() {
        let digest = &agent.report.rules_sha256;
        // An agent has no digest for the first second after it starts.
        if is_connected(agent) && !digest.is_empty() {
            by_digest.entry(digest).or_default().push(name);
        }
    }
    by_digest
}

impl Outlier {
    /// Returns the internal alert for this outlier.
    fn alert(&self, now: UnixMillis) -> Alert {
        let Self {
            name,
            sha256,
            companion,
            expected_sha256,
        } = self;
        let message = format!(
            "Agent {name} used to have the same rules as {companion}, but now differs from every \
             other agent. Run `tiercelctl rules list` to see the difference."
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

        let rule = InternalRule::AgentRulesDiffer;
        Alert {
            hostname: name.clone(),
            fields,
            ..internal_alert(rule, Priority::Warning, &message, now)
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

    /// Replays a heartbeat timeline and returns the drifted agents as `web-N@MINUTE`.
    ///
    /// Each word in `minutes` is one minute, and the character at index N is `web-N`'s rule digest.
    /// An uppercase letter also implies a new agent version, `-` is a stopped agent, and `1` is an
    /// agent with its own bundle.
    fn drifted_agents(minutes: &str) -> String {
        let (mut state, mut drift, start) =
            (State::default(), RuleDrift::default(), Instant::now());
        let mut reported = Vec::new();
        for (minute, digests) in (0..).zip(minutes.split(' ')) {
            let at = UnixMillis(minute * 60_000);

            // Only version equality matters, so "true" and "false" will do.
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
                    AgentChange::Stopped(tiercel_state::StopCause::Unspecified)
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

            // The policy values don't matter here.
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
                drift.mark_reported(&outlier.name);
                reported.push(format!("{}@{minute}", outlier.name));
            }
        }
        reported.join(" ")
    }

    #[test]
    fn agent_that_drifts_from_its_pool_is_reported_once() {
        assert_eq!(drifted_agents("aaa axa axa axa"), "web-1@2");
        assert_eq!(
            drifted_agents("aaaa axaa ax-a"),
            "web-1@2",
            "companion down"
        );
        assert_eq!(drifted_agents("aaa bba bba"), "web-2@2", "missed an update");
        assert_eq!(
            drifted_agents("aaaabbb aaaaxbb aaaaybb"),
            "web-4@2",
            "drifted from the smaller pool"
        );
        assert_eq!(
            drifted_agents("aaa a-a axa axa aaa aya aya"),
            "web-1@3 web-1@6",
            "drifted after a restart"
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
            assert_eq!(drifted_agents(minutes), "", "{minutes}");
        }
    }
}

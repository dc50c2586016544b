//! Agents that go offline, stop and return, whichever node received their heartbeats.

use std::time::Duration;

use tiercel_aggregator::agents::report_rule_drift;
use tiercel_aggregator::ingest::MemorySpool;
use tiercel_state::{AgentState, Content};

use crate::agent::Agent;
use crate::bench::{Bench, run, wait_until};
use crate::receiver::Receiver;

/// Long enough that an agent with five heartbeats per second stays connected on a busy machine.
const OFFLINE_AFTER: Duration = Duration::from_secs(6);

fn state(bench: &Bench, node: u64, agent: &str) -> Option<AgentState> {
    bench
        .node(node)
        .cluster
        .read(|state| state.agents().get(agent).map(|agent| agent.state))
}

/// Returns the notifications about agents: the end of the rule name, and the agent.
fn notified(receiver: &Receiver) -> Vec<String> {
    let describe = |content: &Content| match content {
        Content::Finding(finding) => {
            format!(
                "{} {}",
                finding.alert.rule.rsplit(' ').next().unwrap(),
                finding.alert.hostname
            )
        }
        Content::Group(_) | Content::RateLimitSummary(_) => {
            panic!("expected a single finding: {content:?}")
        }
    };
    let mut notified: Vec<_> = receiver
        .seen()
        .iter()
        .map(|seen| describe(&seen.content))
        .collect();
    notified.sort();
    notified.dedup();
    notified
}

/// The leader reports an agent that vanishes, stops or returns, at whichever member it is
/// connected. It does not report an agent as long as that agent sends heartbeats.
#[test]
fn only_agents_without_heartbeats_are_reported() {
    run(async {
        let mut bench = Bench::new(3);
        bench.offline_after = OFFLINE_AFTER;
        let receiver = Receiver::default();
        for id in bench.ids() {
            bench.start_with(id, receiver.receivers()).await;
        }
        let leader = bench.settle().await;
        let [one, other] = bench
            .ids()
            .into_iter()
            .filter(|id| *id != leader)
            .collect::<Vec<_>>()[..]
        else {
            panic!()
        };

        // Three agents connect to different members: the followers `one` and `other`, and the
        // leader. `beat` sends a heartbeat, and only `alive` keeps sending them.
        let alive = Agent::connect(&bench, one, "alive").await.unwrap();
        let beating = actix::spawn(async move {
            loop {
                alive.beat().await;
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        });
        let killed = Agent::connect(&bench, other, "killed").await.unwrap();
        let stopped = Agent::connect(&bench, leader, "stopped").await.unwrap();
        killed.beat().await;
        stopped.beat().await;
        for name in ["alive", "killed", "stopped"] {
            let is_listed =
                || (state(&bench, other, name) == Some(AgentState::Connected)).then_some(());
            wait_until("all nodes to list the agent", is_listed).await;
        }

        // `killed` vanishes, and `stopped` says goodbye. `notified` returns a sorted list of "EVENT
        // AGENT": "offline killed" means that the agent `killed` was reported as offline.
        drop(killed);
        stopped.leave().await;

        let expected = ["offline killed", "stopped stopped"];
        wait_until("both to be notified", || {
            (notified(&receiver) == expected).then_some(())
        })
        .await;
        assert_eq!(state(&bench, leader, "alive"), Some(AgentState::Connected));
        assert_eq!(state(&bench, leader, "killed"), Some(AgentState::Offline));

        // The leader fails, and `killed` returns. The next leader knows from the replicated state
        // that this agent was offline, so it reports the agent as online.
        bench.kill(leader);
        let killed = Agent::connect(&bench, other, "killed").await.unwrap();
        killed.beat().await;
        let expected = ["offline killed", "online killed", "stopped stopped"];
        wait_until("the return to be notified", || {
            (notified(&receiver) == expected).then_some(())
        })
        .await;

        // The new leader also notices when the heartbeats of `alive` end.
        beating.abort();
        wait_until("the new leader to miss one", || {
            notified(&receiver)
                .contains(&"offline alive".to_owned())
                .then_some(())
        })
        .await;
    });
}

#[test]
fn agent_that_restarts_with_other_rules_is_reported() {
    run(async {
        let (mut bench, receiver) = (Bench::new(1), Receiver::default());
        for id in bench.ids() {
            bench.start_with(id, receiver.receivers()).await;
        }
        let id = bench.settle().await;
        let node = bench.node(id);
        let parser = node.submitter.parser().clone();
        let spool = MemorySpool::start(node.submitter.clone());

        // Start the task that reports an agent if its rules stay unique for longer than `grace`.
        let grace = Duration::from_millis(300);
        let stop = tokio_util::sync::CancellationToken::new();
        report_rule_drift(node.cluster.clone(), parser, spool, grace, stop);

        // The three web agents share their rules. The database has always had its own, which must
        // not be reported. `report_rules` sends a heartbeat with this text as the digest of the
        // rules.
        let mut agents = Vec::new();
        for (name, rules) in [
            ("database", "own"),
            ("web-1", "web"),
            ("web-2", "web"),
            ("web-3", "web"),
        ] {
            let agent = Agent::connect(&bench, id, name).await.unwrap();
            agent.report_rules(rules).await;
            agents.push(agent);
        }
        wait_until("the agents to be listed", || state(&bench, id, "web-3")).await;

        // web-3 restarts with other rules. The only notification must be that its rules differ.
        // `notified` writes that as "differ web-3": the last word of the alert's rule, and the
        // agent.
        agents.pop().unwrap().leave().await;
        wait_until("the shutdown", || {
            state(&bench, id, "web-3").filter(|state| *state == AgentState::Stopped)
        })
        .await;
        let restarted = Agent::connect(&bench, id, "web-3").await.unwrap();
        restarted.report_rules("harmless").await;
        wait_until("the notification", || {
            (notified(&receiver) == ["differ web-3"]).then_some(())
        })
        .await;
    });
}

#[test]
fn rules_of_an_agent_reach_every_member() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        let leader = bench.leader().await;
        let follower = bench.ids().into_iter().find(|id| *id != leader).unwrap();
        let mut agent = Agent::connect(&bench, follower, "web-1").await.unwrap();
        agent.send_rules("abc", b"rules").await;
        for id in bench.ids() {
            let stored = || {
                bench.node(id).cluster.read(|state| {
                    state
                        .rule_sets()
                        .get(&tiercel_proto::description_sha256(b"rules"))
                        .cloned()
                })
            };
            assert_eq!(wait_until("the rules", stored).await.description, "rules");
        }
    });
}

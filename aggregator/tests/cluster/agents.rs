//! Tests for agent tracking across members: agents that go offline, stop or reconnect, and the
//! rules that agents report.

use std::time::{Duration, Instant};

use tiercel_aggregator::agents::report_rule_drift;
use tiercel_aggregator::ingest::MemorySpool;
use tiercel_state::{AgentReport, AgentState, Content, HeartbeatReport, Presence};

use crate::agent::Agent;
use crate::harness::{Harness, run, wait_until};
use crate::receiver::Receiver;

/// Long enough that an agent sending five heartbeats per second stays connected on a busy machine.
const OFFLINE_AFTER: Duration = Duration::from_secs(6);

fn agent_state(harness: &Harness, member_id: u64, agent: &str) -> Option<AgentState> {
    harness
        .member(member_id)
        .cluster
        .read(|state| state.agents().get(agent).map(|agent| agent.state))
}

/// Returns the agent notifications as sorted `EVENT AGENT` strings, where `EVENT` is the last word
/// of the rule name.
fn agent_events(receiver: &Receiver) -> Vec<String> {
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
    let mut events: Vec<_> = receiver
        .received()
        .iter()
        .map(|notification| describe(&notification.content))
        .collect();
    events.sort();
    events.dedup();
    events
}

#[test]
fn only_agents_without_heartbeats_are_reported() {
    run(async {
        let mut harness = Harness::new(3);
        harness.offline_after = OFFLINE_AFTER;
        let receiver = Receiver::default();
        for id in harness.ids() {
            harness.start_with(id, receiver.receivers()).await;
        }
        let leader = harness.settle().await;
        let [follower_a, follower_b] = harness
            .ids()
            .into_iter()
            .filter(|id| *id != leader)
            .collect::<Vec<_>>()[..]
        else {
            panic!()
        };

        // Three agents connect to different members. Only `alive` keeps sending heartbeats.
        let alive = Agent::connect(&harness, follower_a, "alive").await.unwrap();
        let heartbeats = actix::spawn(async move {
            loop {
                alive.send_heartbeat().await;
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        });
        let killed = Agent::connect(&harness, follower_b, "killed")
            .await
            .unwrap();
        let stopped = Agent::connect(&harness, leader, "stopped").await.unwrap();
        killed.send_heartbeat().await;
        stopped.send_heartbeat().await;
        for name in ["alive", "killed", "stopped"] {
            let is_connected = || {
                (agent_state(&harness, follower_b, name) == Some(AgentState::Connected))
                    .then_some(())
            };
            wait_until("the agent to register", is_connected).await;
        }

        // `killed` disappears, and `stopped` shuts down cleanly.
        drop(killed);
        stopped.shut_down().await;

        let expected = ["offline killed"];
        wait_until("the notification", || {
            (agent_events(&receiver) == expected).then_some(())
        })
        .await;
        assert_eq!(
            agent_state(&harness, leader, "alive"),
            Some(AgentState::Connected)
        );
        assert_eq!(
            agent_state(&harness, leader, "killed"),
            Some(AgentState::Offline)
        );
        assert_eq!(
            agent_state(&harness, leader, "stopped"),
            Some(AgentState::Stopped)
        );

        // The leader fails, and `killed` reconnects. The replicated state shows that the agent was
        // offline, so the new leader reports it as back online.
        harness.kill(leader);
        let killed = Agent::connect(&harness, follower_b, "killed")
            .await
            .unwrap();
        killed.send_heartbeat().await;
        let expected = ["offline killed", "online killed"];
        wait_until("the online notification", || {
            (agent_events(&receiver) == expected).then_some(())
        })
        .await;

        // The new leader also notices when `alive` stops sending heartbeats.
        heartbeats.abort();
        wait_until("the new leader to report the agent as offline", || {
            agent_events(&receiver)
                .contains(&"offline alive".to_owned())
                .then_some(())
        })
        .await;
    });
}

#[test]
fn follower_keeps_its_agents_while_heartbeats_never_pause() {
    run(async {
        let mut harness = Harness::new(3);
        harness.round_trip = Duration::from_millis(40);
        harness.start_all().await;
        let follower = harness.settle().await % 3 + 1;
        let mut agent = Agent::connect(&harness, follower, "web-1").await.unwrap();

        // Outlast the 20 seconds that a member may go without contacting the leader.
        for _ in 0..2_300 {
            agent.send_heartbeat().await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }

        agent.submit(1, &["Shell"]).await;
        assert_eq!(agent.try_batch_response().await.err(), None);
    });
}

#[test]
fn follower_forwards_more_heartbeats_than_fit_in_one_request() {
    const AGENTS: usize = 1_300;

    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let follower = harness.member(harness.settle().await % 3 + 1);
        let heartbeats = (0..AGENTS).map(|number| HeartbeatReport {
            agent: format!("web-{number}").into(),
            age_ms: 0,
            report: AgentReport::default(),
            presence: Presence::Running,
            address: None,
        });
        let buffer = follower.submitter.heartbeats();
        buffer.record(heartbeats.collect(), Instant::now());

        wait_until("every agent is listed", || {
            let listed = follower.cluster.read(|state| state.agents().iter().count());
            (listed == AGENTS).then_some(())
        })
        .await;
    });
}

#[test]
fn rule_drift_after_restart_is_reported() {
    run(async {
        let (mut harness, receiver) = (Harness::new(1), Receiver::default());
        for id in harness.ids() {
            harness.start_with(id, receiver.receivers()).await;
        }
        let id = harness.settle().await;
        let member = harness.member(id);
        let parser = member.submitter.parser().clone();
        let spool = MemorySpool::start(member.submitter.clone());

        // Start the rule drift check. It reports an agent that used to have the same rules as other
        // agents, but has differed from all of them for longer than `grace`.
        let grace = Duration::from_millis(300);
        let stop = tokio_util::sync::CancellationToken::new();
        report_rule_drift(member.cluster.clone(), parser, spool, grace, stop);

        // The three web agents run the same rules. The database agent has always run its own rules,
        // so it must not be reported.
        let mut agents = Vec::new();
        for (name, rules) in [
            ("database", "custom"),
            ("web-1", "web"),
            ("web-2", "web"),
            ("web-3", "web"),
        ] {
            let agent = Agent::connect(&harness, id, name).await.unwrap();
            agent.send_rules_digest(rules).await;
            agents.push(agent);
        }
        wait_until("the agents to register", || {
            agent_state(&harness, id, "web-3")
        })
        .await;

        // web-3 restarts with different rules. It must be the only agent reported.
        agents.pop().unwrap().shut_down().await;
        wait_until("the shutdown", || {
            agent_state(&harness, id, "web-3").filter(|state| *state == AgentState::Stopped)
        })
        .await;
        let restarted = Agent::connect(&harness, id, "web-3").await.unwrap();
        restarted.send_rules_digest("harmless").await;
        wait_until("the notification", || {
            (agent_events(&receiver) == ["differ web-3"]).then_some(())
        })
        .await;
    });
}

#[test]
fn agent_rules_are_replicated_to_every_member() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let leader = harness.leader().await;
        let follower = harness.ids().into_iter().find(|id| *id != leader).unwrap();
        let mut agent = Agent::connect(&harness, follower, "web-1").await.unwrap();
        agent.send_rules("abc", b"rules").await;
        for id in harness.ids() {
            let stored = || {
                harness.member(id).cluster.read(|state| {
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

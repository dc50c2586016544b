//! Tests how a fleet of agents spreads over the members.

use std::collections::BTreeSet;

use crate::addresses::Addresses;

const MEMBERS: [&str; 3] = ["a:1", "b:1", "c:1"];

/// Returns 3,000 agents that have connected and received the member list.
fn fleet(configured: &[&str]) -> Vec<Addresses> {
    let configured = Vec::from_iter(configured.iter().map(ToString::to_string));
    let connect = |seed| {
        let mut agent = Addresses::new(configured.clone(), Vec::new(), seed);
        agent.set_members(MEMBERS.map(str::to_owned).into());
        agent
    };
    (0..3_000).map(connect).collect()
}

#[track_caller]
fn assert_load(fleet: &[Addresses], expected: [usize; 3]) {
    for (member, expected) in MEMBERS.into_iter().zip(expected) {
        let agents = fleet
            .iter()
            .filter(|agent| agent.current() == member)
            .count();
        assert!(
            agents.abs_diff(expected) <= expected / 10,
            "{member}: {agents}"
        );
    }
}

fn rebalance(fleet: &mut [Addresses]) {
    for agent in fleet {
        if let Some(member) = agent.better_member().map(str::to_owned) {
            agent.switch_to(member);
        }
    }
}

fn stop(fleet: &mut [Addresses], member: &str) {
    let affected = fleet.iter_mut().filter(|agent| agent.current() == member);
    affected.for_each(Addresses::advance);
}

#[test]
fn first_connections_are_spread_over_the_configured_addresses() {
    assert_load(&fleet(&MEMBERS), [1_000; 3]);
}

#[test]
fn agents_spread_out_after_joining_and_after_a_rolling_restart() {
    let mut fleet = fleet(&["a:1"]);
    assert_load(&fleet, [3_000, 0, 0]);
    rebalance(&mut fleet);
    assert_load(&fleet, [1_000; 3]);

    stop(&mut fleet, "b:1");
    assert_load(&fleet, [1_500, 0, 1_500]);

    stop(&mut fleet, "c:1");
    stop(&mut fleet, "a:1");
    rebalance(&mut fleet);
    assert_load(&fleet, [1_000; 3]);
}

#[test]
fn load_balancer_alternates_with_the_members() {
    for mut agent in fleet(&["lb:1"]) {
        let mut tried = BTreeSet::new();
        for _ in MEMBERS {
            assert_eq!(agent.current(), "lb:1");
            agent.advance();
            tried.insert(agent.current().to_owned());
            agent.advance();
        }
        assert_eq!(Vec::from_iter(tried), MEMBERS);
    }
}

#[test]
fn restarted_agents_spread_out_but_fall_back_to_the_configured_address() {
    let restart = |configured: &str| {
        let start = |seed| {
            Addresses::new(
                vec![configured.to_owned()],
                MEMBERS.map(str::to_owned).into(),
                seed,
            )
        };
        Vec::from_iter((0..3_000).map(start))
    };

    let mut fleet = restart("a:1");
    assert_load(&fleet, [1_000; 3]);
    fleet.retain(|agent| agent.current() != "a:1");
    fleet.iter_mut().for_each(Addresses::advance);
    assert!(fleet.iter().all(|agent| agent.current() == "a:1"));

    assert!(
        restart("lb:1")
            .iter()
            .all(|agent| agent.current() == "lb:1")
    );
}

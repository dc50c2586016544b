//! Tests for the agent list and rule differences.

use super::*;

/// Returns a command with one heartbeat per `(agent name, rules digest)` pair. Each agent reports 7
/// dropped events.
pub(super) fn heartbeats(agents: &[(&str, &str)]) -> Command {
    let update = |(agent, rules): &(&str, &str)| {
        let report = AgentReport {
            rules_sha256: (*rules).into(),
            rules_description_sha256: (*rules).into(),
            dropped: 7,
            ..AgentReport::default()
        };
        let change = AgentChange::Heartbeat(report);
        AgentUpdate {
            agent: (*agent).into(),
            last_heartbeat_at: testing::NOW,
            change,
            alert: None,
        }
    };

    // These updates don't raise any alerts, so the policy values are arbitrary.
    let policy = Policy {
        dedup_window_ms: 1,
        rule_rate_per_minute: 1,
        rule_burst: 1,
        summary_interval_ms: 1,
    };
    let updates = agents.iter().map(update).collect();
    Command::UpdateAgents(AgentUpdates {
        at: testing::NOW,
        policy,
        updates,
    })
}

#[tokio::test]
async fn starting_agents_are_excluded_from_differences() {
    let server = TestServer::with_alerts(0);
    let command = heartbeats(&[("a", ""), ("b", ""), ("c", "one")]);
    server.cluster.state.lock().unwrap().apply(command);

    let (_, list) = server.get("/api/v1/agents").await;

    let agents = list["agents"].as_array().unwrap();
    let differences = Vec::from_iter(agents.iter().map(|agent| &agent["differences"]));
    assert_eq!(json!(differences), json!([[], [], []]));
}

#[tokio::test]
async fn lists_agents_needing_attention_first() {
    let server = TestServer::with_alerts(0);

    // Agent `c` runs different rules from the majority, and `d` misses its heartbeats and goes
    // offline.
    let mut command = heartbeats(&[("a", "one"), ("b", "one"), ("c", "two"), ("d", "one")]);
    if let Command::UpdateAgents(AgentUpdates { updates, .. }) = &mut command {
        let change = AgentChange::Missed {
            previous_state: AgentState::Connected,
            absence: tiercel_state::Absence::Offline,
        };
        updates.push(AgentUpdate {
            agent: "d".into(),
            last_heartbeat_at: testing::NOW,
            change,
            alert: None,
        });
    }
    server.cluster.state.lock().unwrap().apply(command);

    // The offline agent sorts first, then the agent with different rules, then the rest by name.
    let (status, list) = server.get("/api/v1/agents?limit=3").await;
    assert_eq!(status, StatusCode::OK, "{list}");
    let names: Vec<_> = list["agents"]
        .as_array()
        .unwrap()
        .iter()
        .map(|agent| agent["name"].as_str().unwrap())
        .collect();
    assert_eq!((names, &list["total"]), (vec!["d", "c", "a"], &json!(4)));
    assert_eq!(
        list["counts"],
        json!({"offline": 1, "rejected": 0, "pending": 0, "stopped": 0, "connected": 3})
    );
    assert_eq!(
        (
            &list["agents"][1]["differences"],
            &list["agents"][2]["differences"]
        ),
        (&json!(["rules"]), &json!([]))
    );

    // The dropped event total includes the agent that isn't on this page.
    assert_eq!(list["dropped"], 4 * 7);

    // The second page has only the remaining agent.
    let next = list["next_cursor"].as_str().unwrap();
    let (_, last) = server
        .get(&format!("/api/v1/agents?limit=3&cursor={next}"))
        .await;
    assert_eq!(
        (
            &last["agents"][0]["name"],
            &last["agents"][1],
            &last["next_cursor"]
        ),
        (&json!("b"), &json!(null), &json!(null))
    );

    // The list can be filtered by name, ignoring case, and by state. Invalid values are rejected.
    assert_eq!(
        server.get("/api/v1/agents?cursor=x").await.0,
        StatusCode::BAD_REQUEST
    );
    assert_eq!(server.get("/api/v1/agents?q=B").await.1["total"], 1);
    assert_eq!(
        server.get("/api/v1/agents?state=offline").await.1["total"],
        1
    );
    assert_eq!(
        server.get("/api/v1/agents?state=dead").await.0,
        StatusCode::BAD_REQUEST
    );

    // Get and remove a single agent.
    let (_, agent) = server.get("/api/v1/agents/d").await;
    assert_eq!(
        (&agent["last_heartbeat_at"], &agent["dropped"]),
        (&json!("2026-11-23T10:33:54.000Z"), &json!(7))
    );
    let agent_url = format!("{}/api/v1/agents/d", server.url);
    assert_eq!(
        fetch_json(server.admin().delete(&agent_url)).await.0,
        StatusCode::OK
    );
    assert_eq!(
        fetch_json(server.admin().delete(&agent_url)).await.0,
        StatusCode::NOT_FOUND
    );
    assert_eq!(
        server.get("/api/v1/agents/d").await.0,
        StatusCode::NOT_FOUND
    );
}

/// Builds an agent's rule set description from `(name, line, condition)` tuples. Every rule uses
/// the `outer` macro, which uses `inner`. The `other` macro is unused.
pub(super) fn rule_set(sha256: &str, rules: &[(&str, usize, &str)]) -> RuleSet {
    let describe = |(name, line, condition): &(&str, usize, &str)| {
        json!({
            "info": {"name": name, "condition": condition, "priority": "Warning", "output": "o", "description": format!("Bad. What to do: check\n {name}. Then relax."),
                "enabled": true, "source": "syscall", "tags": ["T1"], "capture": false},
            "details": {"macros": ["outer"], "condition_compiled": "evt.type = open"},
            "position": {"file": "r.yaml", "line": line},
        })
    };
    let define = |name: &str, macros: &[&str]| {
        let info = json!({"name": name, "condition": format!("is {name}")});
        json!({"info": info, "details": {"macros": macros}})
    };
    let macros = [
        define("outer", &["inner"]),
        define("inner", &[]),
        define("other", &[]),
    ];

    // Agents send the description as gzipped JSON.
    let document = json!({"rules": rules.iter().map(describe).collect::<Vec<_>>(), "macros": macros, "lists": []});
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    serde_json::to_writer(&mut gzip, &document).unwrap();
    RuleSet {
        sha256: sha256.into(),
        description: gzip.finish().unwrap().into(),
    }
}

#[tokio::test]
async fn rules_show_how_agents_differ() {
    let server = TestServer::with_alerts(3);
    let name = "Read sensitive file";
    let author = Author::new(AuthorKind::Agent, "web-1");

    // Between the two rule sets, one rule differs in its condition and the other only in its line
    // number.
    for rules in [
        rule_set("one", &[(name, 7, "a and outer"), ("STDIN/STDOUT", 9, "b")]),
        rule_set(
            "two",
            &[("STDIN/STDOUT", 3, "b"), (name, 20, "changed and outer")],
        ),
    ] {
        server
            .cluster
            .apply_user_action(author.clone(), UserAction::StoreRules(rules))
            .await
            .unwrap()
            .unwrap();
    }

    // Agent `d`'s rule set isn't stored, so the list covers three agents and is marked incomplete.
    let agents = [("a", "one"), ("b", "one"), ("c", "two"), ("d", "unknown")];
    server
        .cluster
        .state
        .lock()
        .unwrap()
        .apply(heartbeats(&agents));

    let (status, list) = server.get("/api/v1/rules").await;
    assert_eq!(status, StatusCode::OK, "{list}");
    assert_eq!(
        (&list["agents"], &list["complete"]),
        (&json!(3), &json!(false))
    );

    // All three agents have both rules. The first rule has two definitions and three alerts. The
    // second has one definition, because line numbers are ignored.
    let rules = list["rules"].as_array().unwrap();
    let summarize =
        |rule: &Value| ["name", "agents", "definitions", "alerts"].map(|key| rule[key].clone());
    let expected = [json!([name, 3, 2, 3]), json!(["STDIN/STDOUT", 3, 1, 0])];
    assert_eq!(
        rules
            .iter()
            .map(|rule| json!(summarize(rule)))
            .collect::<Vec<_>>(),
        expected
    );

    // The most common definition is listed first, along with the macros that it uses directly or
    // indirectly.
    let (_, details) = server.get("/api/v1/rules/Read%20sensitive%20file").await;
    let [most_common, other] = &details["definitions"].as_array().unwrap()[..] else {
        panic!("{details}")
    };
    assert_eq!(
        (
            &most_common["line"],
            &most_common["condition"],
            &most_common["agents"]
        ),
        (&json!(7), &json!("a and outer"), &json!(["a", "b"]))
    );
    assert_eq!(
        (&other["condition"], &other["rules_sha256"]),
        (&json!("changed and outer"), &json!(["two"]))
    );
    let macros = json!([{"name": "inner", "condition": "is inner"}, {"name": "outer", "condition": "is outer"}]);
    assert_eq!(most_common["macros"], macros);

    // Rule names can contain slashes.
    assert_eq!(
        server.get("/api/v1/rules/STDIN%2FSTDOUT").await.0,
        StatusCode::OK
    );
    assert_eq!(
        server.get("/api/v1/rules/none").await.0,
        StatusCode::NOT_FOUND
    );
}

//! Follows generated alerts from both inputs to the history, the API and every receiver.

mod member;
mod receivers;

use serde::de::IgnoredAny;
use serde_json::json;
use tiercel_alert::{Alert, FieldValue};
use tiercel_generate::{Generator, run};
use tiercel_proto::v1;
use tiercel_state::State;
use tokio::runtime::{Builder, Runtime};

use self::member::Member;

const AGENT: &str = "web-1@prod";

#[derive(Debug, Clone)]
#[expect(clippy::large_enum_variant, reason = "test-only code")]
enum Input {
    Post(String),
    Agent {
        batch: v1::Batch,
        activity: v1::Activity,
        heartbeat: v1::Heartbeat,
    },
    Wait {
        millis: u64,
    },
}

/// What senders and a user do in one case.
#[derive(Debug)]
struct Case {
    inputs: Vec<Input>,
    decision: String,
    condition: String,
    matcher: String,
    field: String,
    text: String,
}

fn case(g: &mut Generator) -> Case {
    // Variations of one alert become duplicates, replies, groups and rate limit summaries.
    let first = g.alert();
    let alert = |g: &mut Generator| {
        let mut alert = if g.chance(30) {
            g.alert()
        } else {
            first.clone()
        };
        g.mutate_json(60, &mut alert);
        alert
    };
    let mut inputs = g.non_empty_list(3, |g| match g.below(5) {
        0 | 1 => {
            let lines = g.non_empty_list(2, |g| alert(g).to_string());
            Input::Post(g.mutate_text(15, &lines.join("\n")))
        }
        2 | 3 => {
            let alerts = g.non_empty_list(2, |g| Alert::from_falco_value(&alert(g)).ok());
            agent_input(g, Vec::from_iter(alerts.into_iter().flatten()))
        }
        _ => Input::Wait {
            millis: g.pick(&[1, 61_000, 400_000]),
        },
    });
    inputs.push(Input::Wait { millis: 400_000 });

    Case {
        inputs,
        decision: g.word("acknowledge resolve comment"),
        condition: g.condition(),
        matcher: g.matcher(),
        field: if g.chance(50) { g.text() } else { g.field().1 },
        text: g.text(),
    }
}

/// Returns the messages of a hostile agent.
fn agent_input(g: &mut Generator, alerts: Vec<Alert>) -> Input {
    let origin = alerts.first().map(v1::OriginFields::from_alert);
    let skipped = v1::SkippedRange {
        count: g.unsigned(),
        reason: g.text(),
        ..Default::default()
    };
    let alerts = alerts
        .iter()
        .map(|alert| v1::item::Kind::Alert(hostile_alert(g, alert)));
    let kinds = alerts.chain([v1::item::Kind::SkippedRange(skipped)]);
    let items = kinds.map(|kind| v1::Item { kind: Some(kind) }).collect();

    let entries = g.list(3, |g| v1::JournalEntry {
        time_unix_micros: if g.chance(30) {
            g.unsigned()
        } else {
            1_795_429_980_000_000
        },
        kind: g.pick(&[1, 1, 0, 2, 3, 4, 5, 6, 7, 8, 9, -1]),
        relation: g.pick(&[3, 3, 0, 1, 2, 4, 5, 6, -1]),
        pid: g.pick(&[1, 2, 0, u32::MAX]),
        parent_pid: g.pick(&[1, 2, 0]),
        started_unix_millis: g.unsigned(),
        user: g.text(),
        command_line: g.list(2, Generator::text).join(" "),
        exe_path: g.text(),
        exe_sha256: g.word(&"a".repeat(64)),
        target: g.text(),
        resolution: g.text(),
        evidence: g.text(),
        ..Default::default()
    });
    let heartbeat = v1::Heartbeat {
        events_total: g.unsigned(),
        lost_total: g.unsigned(),
        not_monitored: g.list(1, Generator::text),
        dropped_by_class: g.list(1, |g| v1::ClassDrops {
            class: g.text(),
            dropped: g.unsigned(),
        }),
        checks: g.list(1, |g| v1::Check {
            subject: g.text(),
            name: g.text(),
            has_failed: g.chance(50),
            reason: g.text(),
            since_unix_millis: g.unsigned(),
        }),
        ..Default::default()
    };
    Input::Agent {
        batch: v1::Batch {
            first_sequence: 1,
            items,
            ..Default::default()
        },
        activity: v1::Activity {
            origin,
            entries,
            hostname: AGENT.to_owned(),
        },
        heartbeat,
    }
}

/// Adds what only the protobuf format can express.
fn hostile_alert(g: &mut Generator, alert: &Alert) -> v1::Alert {
    let mut message = v1::Alert::from(alert);
    if g.chance(20) {
        message.time_unix_nanos = g.unsigned();
        message.tags = g.list(3, Generator::text);
        let value = FieldValue::Float(g.pick(&[f64::NAN, f64::INFINITY]));
        let value = g.chance(70).then(|| (&value).into());
        message.fields.push(v1::Field {
            name: g.text(),
            value,
        });
    }
    message.processes = g.list(2, |g| v1::Process {
        pid: g.pick(&[1, 2, 0, u32::MAX]),
        started_unix_nanos: g.unsigned(),
        exe_path: g.text(),
        command_line: g.text(),
        user: g.text(),
        tree: g.text(),
    });
    message.response = g.chance(10).then(|| {
        Box::new(v1::ResponseRecord {
            id: g.text(),
            action: g.pick(&[1, 2, 3, 4]),
            outcome: g.pick(&[1, 2, 6, 7, 8]),
            target_description: g.text(),
            detail: g.text(),
            requester: Some(v1::response_record::Requester::PolicyRule(g.text())),
            count: g.unsigned(),
        })
    });
    message
}

/// Runs a case on a new member, and calls `inspect` at the end.
fn play(runtime: &Runtime, case: &Case, inspect: impl AsyncFnOnce(&Member)) -> bool {
    let mut member = Member::start();
    runtime.block_on(async {
        for input in &case.inputs {
            member.receive(input).await;
        }
        if let Some(id) = incident_ids(&member).pop() {
            let classification = (case.decision == "resolve").then_some("true_positive");
            let decision = json!({
                "incidents": [{"id": id}], "action": case.decision, "classification": classification, "note": case.text,
            });
            member.post("/incidents/decisions", decision).await;
            member.notify();
        }

        assert_eq!(member.read(State::imbalance), 0);
        State::decode(&member.read(State::encode).unwrap()).unwrap();
        inspect(&member).await;
        member.read(|state| state.counters().accepted > 0)
    })
}

fn incident_ids(member: &Member) -> Vec<String> {
    member.read(|state| Vec::from_iter(state.incidents().map(|incident| incident.id.to_string())))
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

#[test]
fn generated_alerts_reach_the_api() {
    let runtime = runtime();
    run(30, case, |case| {
        play(&runtime, case, async |member| {
            check_exports(member).await;
            check_incidents(member).await;
            search(member, case).await;
        })
    });
}

async fn check_exports(member: &Member) {
    let [alerts, _] = member.archived().await;
    let ndjson = member.get("/alerts/export", &[]).await.unwrap();
    assert_eq!(ndjson.lines().count(), alerts.len());
    for line in ndjson.lines() {
        serde_json::from_str::<IgnoredAny>(line).unwrap();
    }

    // Line breaks between quotes are part of a value.
    let csv = member
        .get("/alerts/export", &[("format", "csv")])
        .await
        .unwrap();
    let unquoted = String::from_iter(csv.split('"').step_by(2));
    assert_eq!(unquoted.lines().skip(1).count(), alerts.len());

    for alert in &alerts {
        let id = alert.alert_id.to_string();
        assert!(ndjson.contains(&id), "{id} was not exported");
        member.get(&format!("/alerts/{id}"), &[]).await.unwrap();
        member.get(&format!("/alerts/{id}/process-tree"), &[]).await;
        member
            .get(&format!("/alerts/{id}/notifications"), &[])
            .await;
    }
}

async fn check_incidents(member: &Member) {
    for path in [
        "/queue",
        "/incidents",
        "/findings",
        "/alerts",
        "/agents",
        "/status",
    ] {
        member.get(path, &[]).await.unwrap();
    }
    for id in incident_ids(member) {
        for part in ["", "/export", "/assessment", "/watch-candidates"] {
            member
                .get(&format!("/incidents/{id}{part}"), &[])
                .await
                .unwrap();
        }
        member
            .post("/incidents/silence-proposal", json!({"incidents": [id]}))
            .await;
    }
}

async fn search(member: &Member, case: &Case) {
    for filter in [
        ("condition", &*case.condition),
        ("match", &*case.matcher),
        ("text", &*case.text),
    ] {
        for path in ["/alerts", "/incidents", "/histogram"] {
            member.get(path, &[filter]).await;
        }
    }
    member.get("/facets", &[("field", &case.field)]).await;
    for format in ["csv", "ndjson"] {
        member
            .get(
                "/alerts/export",
                &[("format", format), ("columns", &case.field)],
            )
            .await;
    }
    member
        .post("/conditions/check", json!({"condition": case.condition}))
        .await;
    member
        .post("/activity/search/incidents", json!({"text": case.text}))
        .await;
}

#[test]
fn generated_alerts_reach_every_receiver() {
    let runtime = runtime();
    let (_directory, receivers) = receivers::build_all();
    run(5, case, |case| {
        play(&runtime, case, async |member| {
            receivers::send_all(&receivers, member).await
        })
    });
}

//! End-to-end tests that run a generated day of alerts through routing and check the API responses.
//! Seeds are random and are printed on failure.

use std::collections::{BTreeMap, BTreeSet};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tiercel_detection::search::SearchCondition;
use tiercel_loadtest::day::{DayAlert, generate};
use tiercel_state::{Content, NotificationEvent, Sender, SenderKind, UnixMillis, rfc3339};

use super::scenario::{Scenario, items, pluck, text};
use super::*;

/// Returns `TIERCEL_DAYS` consecutive seeds (default: 1), starting at `TIERCEL_DAY_SEED` (default:
/// random).
fn seeds() -> std::ops::Range<u64> {
    let env_var = |name| {
        std::env::var(name)
            .ok()
            .map(|text: String| text.parse::<u64>().unwrap())
    };
    let first = env_var("TIERCEL_DAY_SEED").unwrap_or_else(|| rand::random::<u32>().into());
    first..first + env_var("TIERCEL_DAYS").unwrap_or(1)
}

/// Generates a day with at least `alerts_min` alerts and replays each alert at its own timestamp.
fn generated_day(seed: u64, alerts_min: usize) -> (Scenario, Vec<DayAlert>) {
    let alerts = generate(seed, alerts_min, NOW.0);
    let mut day = Scenario::new();
    day.seed = seed;

    for (number, day_alert) in (1_usize..).zip(&alerts) {
        let sender = Sender {
            kind: if day_alert.is_from_falco {
                SenderKind::HttpInput
            } else {
                SenderKind::Agent
            },
            name: day_alert.alert.hostname.clone(),
        };
        day.admit(&sender, std::slice::from_ref(&day_alert.alert));

        // Each flush writes a history block. Searches always read whole blocks, so small blocks let
        // them stop early.
        if number.is_multiple_of(400) {
            day.flush();
        }
    }

    day.run_timers(NOW);
    day.flush();
    (day, alerts)
}

/// Returns the first incident from each of the top three incident groups.
async fn top_incidents(day: &Scenario) -> Vec<Value> {
    let queue = day.get("/queue", &[]).await;
    let groups = &items(&queue["groups"])[..3];
    groups
        .iter()
        .map(|group| group["incidents"][0].clone())
        .collect()
}

/// The part of an attack that comes from a single origin.
struct AttackOrigin {
    attack: usize,
    /// The alerts' `origin.kind`, or `None` for alerts from Falco, which don't have this field.
    kind: Option<&'static str>,
    /// The expected prefix of the incident's entry point.
    entry_point: &'static str,
    /// Maximum number of notifications for this origin. The first alert and each priority increase
    /// trigger an immediate notification. All other alerts are batched into one reply.
    notifications_max: usize,
}

/// The origins of the four attacks in a generated day. Only the first four origins have a critical
/// alert.
const ATTACK_ORIGINS: [AttackOrigin; 6] = [
    AttackOrigin {
        attack: 0,
        kind: Some("service"),
        entry_point: "apache2, CGI program lookup, as www-data",
        notifications_max: 4,
    },
    AttackOrigin {
        attack: 1,
        kind: Some("login"),
        entry_point: "login by alice from 198.51.100.30, as root",
        notifications_max: 4,
    },
    AttackOrigin {
        attack: 2,
        kind: None,
        entry_point: "sh, as app, in pod checkout-",
        notifications_max: 3,
    },
    AttackOrigin {
        attack: 0,
        kind: Some("login"),
        entry_point: "login by deploy from 10.77.0.11, as root",
        notifications_max: 4,
    },
    AttackOrigin {
        attack: 0,
        kind: Some("job"),
        entry_point: "scheduled job for www-data: curl ",
        notifications_max: 2,
    },
    AttackOrigin {
        attack: 3,
        kind: Some("login"),
        entry_point: "login by deploy from 198.51.100.40, as root",
        notifications_max: 2,
    },
];

impl AttackOrigin {
    /// Returns the outputs of this origin's alerts, in order.
    fn outputs<'a>(&self, alerts: &'a [DayAlert]) -> Vec<&'a str> {
        alerts
            .iter()
            .filter(|day_alert| day_alert.attack == Some(self.attack))
            .filter(|day_alert| day_alert.alert.text("origin.kind") == self.kind)
            .map(|day_alert| &*day_alert.alert.output)
            .collect()
    }
}

/// Uses a day of benign alerts with four attacks mixed in.
#[tokio::test]
async fn attacks_rank_first_with_one_incident_per_origin() {
    for seed in seeds() {
        let alerts_min = 20_000;
        let (day, alerts) = generated_day(seed, alerts_min);
        let queue = day.get("/queue", &[]).await;
        let groups = items(&queue["groups"]);
        let mut reports = Vec::new();
        for group in groups {
            reports.push(day.details(&group["incidents"][0]).await);
        }

        // Each attack origin gets its own group, identified by its entry point.
        let mut positions = Vec::new();
        let mut alerts_checked = 0;
        for origin in &ATTACK_ORIGINS {
            let context = format!("seed {seed}, {}", origin.entry_point);
            let position = reports
                .iter()
                .position(|report| text(&report["entry_point"]).starts_with(origin.entry_point))
                .unwrap_or_else(|| panic!("{context}: no matching group in {groups:#?}"));
            assert_eq!(groups[position]["total"], 1, "{context}");

            let outputs = origin.outputs(&alerts);
            check_timeline(&day, &reports[position], &outputs, &context).await;
            let notifications = count_notifications(&day, &outputs);
            assert!(
                (1..=origin.notifications_max).contains(&notifications),
                "{context}: {notifications} notifications"
            );

            positions.push(position);
            alerts_checked += outputs.len();
        }
        let attack_alerts = alerts.iter().filter(|day_alert| day_alert.attack.is_some());
        assert_eq!(alerts_checked, attack_alerts.count(), "seed {seed}");

        // The origins with a critical alert are the top four groups. The other origins may rank
        // below benign groups of error or critical priority, but not below benign warnings.
        assert!(
            positions[..4].iter().all(|position| *position < 4),
            "seed {seed}: {positions:?}"
        );
        let first_benign_warning = (0..groups.len())
            .find(|index| groups[*index]["priority"] == "Warning" && !positions.contains(index))
            .unwrap();
        assert!(
            positions
                .iter()
                .all(|position| *position < first_benign_warning),
            "seed {seed}: {positions:?}, {first_benign_warning}"
        );

        // The queue counts all open incidents. The day also includes a cron backup on 24 hosts.
        // Each run is a separate incident, but they must share one group.
        let open = day.get("/incidents", &[("status", "open")]).await;
        assert_eq!(queue["open"]["incidents"], open["total"], "seed {seed}");
        let backups = groups
            .iter()
            .filter(|group| text(&group["name"]).ends_with("/usr/local/sbin/backup-etc"));
        assert!(
            matches!(&*Vec::from_iter(backups), [group] if group["total"] == 24),
            "seed {seed}"
        );
    }
}

/// Checks that the incident contains exactly the alerts with these outputs, and that its timeline
/// lists them in order.
async fn check_timeline(day: &Scenario, report: &Value, outputs: &[&str], context: &str) {
    let condition = format!("incident = {}", text(&report["incident"]["id"]));
    let alerts = day
        .list_alerts(&[("condition", &condition), ("oldest_first", "true")])
        .await;
    assert_eq!(pluck(&alerts, "/output"), json!(outputs), "{context}");

    // The timeline has one entry per finding, with an alert count.
    let mut findings: Vec<(&Value, u64)> = Vec::new();
    for fingerprint in alerts.iter().map(|alert| &alert["fingerprint"]) {
        match findings.iter_mut().find(|(seen, _)| *seen == fingerprint) {
            Some((_, count)) => *count += 1,
            None => findings.push((fingerprint, 1)),
        }
    }
    let actual = items(&report["timeline"]).iter().map(|entry| {
        (
            &entry["alert"]["fingerprint"],
            entry["alerts"].as_u64().unwrap(),
        )
    });
    assert_eq!(Vec::from_iter(actual), findings, "{context}");
}

/// Counts the notifications that mention an alert with one of these outputs, either as the reported
/// finding or as an example in a group notification.
fn count_notifications(day: &Scenario, outputs: &[&str]) -> usize {
    let is_match = |finding: &tiercel_state::Finding| outputs.contains(&&*finding.alert.output);
    let notifications =
        day.notifications
            .iter()
            .filter(|notification| match &notification.content {
                Content::Finding(finding) => {
                    notification.event == NotificationEvent::Alert && is_match(finding)
                }
                Content::Group(group) => group
                    .spreads
                    .iter()
                    .filter_map(|spread| spread.example.as_ref())
                    .any(is_match),
                Content::RateLimitSummary(_) => false,
            });
    notifications.count()
}

/// Runs random searches with random scopes and checks every count against the alerts that `/alerts`
/// returns. The empty condition and scope match everything and are listed twice to give them more
/// weight.
#[tokio::test]
async fn counts_are_consistent_with_alert_search() {
    const CONDITIONS: [&str; 8] = [
        "",
        "",
        "hostname glob 'web-*'",
        "priority <= warning",
        "proc.aname = sshd",
        "tactic = persistence",
        "cat /etc/shadow",
        "outcome = duplicate",
    ];
    const SCOPES: [&str; 4] = [
        "",
        "",
        "hostname in (web-1, web-2, web-3, db-1, db-2, node-1)",
        "k8s.ns.name in (shop, ci)",
    ];
    for seed in seeds() {
        let alerts_min = 1_000;
        let (mut day, generated) = generated_day(seed, alerts_min);
        let rng = &mut StdRng::seed_from_u64(seed);
        for _ in 0..8 {
            let (scope, condition) = (
                SCOPES.choose(rng).unwrap(),
                *CONDITIONS.choose(rng).unwrap(),
            );
            day.use_scope(scope);

            // Use alert timestamps as the bounds, to catch off-by-one errors. The timestamps are in
            // nanoseconds.
            let mut bounds = [(); 2].map(|()| {
                rfc3339(UnixMillis(
                    generated.choose(rng).unwrap().alert.time.0 / 1_000_000,
                ))
            });
            bounds.sort();
            let search = [
                ("condition", condition),
                ("since", &*bounds[0]),
                ("until", &*bounds[1]),
            ];
            let context = format!("seed {seed}, scope `{scope}`, {search:?}");
            let alerts = day.list_alerts(&search).await;
            check_findings(&day, &search, &alerts, &context).await;
            check_incidents(&day, &search, &alerts, &context).await;
            check_charts(&day, &search, &alerts, &context).await;
            check_random_incident(&day, rng, &context).await;
        }
    }
}

/// Checks the findings against `alerts`, the results of the same search, newest first.
async fn check_findings(day: &Scenario, search: &[(&str, &str)], alerts: &[Value], context: &str) {
    // The same search with `oldest_first` lists the same alerts in reverse.
    let oldest_first = day
        .list_alerts(&[search, &[("oldest_first", "true")]].concat())
        .await;
    assert!(oldest_first.iter().rev().eq(alerts), "{context}");

    // Each finding's count, latest ID, timestamps and hosts match its alerts.
    let query = [search, &[("limit", "1000")]].concat();
    let findings = day.get("/findings", &query).await;
    for finding in items(&findings["findings"]) {
        let finding_alerts = Vec::from_iter(
            alerts
                .iter()
                .filter(|alert| alert["fingerprint"] == finding["fingerprint"]),
        );
        let newest = finding_alerts[0];
        let oldest = finding_alerts[finding_alerts.len() - 1];
        let expected = json!([
            finding_alerts.len(),
            newest["id"],
            newest["received_at"],
            oldest["received_at"]
        ]);
        let actual = json!([
            finding["alerts"],
            finding["latest"]["id"],
            finding["last_seen"],
            finding["first_seen"]
        ]);
        assert_eq!(actual, expected, "{context}");
        assert!(
            items(&finding["hostnames"])
                .iter()
                .all(|name| finding_alerts
                    .iter()
                    .any(|alert| alert["hostname"] == *name)),
            "{context}"
        );
    }

    // There is one finding per distinct fingerprint.
    assert_eq!(
        findings["total"],
        BTreeSet::from_iter(alerts.iter().map(|alert| text(&alert["fingerprint"]))).len(),
        "{context}"
    );
}

/// Checks the incident list and the queue against `alerts`, the results of the same search. The
/// search only determines which incidents are listed. Each incident still counts all of its
/// in-scope alerts.
async fn check_incidents(day: &Scenario, search: &[(&str, &str)], alerts: &[Value], context: &str) {
    let in_scope = day.list_alerts(&[]).await;
    let count = |alerts: &[Value], id: &Value| {
        alerts
            .iter()
            .filter(|alert| alert["incident"] == *id)
            .count()
    };

    let incidents = day.incidents(search).await;
    for incident in &incidents {
        assert_eq!(
            incident["alerts"],
            count(&in_scope, &incident["id"]),
            "{context}"
        );
    }

    // Every incident with a matching alert of warning priority or higher is listed. If there is a
    // condition, every listed incident has a matching alert.
    let ids = pluck(&incidents, "/id");
    let is_minor =
        |alert: &Value| ["Notice", "Informational", "Debug"].contains(&text(&alert["priority"]));
    for warning in alerts.iter().filter(|alert| !is_minor(alert)) {
        assert!(items(&ids).contains(&warning["incident"]), "{context}");
    }
    let (_, condition) = search[0];
    if !condition.is_empty() {
        assert!(
            items(&ids).iter().all(|id| count(alerts, id) > 0),
            "{context}"
        );
    }

    // All the incidents are open, so the queue contains all of them.
    let queue = day.get("/queue", search).await;
    assert_eq!(queue["open"]["incidents"], incidents.len(), "{context}");
    for group in items(&queue["groups"]) {
        let listed = items(&group["incidents"])
            .iter()
            .map(|incident| count(&in_scope, &incident["id"]));
        assert_eq!(group["alerts"], listed.sum::<usize>(), "{context}");
    }
}

/// Checks the histogram and facets against `alerts`, the results of `search`. `search` must contain
/// `condition`, `since` and `until`, in that order.
async fn check_charts(day: &Scenario, search: &[(&str, &str)], alerts: &[Value], context: &str) {
    // For each priority, the histogram buckets add up to the number of matching alerts.
    let histogram = day
        .get(
            "/histogram",
            &[search, &[("steps", "7"), ("baseline", "true")]].concat(),
        )
        .await;
    let sum = |buckets: &Value| {
        items(buckets)
            .iter()
            .map(|count| count.as_u64().unwrap())
            .sum::<u64>()
    };
    let in_histogram = BTreeMap::from_iter(
        histogram["alerts"]
            .as_object()
            .unwrap()
            .iter()
            .map(|(name, buckets)| (&**name, sum(buckets))),
    );
    let mut listed = BTreeMap::new();
    alerts
        .iter()
        .for_each(|alert| *listed.entry(text(&alert["priority"])).or_default() += 1);
    assert_eq!(in_histogram, listed, "{context}");

    // The count for a facet's top value matches a search narrowed to that value.
    let fields =
        ["rule", "tactic", "priority", "proc.name", "proc.aname"].map(|field| ("field", field));
    for facet in items(
        &day.get("/facets", &[search, &fields, &[("top", "1")]].concat())
            .await["facets"],
    ) {
        for value in items(&facet["values"]) {
            // An empty condition doesn't parse, in which case the term is used on its own.
            let term = format!("{} = {}", text(&facet["field"]), value["value"]);
            let (_, base_condition) = search[0];
            let since = search[1];
            let until = search[2];
            let condition = SearchCondition::parse_or_free_text(base_condition)
                .map_or(term.clone(), |base| format!("{base} and {term}"));
            assert_eq!(
                value["alerts"],
                day.list_alerts(&[("condition", &condition), since, until])
                    .await
                    .len(),
                "{context}, {term}"
            );
        }
    }
}

/// Checks the counts in a random incident's details against alert searches.
async fn check_random_incident(day: &Scenario, rng: &mut StdRng, context: &str) {
    let incidents = day.get("/incidents", &[("limit", "5")]).await;
    let Some(id) = items(&incidents["incidents"])
        .choose(rng)
        .map(|incident| text(&incident["id"]))
    else {
        return;
    };

    // The counts for the incident and each timeline entry match the search results.
    let report = day.get(&format!("/incidents/{id}"), &[]).await;
    let alerts = day
        .list_alerts(&[
            ("condition", &format!("incident = {id}")),
            ("since", text(&report["incident"]["first_seen"])),
        ])
        .await;
    assert_eq!(
        (&report["incident"]["alerts"], &report["missing"]),
        (&json!(alerts.len()), &Value::Null),
        "{context}"
    );
    for entry in items(&report["timeline"]) {
        assert_eq!(
            entry["alerts"],
            alerts
                .iter()
                .filter(|alert| alert["fingerprint"] == entry["alert"]["fingerprint"])
                .count(),
            "{context}"
        );
    }
}

#[tokio::test]
async fn scoped_user_cannot_access_other_incidents() {
    // Even the smallest generated day has three critical incidents at the top of the queue, and
    // only one is in the `shop` namespace. Get all three IDs as an admin, then switch to an analyst
    // scoped to that namespace.
    let alerts_min = 0;
    let (mut day, _) = generated_day(seeds().start, alerts_min);
    let incidents = top_incidents(&day).await;
    day.use_scope("k8s.ns.name = shop");

    // All endpoints must agree on whether each incident is visible.
    let mut visible = 0;
    for incident in incidents {
        let id = text(&incident["id"]);
        let (read_status, _) =
            fetch_json(day.request(Method::GET, &format!("/incidents/{id}"), &[])).await;
        let acknowledge = json!({"action": "acknowledge"});
        let (write_status, _) = day
            .try_decide(std::slice::from_ref(&incident), acknowledge)
            .await;
        let (proposal_status, _) = day
            .post("/incidents/silence-proposal", json!({"incidents": [id]}))
            .await;
        assert_eq!(proposal_status, read_status);
        for part in ["assessment", "export"] {
            assert_eq!(
                day.request(Method::GET, &format!("/incidents/{id}/{part}"), &[])
                    .send()
                    .await
                    .unwrap()
                    .status(),
                read_status
            );
        }
        assert!(
            write_status == read_status
                && [StatusCode::OK, StatusCode::NOT_FOUND].contains(&read_status)
        );
        visible += usize::from(read_status == StatusCode::OK);
    }

    // The only in-scope incident is now acknowledged, so the queue has no open incidents.
    let queue = day.get("/queue", &[]).await;
    assert_eq!(
        json!([
            visible,
            queue["open"]["groups"],
            queue["acknowledged"]["groups"]
        ]),
        json!([1, 0, 1])
    );
    assert_eq!(queue["groups"][0]["name"], "shop/checkout");
}
